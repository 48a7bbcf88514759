import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.HostProvider;

/** The Java and Curator clients. crowd.py describes the commands and the report. */
public class Clients {
    static final int MOST_IN_FLIGHT = 100;
    static final long WITHIN_S = 60;
    static final List<Client> clients = new ArrayList<>();
    static volatile boolean writing;

    static double now() {
        return System.nanoTime() / 1e9;
    }

    /** One server, without the additional second that the client waits after its last server. */
    static class OneServer implements HostProvider {
        final InetSocketAddress address;

        OneServer(String server) {
            String[] parts = server.split(":");
            address = new InetSocketAddress(parts[0], Integer.parseInt(parts[1]));
        }

        public int size() {
            return 1;
        }

        public InetSocketAddress next(long spinDelay) {
            return address;
        }

        public void onConnected() {}

        public boolean updateServerList(Collection<InetSocketAddress> all, InetSocketAddress own) {
            return false;
        }
    }

    static class Client implements LeaderLatchListener {
        final String path, server, watched, persistent;
        final int burst;
        final Watcher oneTime = this::changed;
        final List<String> writes = new ArrayList<>();
        ZooKeeper zk;
        boolean connected, expired, armed, leads;
        int number, inFlight, connectionsLost, leadershipsLost, seen = -1, events;
        double due, served;

        Client(String[] words) {
            path = words[1];
            server = words[2];
            burst = Integer.parseInt(words[3]);
            watched = words[4];
            persistent = words[5];
        }

        void start(int timeoutMs, String latchPath) throws Exception {
            if (latchPath.equals("-")) {
                connect(timeoutMs, event -> {});
            } else {
                CuratorFramework curator = CuratorFrameworkFactory.builder()
                        .connectString(server)
                        .ensembleTracker(false)
                        .sessionTimeoutMs(timeoutMs)
                        .retryPolicy(new RetryForever(100))
                        .zookeeperFactory((hosts, ms, watcher, readOnly) -> connect(ms, watcher))
                        .build();
                curator.start();
                LeaderLatch latch = new LeaderLatch(curator, latchPath);
                latch.addListener(this);
                latch.start();
            }
            Watcher counting = event -> {
                synchronized (this) {
                    events += event.getType() == EventType.NodeDataChanged ? 1 : 0;
                }
            };
            zk.addWatch(persistent, counting, AddWatchMode.PERSISTENT);
        }

        synchronized ZooKeeper connect(int timeoutMs, Watcher next) throws Exception {
            Watcher both = event -> {
                stateChanged(event);
                next.process(event);
            };
            return zk = new ZooKeeper(server, timeoutMs, both, false, new OneServer(server));
        }

        synchronized void stateChanged(WatchedEvent event) {
            boolean was = connected;
            connected = event.getState() == KeeperState.SyncConnected;
            expired |= event.getState() == KeeperState.Expired;
            connectionsLost += was && !connected ? 1 : 0;
            if (connected && !was) {
                if (!armed) {
                    arm();
                }
                write();
            }
        }

        void changed(WatchedEvent event) {
            if (event.getType() == EventType.NodeDataChanged) {
                arm();
            }
        }

        synchronized void arm() {
            armed = true;
            zk.exists(watched, oneTime, (code, name, context, stat) -> {
                synchronized (this) {
                    armed = code == 0;
                    seen = armed ? stat.getVersion() : seen;
                }
            }, null);
        }

        public synchronized void isLeader() {
            leads = true;
        }

        public synchronized void notLeader() {
            leads = false;
            leadershipsLost++;
        }

        synchronized void write() {
            if (!writing || inFlight >= (burst > 1 ? MOST_IN_FLIGHT : 1)) {
                return;
            }
            due = due == 0 ? now() : due;
            if (!connected) {
                return;
            }
            double began = due;
            due = 0;
            for (int i = 0; i < burst; i++) {
                int n = number++;
                inFlight++;
                if (n % 2 == 0) {
                    zk.setData(path, new byte[100], -1, (code, name, context, stat) ->
                            answered(n, began, code == 0 ? stat.getVersion() : null), null);
                } else {
                    zk.create(path + "/" + n + "-", new byte[100], Ids.OPEN_ACL_UNSAFE,
                            CreateMode.PERSISTENT_SEQUENTIAL, (code, name, context, created) ->
                            answered(n, began, code == 0 ? '"' + created + '"' : null), null);
                }
            }
        }

        synchronized void answered(int n, double began, Object result) {
            writes.add("[" + n + "," + began + "," + now() + "," + result + "]");
            served = result == null ? served : began;
            inFlight--;
        }

        CompletableFuture<Void> sync() {
            CompletableFuture<Void> done = new CompletableFuture<>();
            zk.sync("/", (code, name, context) -> done.complete(null), null);
            return done;
        }

        synchronized String report() {
            String text = String.format(
                    "\"%s\": {\"writes\": %s, \"connections_lost\": %d, \"leaderships_lost\": %d, "
                    + "\"leads\": %b, \"seen\": %d, \"events\": %d}",
                    path, writes, connectionsLost, leadershipsLost, leads, seen, events);
            writes.clear();
            connectionsLost = leadershipsLost = events = 0;
            due = 0;
            return text;
        }
    }

    static void await(Predicate<Client> condition) throws Exception {
        double end = now() + WITHIN_S;
        for (Client client : clients) {
            while (true) {
                synchronized (client) {
                    if (client.expired) {
                        throw new AssertionError("the session of " + client.path + " at "
                                + client.server + " has expired; is --timeout too short?");
                    }
                    if (condition.test(client)) {
                        break;
                    }
                }
                if (now() > end) {
                    throw new AssertionError(client.path + " is not served by " + client.server);
                }
                Thread.sleep(10);
            }
        }
    }

    static Object answer(String[] words) throws Exception {
        double asked = now();
        switch (words[0]) {
            case "write" -> writing = true;
            case "served" -> await(one -> one.served > asked || !List.of(words).contains(one.server));
            case "rest" -> {
                writing = false;
                await(one -> one.inFlight == 0 && one.connected && one.seen >= 0);
            }
            case "report" -> {
                for (int i = 0; i < 2; i++) { // the events, then the reads that they cause
                    var syncs = clients.stream().map(Client::sync).toArray(CompletableFuture[]::new);
                    CompletableFuture.allOf(syncs).get(WITHIN_S, TimeUnit.SECONDS);
                }
                List<String> reports = clients.stream().map(Client::report).toList();
                Files.writeString(Path.of("report.json"), "{" + String.join(",", reports) + "}");
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
        return "";
    }

    public static void main(String[] arguments) throws Exception {
        for (String line : Files.readAllLines(Path.of("clients.txt"))) {
            String[] words = line.split(" ");
            Client client = new Client(words);
            client.start(Integer.parseInt(arguments[0]) * 1000, words[6]);
            clients.add(client);
        }
        long pause = (long) (Double.parseDouble(arguments[1]) * 1e9);
        var pacer = Executors.newSingleThreadScheduledExecutor();
        for (int i = 0; i < clients.size(); i++) {
            long first = pause * i / clients.size();
            pacer.scheduleWithFixedDelay(clients.get(i)::write, first, pause, TimeUnit.NANOSECONDS);
        }
        Commands.serve(Clients::answer);
    }
}
