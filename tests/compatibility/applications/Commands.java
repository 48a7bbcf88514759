import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;

/** The Java side of Program.ask: one line of standard output for each line of standard input. */
interface Commands {
    Object answer(String[] words) throws Exception;

    static void serve(Commands commands) throws IOException {
        PrintStream answers = System.out;
        System.setOut(System.err); // what a library prints belongs in the log
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            try {
                answers.println("ok " + commands.answer(line.split(" ")));
            } catch (Exception | AssertionError error) {
                error.printStackTrace();
                answers.println("failed " + error.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }
}
