// The operations that release 3.9 has added.

package clients;

import static clients.Session.attempt;
import static clients.Session.bytes;
import static clients.Session.say;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.CreateOptions;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher.WatcherType;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.data.Stat;

class Since39 {
    static void run(Session client) throws Exception {
        attempt("synchronous sync", () -> client.sync("/"));
        CompletableFuture<WatchedEvent> event = new CompletableFuture<>();
        client.exists("/o", event::complete);
        CreateOptions options =
                CreateOptions.newBuilder(Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT).build();
        say("multi with options", () -> client.multi(List.of(Op.create("/o", bytes("x"), options))));
        Stat stat = client.exists("/o", false);
        say("an event has its zxid", () ->
                event.get(Session.WITHIN_S, TimeUnit.SECONDS).getZxid() == stat.getCzxid());

        client.addWatch("/o", AddWatchMode.PERSISTENT);
        client.addWatch("/o", AddWatchMode.PERSISTENT_RECURSIVE);
        for (WatcherType type : List.of(
                WatcherType.Data, WatcherType.Persistent, WatcherType.PersistentRecursive)) {
            attempt("remove watches of type " + type, () -> client.removeAllWatches("/o", type, false));
            client.make("/o/" + type);
            say("events after it", client::events);
        }
    }
}
