package zkd;

import java.io.IOException;
import java.io.StringReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.zookeeper.server.quorum.QuorumPeer;
import org.apache.zookeeper.server.quorum.QuorumPeer.QuorumServer;
import org.apache.zookeeper.server.quorum.QuorumPeer.ServerState;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig.ConfigException;
import org.apache.zookeeper.server.quorum.flexible.QuorumVerifier;
import org.mockito.Mockito;

/** The zkd that runs in the place of a QuorumPeer. The classes that Rewriter has changed call it. */
public final class Member {
    private static final Map<QuorumPeer, Member> members = new ConcurrentHashMap<>();

    private final Path file;
    private final long id;
    private final Zkd server;
    private int clientPort;

    private Member(QuorumPeer peer, Path file) throws IOException {
        this.file = file;
        Path myid = Path.of(Zkd.read(file).getProperty("dataDir"), "myid");
        id = Long.parseLong(Files.readString(myid).strip());
        int port = clientPort();
        synchronized (peer) {
            server = new Zkd(file, port, null);
            members.put(peer, this);
        }
    }

    /** The member of a peer that has been started, or null. */
    public static Member of(QuorumPeer peer) {
        return members.get(peer);
    }

    /** Replaces QuorumPeerMain: runs zkd with the test's own zoo.cfg until zkd exits. */
    public static void run(QuorumPeer peer, String file) throws IOException, ConfigException {
        // Java keeps this key in a static field, and tests rely on that for their later servers.
        String reconfig = Zkd.read(Path.of(file)).getProperty("reconfigEnabled");
        if (reconfig != null) {
            QuorumPeerConfig.setReconfigEnabled(Boolean.parseBoolean(reconfig));
        }
        try {
            new Member(peer, Path.of(file)).server.join();
        } catch (Zkd.Refused refusal) {
            throw new ConfigException(file, refusal);
        }
    }

    /** Replaces QuorumPeer.start: starts zkd with the settings that the test has given the peer. */
    public static void start(QuorumPeer peer) throws IOException {
        Path data = peer.getTxnFactory().getSnapDir().toPath().getParent();
        Files.writeString(data.resolve("myid"), Long.toString(peer.getMyId()));
        // The tests' reconfigs write "localhost" and mean no change of the address. zkd compares
        // addresses as written, so its leader would hand over: docs/compatibility.md#reconfig.
        Properties settings = parse(peer.getQuorumVerifier().toString().replace(Zkd.HOST, "localhost"));
        settings.remove("version");
        Map.of(
                "dataDir", data,
                "clientPort", peer.getClientPort(),
                "tickTime", peer.getTickTime(),
                "initLimit", peer.getInitLimit(),
                "syncLimit", peer.getSyncLimit(),
                "connectToLearnerMasterLimit", peer.getConnectToLearnerMasterLimit(),
                "maxClientCnxns", peer.getMaxClientCnxnsPerHost(),
                "reconfigEnabled", peer.isReconfigEnabled(),
                "localSessionsEnabled", peer.areLocalSessionsEnabled(),
                "localSessionsUpgradingEnabled", peer.isLocalSessionsUpgradingEnabled())
                .forEach((key, value) -> settings.put(key, value.toString()));
        new Member(peer, Zkd.write(settings));
    }

    /** Replaces QuorumPeer.shutdown, which tests also call before or during the start. */
    public static void stop(QuorumPeer peer) {
        synchronized (peer) {
            if (of(peer) != null) {
                of(peer).server.stop();
            }
        }
    }

    /**
     * Replaces the peer's field of the type Leader, Follower or Observer. The result is null unless
     * zkd has that role. Its methods throw, so a test that inspects it cannot pass by accident.
     */
    public static Object role(QuorumPeer peer, Class<?> type) {
        if (of(peer) == null || !of(peer).mode().equalsIgnoreCase(type.getSimpleName())) {
            return null;
        }
        return Mockito.mock(type, call -> {
            throw ZkdCnxnFactory.unsupported();
        });
    }

    public ServerState state() {
        return switch (mode()) {
            case "leader" -> ServerState.LEADING;
            case "follower" -> ServerState.FOLLOWING;
            case "observer" -> ServerState.OBSERVING;
            default -> ServerState.LOOKING;
        };
    }

    /** The members that `conf` reports, or those in zkd's files while zkd does not serve. */
    public QuorumVerifier membership() throws IOException, ConfigException {
        String reported = answerAfter("conf", "membership: ");
        Properties lines = reported.isEmpty() ? files() : parse(reported);
        lines.keySet().removeIf(key -> !key.toString().matches("(server|group|weight)\\.\\d+|version"));
        return QuorumPeerConfig.parseDynamicConfig(lines, 3, false, false, null);
    }

    public QuorumServer line() throws IOException, ConfigException {
        return membership().getAllMembers().get(id);
    }

    /** The client port in zkd's files. A member that a reconfig has removed keeps its last port. */
    public int clientPort() throws IOException {
        Properties settings = files();
        String line = settings.getProperty("server." + id, "");
        String port = line.contains(";")
                ? line.replaceFirst(".*[:;]", "")
                : settings.getProperty("clientPort", settings.getProperty("secureClientPort"));
        if (port != null) {
            clientPort = Integer.parseInt(port.strip());
        }
        return clientPort;
    }

    public long zxid() {
        return Long.decode(answerAfter("srvr", "Zxid: ").split("\n")[0]);
    }

    private String mode() {
        return answerAfter("srvr", "Mode: ").split("\n")[0];
    }

    /** The text after `label` in the answer to a four-letter word, or "" if there is none. */
    private String answerAfter(String word, String label) {
        try {
            String[] parts = Zkd.ask(clientPort(), word).split(label, 2);
            return parts.length == 2 ? parts[1] : "";
        } catch (IOException stopped) {
            return "";
        }
    }

    /** The keys of zoo.cfg and of its dynamic file. zkd rewrites both after a reconfig. */
    private Properties files() throws IOException {
        Properties settings = Zkd.read(file);
        String dynamic = settings.getProperty("dynamicConfigFile");
        if (dynamic != null) {
            settings.putAll(Zkd.read(Path.of(dynamic)));
        }
        return settings;
    }

    private static Properties parse(String text) throws IOException {
        Properties lines = new Properties();
        lines.load(new StringReader(text));
        return lines;
    }
}
