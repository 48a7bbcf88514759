package zkd;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.HashMap;
import java.util.Map;
import org.apache.zookeeper.server.ServerCnxn;
import org.apache.zookeeper.server.ServerCnxnFactory;
import org.apache.zookeeper.server.ZooKeeperServer;

/**
 * The standalone server of Apache ZooKeeper's tests, whichever factory they ask for.
 *
 * The test's ZooKeeperServer only supplies the settings. It is never started, and
 * getZooKeeperServer() returns null, so a test that inspects it fails and cannot pass by accident.
 */
public final class ZkdCnxnFactory extends ServerCnxnFactory {
    private int port;
    private int maxClientCnxns;
    private int backlog;
    private Zkd server;

    @Override
    public void configure(InetSocketAddress address, int maxClientCnxns, int backlog, boolean tls)
            throws IOException {
        this.secure = tls;
        this.port = Zkd.port(address.getPort());
        this.maxClientCnxns = Math.max(0, maxClientCnxns);
        this.backlog = backlog;
    }

    /** Starts zkd. A second call restarts it with the current system properties. */
    @Override
    public void startup(ZooKeeperServer java, boolean startServer) throws IOException {
        shutdown();
        Map<String, String> settings = new HashMap<>(Map.of(
                "dataDir", java.getTxnLogFactory().getSnapDir().toPath().resolveSibling("zkd").toString(),
                "tickTime", Integer.toString(java.getTickTime()),
                "minSessionTimeout", Integer.toString(java.getMinSessionTimeout()),
                "maxSessionTimeout", Integer.toString(java.getMaxSessionTimeout()),
                "maxClientCnxns", Integer.toString(maxClientCnxns),
                "clientPortListenBacklog", Integer.toString(backlog)));
        if (secure) {
            settings.put("secureClientPort", Integer.toString(port));
            settings.put("secureClientPortAddress", Zkd.HOST);
        }
        server = new Zkd(settings, secure ? Zkd.port(0) : port, "srvr");
    }

    @Override
    public void shutdown() {
        if (server != null) {
            Zkd running = server;
            server = null;
            running.stop();
        }
    }

    @Override public int getLocalPort() { return port; }
    @Override public InetSocketAddress getLocalAddress() { return new InetSocketAddress(Zkd.HOST, port); }
    @Override public int getMaxClientCnxnsPerHost() { return maxClientCnxns; }
    @Override public int getSocketListenBacklog() { return backlog; }

    @Override public void start() { throw unsupported(); }
    @Override public void join() { throw unsupported(); }
    @Override public void reconfigure(InetSocketAddress address) { throw unsupported(); }
    @Override public void setMaxClientCnxnsPerHost(int limit) { throw unsupported(); }
    @Override public void closeAll(ServerCnxn.DisconnectReason reason) { throw unsupported(); }
    @Override public void resetAllConnectionStats() { throw unsupported(); }
    @Override public Iterable<ServerCnxn> getConnections() { throw unsupported(); }
    @Override public Iterable<Map<String, Object>> getAllConnectionInfo(boolean brief) { throw unsupported(); }

    static UnsupportedOperationException unsupported() {
        return new UnsupportedOperationException("the test needs the objects of the Java server");
    }
}
