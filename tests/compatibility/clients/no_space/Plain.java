import java.util.List;
import java.util.concurrent.Callable;
import org.apache.zookeeper.*;

/** Prints the errors of a create and of a multi, and whether the session can still write. */
public class Plain {
    static void attempt(Callable<?> write) throws Exception {
        try {
            write.call();
            System.out.println(0);
        } catch (KeeperException error) {
            System.out.println(error.code().intValue());
        }
    }

    public static void main(String[] arguments) throws Exception {
        ZooKeeper zk = new ZooKeeper(arguments[0], 30000, event -> {
            if (event.getState() == Watcher.Event.KeeperState.Disconnected) System.exit(1);
        });
        var acl = ZooDefs.Ids.OPEN_ACL_UNSAFE;
        attempt(() -> zk.create("/more", null, acl, CreateMode.PERSISTENT));
        attempt(() -> zk.multi(List.of(Op.check("/", -1), Op.create("/more", null, acl, 0))));
        attempt(() -> zk.setData("/leak", null, -1));
        System.exit(0);
    }
}
