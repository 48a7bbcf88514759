// The operations that releases 3.5 and 3.6 have added.

package clients;

import static clients.Session.attempt;
import static clients.Session.bytes;
import static clients.Session.say;
import static clients.Session.sorted;
import static clients.Session.until;

import java.util.List;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.Watcher.WatcherType;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.admin.ZooKeeperAdmin;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Stat;

class Since36 {
    static void run(Session client, Session other) throws Exception {
        kinds(client);
        reads(client);
        watches(client, other);
    }

    static void kinds(Session client) throws Exception {
        Stat stat = new Stat();
        List<ACL> open = Ids.OPEN_ACL_UNSAFE;
        say("create2", () ->
                List.of(client.create("/two", null, open, CreateMode.EPHEMERAL, stat), stat));
        say("container", () ->
                List.of(client.create("/box", null, open, CreateMode.CONTAINER, stat), stat));
        client.delete(client.make("/box/c"), -1);
        say("TTL", () -> List.of(
                client.create("/ttl", null, open, CreateMode.PERSISTENT_WITH_TTL, stat, 1), stat));
        say("multi with a container and a TTL", () -> client.multi(List.of(
                Op.create("/kept", null, open, CreateMode.CONTAINER),
                Op.create("/kept/", null, open, CreateMode.PERSISTENT_SEQUENTIAL_WITH_TTL, 999_999))));
        attempt("the server deletes the container and the TTL znode", () -> until(() ->
                client.exists("/box", false) == null && client.exists("/ttl", false) == null));
    }

    static void reads(Session client) throws Exception {
        say("getEphemerals", () -> sorted(client.getEphemerals()));
        say("getEphemerals by prefix", () -> client.getEphemerals(Session.root + "/tw"));
        say("getAllChildrenNumber", () -> client.getAllChildrenNumber("/n"));
        List<OpResult> read = client.multi(
                List.of(Op.getData("/w"), Op.getChildren("/kept"), Op.getData("/none")));
        say("multiRead", () -> List.of(((OpResult.GetDataResult) read.get(0)).getStat(),
                ((OpResult.GetChildrenResult) read.get(1)).getChildren(), read.get(2)));
    }

    static void watches(Session client, Session other) throws Exception {
        client.make("/t");
        client.addWatch("/t", AddWatchMode.PERSISTENT);
        change(other);
        say("persistent watch", client::events);
        attempt("removeAllWatches", () -> client.removeAllWatches("/t", WatcherType.Any, false));
        watchTree(client, "/t");
        change(other);
        say("recursive watch", client::events);
        client.removeAllWatches("/t", WatcherType.Any, false);
        client.getData("/t", true, null);
        attempt("removeWatches", () ->
                client.removeWatches("/t", client.recorder, WatcherType.Data, false));
        attempt("remove what is not there", () ->
                client.removeAllWatches("/t", WatcherType.Children, false));
        change(other);
        say("after the removal", client::events);
    }

    static void change(Session other) throws Exception {
        other.setData("/t", null, -1);
        other.make("/t/c");
        other.setData("/t/c", null, -1);
        other.delete("/t/c", -1);
    }

    static void watchTree(Session client, String path) throws Exception {
        client.addWatch(path, AddWatchMode.PERSISTENT_RECURSIVE);
    }

    /** Add an observer that does not run, and remove it. */
    static void reconfig(String observer) throws Exception {
        Session.Recorder recorder = new Session.Recorder();
        try (ZooKeeperAdmin admin = new ZooKeeperAdmin(Session.hosts, Session.TIMEOUT_MS, recorder)) {
            Stat stat = new Stat();
            say("reconfig without rights", () -> admin.reconfigure(observer, null, null, -1, stat));
            admin.addAuthInfo("digest", bytes("super:test"));
            say("getConfig", () -> members(admin.getConfig(true, stat)));
            say("reconfig from an old version", () -> admin.reconfigure(observer, null, null, 1, stat));
            say("reconfig adds", () -> members(admin.reconfigure(observer, null, null, -1, stat)));
            say("watch on the configuration", () ->
                    recorder.events.poll(Session.WITHIN_S, TimeUnit.SECONDS));
            say("reconfig removes", () ->
                    members(admin.reconfigure(null, "9", null, stat.getMzxid(), stat)));
        }
    }

    /** A configuration without its ports and its version. The order of its lines is undefined. */
    static List<String> members(byte[] configuration) {
        String text = new String(configuration).replaceAll(":\\d+|(?<=version=).*", "");
        return sorted(text.lines().toList());
    }
}
