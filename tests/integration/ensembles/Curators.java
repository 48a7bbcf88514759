import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;

/** Curator clients that record their events on one clock. curators.py describes the commands. */
public class Curators {
    static final Map<String, Client> clients = new HashMap<>();
    static final List<String> events = new ArrayList<>();

    static synchronized void record(String client, String kind, Object value) {
        events.add(System.nanoTime() / 1e9 + " " + client + " " + kind + " " + value);
    }

    static synchronized String takeEvents() {
        String text = String.join(";", events);
        events.clear();
        return text;
    }

    static class Client {
        final String name;
        final CuratorFramework curator;
        volatile int disconnections;

        Client(String name, String server, int timeoutMs, int retries) throws Exception {
            this.name = name;
            curator = CuratorFrameworkFactory.builder()
                    .connectString(server)
                    .ensembleTracker(false)
                    .sessionTimeoutMs(timeoutMs)
                    .retryPolicy(new RetryNTimes(retries, 1000))
                    .zookeeperFactory((hosts, ms, next, readOnly) ->
                            new ZooKeeper(hosts, ms, counting(next)))
                    .build();
            curator.getConnectionStateListenable()
                    .addListener((client, state) -> record(name, "state", state));
            curator.start();
            curator.blockUntilConnected();
        }

        Watcher counting(Watcher next) {
            return event -> {
                disconnections += event.getState() == KeeperState.Disconnected ? 1 : 0;
                next.process(event);
            };
        }

        ZooKeeper handle() throws Exception {
            return curator.getZookeeperClient().getZooKeeper();
        }

        void latch(String path) throws Exception {
            LeaderLatch latch = new LeaderLatch(curator, path);
            latch.addListener(new LeaderLatchListener() {
                public void isLeader() {
                    record(name, "leads", path);
                }

                public void notLeader() {
                    record(name, "resigns", path);
                }
            });
            latch.start();
        }

        String read(String path) throws Exception {
            return new String(curator.getData().forPath(path));
        }

        String syncAndRead(String path) throws Exception {
            curator.sync().forPath(path);
            return read(path);
        }

        String write(String path) throws Exception {
            curator.setData()
                    .inBackground((client, event) -> record(name, "written", event.getResultCode()))
                    .forPath(path, new byte[0]);
            return "sent";
        }

        /** Sends a sync and a read without Curator's retries. One thread runs the callbacks and
         * the watcher in order, so equal counts of disconnections mean the same connection. */
        String pipeline(String path) throws Exception {
            ZooKeeper handle = handle();
            int[] sync = new int[2];
            handle.sync(path, (code, same, context) -> {
                sync[0] = code;
                sync[1] = disconnections;
            }, null);
            handle.getData(path, false, (code, same, context, data, stat) -> {
                if (sync[0] != 0 && sync[1] == disconnections) {
                    record(name, "behind_failed_sync", code == 0 ? new String(data) : code);
                }
            }, null);
            return "sent";
        }

        void repeat(String kind, String path, long firstMs, long pauseMs) {
            Callable<String> step = switch (kind) {
                case "read" -> () -> read(path);
                case "sync_and_read" -> () -> syncAndRead(path);
                case "write" -> () -> write(path);
                case "pipeline" -> () -> pipeline(path);
                default -> throw new IllegalArgumentException(kind);
            };
            Executors.newSingleThreadScheduledExecutor().scheduleWithFixedDelay(() -> {
                try {
                    record(name, kind, step.call());
                } catch (Exception error) {
                    record(name, kind, error.getClass().getSimpleName());
                }
            }, firstMs, pauseMs, TimeUnit.MILLISECONDS);
        }
    }

    static Object answer(String[] words) throws Exception {
        switch (words[0]) {
            case "connect" -> clients.put(words[1], new Client(
                    words[1], words[2], Integer.parseInt(words[3]), Integer.parseInt(words[4])));
            case "latch" -> clients.get(words[1]).latch(words[2]);
            case "repeat" -> clients.get(words[1])
                    .repeat(words[2], words[3], Long.parseLong(words[4]), Long.parseLong(words[5]));
            case "session" -> {
                return clients.get(words[1]).handle().getSessionId();
            }
            case "now" -> {
                return System.nanoTime() / 1e9;
            }
            case "events" -> {
                return takeEvents();
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
        return "";
    }

    public static void main(String[] arguments) throws Exception {
        Commands.serve(Curators::answer);
    }
}
