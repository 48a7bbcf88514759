// An application that holds one of Curator's locks.
//
//   java -cp JARS Holder HOST:PORT,... LOCK
//
// TLS and the login come from ZooKeeper's system properties. Once it has the lock, and then for each
// line of its input, it prints "holds" if its first session still owns the lock's znode, and
// otherwise the reason. At the end of its input, it closes its session.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryUntilElapsed;
import org.apache.zookeeper.data.Stat;

public class Holder {
    static final int SESSION_MS = 40_000;

    public static void main(String[] args) throws Exception {
        try (CuratorFramework client = CuratorFrameworkFactory.builder()
                .connectString(args[0])
                .ensembleTracker(false)
                .sessionTimeoutMs(SESSION_MS)
                .retryPolicy(new RetryUntilElapsed(SESSION_MS, 100))
                .build()) {
            client.start();
            InterProcessMutex lock = new InterProcessMutex(client, args[1]);
            if (!lock.acquire(SESSION_MS, TimeUnit.MILLISECONDS)) throw new AssertionError("no lock");
            String znode = lock.getParticipantNodes().iterator().next();
            long session = client.getZookeeperClient().getZooKeeper().getSessionId();
            BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
            do {
                System.out.println(state(client, znode, session));
            } while (input.readLine() != null);
        }
    }

    static String state(CuratorFramework client, String znode, long session) {
        try {
            Stat stat = client.checkExists().forPath(znode);
            long now = client.getZookeeperClient().getZooKeeper().getSessionId();
            return stat != null && stat.getEphemeralOwner() == session && now == session ? "holds" : "lost";
        } catch (Exception error) {
            return error.getClass().getSimpleName();
        }
    }
}
