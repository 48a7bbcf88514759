package org.apache.curator.test;

import java.util.Properties;
import zkd.Zkd;

/** Replaces the class with which Curator's TestingServer and TestingCluster run each server. */
public final class ZooKeeperServerEmbeddedAdapter implements ZooKeeperMainFace {
    private volatile Zkd server;
    private volatile int port;

    @Override
    public void start(QuorumPeerConfigBuilder builder) {
        try {
            Properties settings = builder.buildProperties();
            settings.put("4lw.commands.whitelist", "*");
            port = Zkd.port(Integer.parseInt(settings.getProperty("clientPort")));
            server = new Zkd(settings, port, "envi"); // a member answers envi without a quorum
        } catch (Exception error) {
            throw new FailedServerStartException(error);
        }
    }

    @Override
    public int getClientPort() {
        return port;
    }

    @Override
    public void kill() {
        close(); // as in Curator's own class
    }

    @Override
    public void close() {
        if (server != null) {
            server.stop();
        }
    }
}
