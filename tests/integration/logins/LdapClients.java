import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.*;
import java.util.concurrent.*;
import org.apache.zookeeper.*;

/** Named sets of Java clients. Each line of the input is a command, and gets one line back. */
public class LdapClients {
    static final Map<String, List<ZooKeeper>> clients = new HashMap<>();
    static final Map<String, Queue<String>> events = new HashMap<>();

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            System.out.println(String.join(" ", run(line.split(" "))));
        }
        Runtime.getRuntime().halt(0);
    }

    static Collection<String> run(String[] words) throws Exception {
        List<ZooKeeper> set = clients.computeIfAbsent(words[1], name -> new ArrayList<>());
        Queue<String> seen = events.computeIfAbsent(words[1], name -> new ConcurrentLinkedQueue<>());
        switch (words[0]) {
            case "open":
                ZooKeeper opened = new ZooKeeper(words[2], 30000, event -> {
                    boolean isState = event.getType() == Watcher.Event.EventType.None;
                    seen.add(isState ? event.getState().name() : event.getType().name());
                });
                opened.addAuthInfo("ldap", words[3].getBytes(StandardCharsets.UTF_8));
                set.add(opened);
                return List.of();
            case "auth":
                for (ZooKeeper one : set) one.addAuthInfo("ldap", words[2].getBytes(StandardCharsets.UTF_8));
                return List.of();
            case "drop":
                for (ZooKeeper one : set) one.getTestable().closeSocket();
                return List.of();
            case "read":
                BlockingQueue<String> codes = new LinkedBlockingQueue<>();
                for (ZooKeeper one : set) {
                    one.getData(words[2], words.length > 3, (code, path, context, data, stat) ->
                        codes.add(KeeperException.Code.get(code).name()), null);
                }
                List<String> results = new ArrayList<>();
                while (results.size() < set.size()) results.add(codes.take());
                return results;
            case "events":
                return seen;
            default:
                throw new IllegalArgumentException(words[0]);
        }
    }
}
