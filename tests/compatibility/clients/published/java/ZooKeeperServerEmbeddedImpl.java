package org.apache.zookeeper.server.embedded;

import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.Properties;
import zkd.Zkd;

/** Replaces Apache ZooKeeper's embedded server by a standalone zkd. */
final class ZooKeeperServerEmbeddedImpl implements ZooKeeperServerEmbedded {
    private final Properties settings = new Properties();
    private Zkd server;

    ZooKeeperServerEmbeddedImpl(Properties given, Path base, ExitHandler unused) throws IOException {
        settings.put("dataDir", base.resolve("data").toString());
        settings.putAll(given);
        for (String key : List.of("clientPort", "secureClientPort")) {
            if (settings.containsKey(key)) {
                settings.put(key, Integer.toString(Zkd.port(port(key))));
            }
        }
    }

    @Override
    public void start() throws IOException {
        server = new Zkd(settings, getClientPort(), "srvr");
    }

    @Override
    public void close() {
        if (server != null) {
            server.stop();
        }
    }

    @Override public void start(long timeout) throws IOException { start(); }
    @Override public int getClientPort() { return port("clientPort"); }
    @Override public int getSecureClientPort() { return port("secureClientPort"); }
    @Override public String getConnectionString() { return address("clientPort"); }
    @Override public String getSecureConnectionString() { return address("secureClientPort"); }

    private int port(String key) {
        return Integer.parseInt(settings.getProperty(key));
    }

    private String address(String key) {
        return settings.getProperty(key + "Address", "localhost") + ":" + port(key);
    }
}
