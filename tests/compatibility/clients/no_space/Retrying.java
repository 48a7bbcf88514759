import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;

/** As Plain, but through Curator with endless retries, and with a lock in place of the create. */
public class Retrying {
    public static void main(String[] arguments) throws Exception {
        var client = CuratorFrameworkFactory.newClient(arguments[0], new RetryForever(10));
        client.getConnectionStateListenable().addListener((ignored, state) -> {
            if (!state.isConnected()) System.exit(1);
        });
        client.start();
        Plain.attempt(() -> {
            new InterProcessMutex(client, "/leak").acquire();
            return null;
        });
        var create = client.transactionOp().create().forPath("/more");
        Plain.attempt(() -> client.transaction().forOperations(create));
        Plain.attempt(() -> client.setData().forPath("/leak", null));
        System.exit(0);
    }
}
