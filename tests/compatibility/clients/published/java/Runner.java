package zkd;

import java.io.PrintStream;
import java.util.List;
import java.util.Optional;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.TestSource;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Runs one test class. Arguments: the file for the results, the class, the methods to leave out.
 *
 * Each line of the file has a method, an event, the number of zkd servers that the test has
 * started, and a message, separated by tabs. Every method has the event "found" first. A
 * parameterized method has a result for each invocation.
 */
public final class Runner implements TestExecutionListener {
    private final PrintStream results;
    private int startedBefore;

    private Runner(PrintStream results) {
        this.results = results;
    }

    public static void main(String[] arguments) throws Exception {
        Runner runner = new Runner(new PrintStream(arguments[0], "UTF-8"));
        List<String> leftOut = List.of(arguments).subList(2, arguments.length);
        PostDiscoveryFilter filter = test -> {
            String method = method(test.getSource());
            if (!method.isEmpty()) {
                runner.write(method, "found", "");
            }
            return FilterResult.includedIf(!leftOut.contains(method));
        };
        LauncherFactory.create().execute(
                LauncherDiscoveryRequestBuilder.request()
                        .selectors(DiscoverySelectors.selectClass(arguments[1]))
                        .filters(filter)
                        .build(),
                runner);
        Runtime.getRuntime().halt(0); // tests leave threads behind
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        startedBefore = Zkd.started.size();
        System.err.println("=== " + method(test.getSource()) + " " + test.getDisplayName());
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        write(method(test.getSource()), "disabled", reason);
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        String method = method(test.getSource());
        if (result.getThrowable().isPresent()) {
            Throwable error = result.getThrowable().get();
            error.printStackTrace();
            write(method, "failed", error.toString());
        } else if (test.isTest()) {
            write(method, "passed", "");
        }
        if (test.isTest()) {
            Zkd.started.stream().skip(startedBefore).forEach(Zkd::kill); // tests leave servers behind
        }
    }

    private void write(String method, String event, String message) {
        int servers = Zkd.started.size() - startedBefore;
        results.println(method + "\t" + event + "\t" + servers + "\t" + message.replaceAll("\\s+", " "));
        results.flush();
    }

    /** The name of the test's method, or "" for a class. */
    private static String method(Optional<TestSource> source) {
        return source.orElse(null) instanceof MethodSource found ? found.getMethodName() : "";
    }
}
