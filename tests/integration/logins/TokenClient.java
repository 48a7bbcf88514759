import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;

/** Apache ZooKeeper's client, which answers each line of its input with one line. */
public class TokenClient {
    public static void main(String[] arguments) throws Exception {
        AtomicInteger changes = new AtomicInteger();
        AtomicInteger losses = new AtomicInteger();
        ZooKeeper client = new ZooKeeper(arguments[0], 30000, event -> {
            if (event.getType() == EventType.NodeDataChanged) changes.incrementAndGet();
            if (event.getState() == KeeperState.Disconnected) losses.incrementAndGet();
        });
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            Object answer = "OK";
            try {
                switch (words[0]) {
                    case "auth" -> client.addAuthInfo("oidc", words[1].getBytes(StandardCharsets.UTF_8));
                    case "get" -> client.getData(words[1], false, null);
                    case "watch" -> client.getData(words[1], true, null);
                    case "changes" -> answer = changes.get();
                    case "losses" -> answer = losses.get();
                    case "session" -> answer = client.getSessionId();
                    default -> throw new IllegalArgumentException(words[0]);
                }
            } catch (KeeperException error) {
                answer = error.code();
            }
            System.out.println(answer);
        }
        client.close();
    }
}
