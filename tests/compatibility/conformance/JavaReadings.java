import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.URIParameter;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.Configuration;
import org.apache.zookeeper.server.auth.KerberosName;

/**
 * How Java reads patterns, auth_to_local rules and JAAS files: see test_java_readings.py.
 *
 * <p>The arguments are a file of questions and a file for the answers. Each has one line for each
 * question, with texts in hexadecimal UTF-8 between commas. The answer to a refused input is "-".
 */
public class JavaReadings {
    private static final HexFormat HEX = HexFormat.of();

    public static void main(String[] arguments) throws Exception {
        Path scratch = Path.of(arguments[1]);
        List<String> answers = new ArrayList<>();
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            List<String> texts = Arrays.stream(line.split(",", -1)).map(JavaReadings::decoded).toList();
            try {
                List<String> found = switch (texts.get(0)) {
                    case "pattern" -> edited(texts.get(1), texts.get(2), texts.subList(3, texts.size()));
                    case "rules" -> shortened(texts.get(1), texts.subList(2, texts.size()));
                    default -> modules(Files.writeString(scratch, texts.get(1)));
                };
                answers.add(String.join(",", found.stream().map(JavaReadings::encoded).toList()));
            } catch (Exception refused) {
                answers.add("-");
            }
        }
        Files.write(scratch, answers);
    }

    private static String decoded(String hex) {
        return new String(HEX.parseHex(hex), StandardCharsets.UTF_8);
    }

    private static String encoded(String text) {
        return HEX.formatHex(text.getBytes(StandardCharsets.UTF_8));
    }

    private static List<String> edited(String pattern, String into, List<String> subjects) {
        List<String> found = new ArrayList<>();
        for (String subject : subjects) {
            Matcher matcher = Pattern.compile(pattern).matcher(subject);
            found.add(matcher.matches() + " " + matcher.replaceFirst(into) + " " + matcher.replaceAll(into));
        }
        return found;
    }

    /** A principal that no rule shortens keeps its name. */
    private static List<String> shortened(String rules, List<String> principals) throws Exception {
        System.setProperty("zookeeper.security.auth_to_local", rules);
        KerberosName.setConfiguration();
        List<String> found = new ArrayList<>();
        for (String principal : principals) {
            try {
                found.add(new KerberosName(principal).getShortName());
            } catch (KerberosName.NoMatchingRule none) {
                found.add(principal);
            }
        }
        return found;
    }

    /** The classes of the section Server, each followed by its options. */
    private static List<String> modules(Path file) throws Exception {
        Configuration read = Configuration.getInstance("JavaLoginConfig", new URIParameter(file.toUri()));
        List<String> found = new ArrayList<>();
        for (AppConfigurationEntry module : read.getAppConfigurationEntry("Server")) {
            found.add(module.getLoginModuleName());
            new TreeMap<>(module.getOptions()).forEach((name, value) -> found.add(name + "=" + value));
        }
        return found;
    }
}
