import java.io.IOException;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryForever;
import org.apache.curator.x.discovery.ServiceDiscovery;
import org.apache.curator.x.discovery.ServiceDiscoveryBuilder;
import org.apache.curator.x.discovery.ServiceInstance;

/** A provider in Curator's service registry. It registers once, and answers with what it finds. */
public class Registry {
    public static void main(String[] arguments) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(arguments[0], 6000, 30_000, new RetryForever(100));
        client.start();
        ServiceInstance<Void> own = ServiceInstance.<Void>builder().name("cart").address("127.0.0.1").port(1).build();
        ServiceDiscovery<Void> registry =
            ServiceDiscoveryBuilder.builder(Void.class).client(client).basePath("/services").thisInstance(own).build();
        registry.start();
        Commands.serve(words -> switch (words[0]) {
            case "session" -> "0x" + Long.toHexString(client.getZookeeperClient().getZooKeeper().getSessionId());
            case "providers" -> registry.queryForInstances("cart").size();
            default -> throw new IOException("unknown command " + words[0]);
        });
    }
}
