package zkd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.Reader;
import java.io.UncheckedIOException;
import java.io.Writer;
import java.lang.ProcessBuilder.Redirect;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig;

/** One `zkd serve`, configured as the test has configured the Java server. */
public final class Zkd {
    public static final String HOST = "127.0.0.1";
    /** The servers that have been started, including those that have refused their configuration. */
    static final List<Zkd> started = new CopyOnWriteArrayList<>();
    /** The server that has started last. */
    public static volatile Zkd newest;

    private static final int LIMIT_S = 60;
    private static final int BAD_CONFIGURATION = 2;
    private static final int RUNNING = 1000;
    /** The process of starter.py, which forks the servers. */
    private static Process starter;

    /** zkd has exited at its start because of its configuration. */
    static final class Refused extends IOException {
        Refused() {
            super("zkd has refused its configuration");
        }
    }

    private final int port;
    private final long pid;
    private int status = RUNNING;

    /**
     * Starts a server and waits until it answers.
     *
     * @param settings keys of zoo.cfg, which override the system properties
     * @param word a four-letter word that these settings allow, and that reports the version
     */
    public Zkd(Map<?, ?> settings, int port, String word) throws IOException {
        this(write(listening(settings, port)), port, word);
    }

    /**
     * Starts a server with a zoo.cfg, whose keys override the system properties.
     *
     * @param word as above, or null to wait only until the port accepts connections
     */
    Zkd(Path file, int port, String word) throws IOException {
        this.port = port;
        Properties others = systemProperties();
        others.keySet().removeAll(read(file).keySet());
        others.put("admin.enableServer", "false");
        others.put("ensemble.join", "false"); // many tests start only a quorum of a new ensemble
        StringBuilder line = new StringBuilder("start ");
        line.append(System.getProperty("java.security.krb5.conf", "/dev/null")).append("\t" + file);
        others.forEach((key, value) -> line.append("\t--set=" + key + "=" + value));
        pid = request(line.toString());
        started.add(this);
        try {
            String answer = firstAnswer(word);
            if (word != null && !answer.contains("-zkd-")) {
                throw new IOException("the server on port " + port + " is not zkd: " + answer);
            }
        } catch (IOException error) {
            kill();
            if (status == BAD_CONFIGURATION) {
                throw new Refused();
            }
            throw new IOException("zkd has not started: " + error.getMessage(), error);
        }
        newest = this;
    }

    /** The answer to a four-letter word. */
    public String ask(String word) throws IOException {
        return ask(port, word);
    }

    static String ask(int port, String word) throws IOException {
        try (Socket socket = new Socket(HOST, port)) {
            socket.setSoTimeout(LIMIT_S * 1000);
            socket.getOutputStream().write(word.getBytes(UTF_8));
            return new String(socket.getInputStream().readAllBytes(), UTF_8);
        }
    }

    /** Stops the server with SIGTERM. The test fails unless the server exits with status 0. */
    public synchronized void stop() {
        if (runs()) {
            ProcessHandle.of(pid).ifPresent(ProcessHandle::destroy);
        }
        long began = System.nanoTime();
        while (runs() && inTime(began)) {
            pause();
        }
        if (status != 0) {
            throw new AssertionError(runs() ? "zkd has not stopped" : "zkd has exited with status " + status);
        }
    }

    /** Ends the server at once. Its other processes end with the supervisor. */
    synchronized void kill() {
        if (runs()) {
            ProcessHandle.of(pid).ifPresent(ProcessHandle::destroyForcibly);
        }
    }

    /** Waits until the server has exited. */
    void join() {
        while (runs()) {
            pause();
        }
    }

    static Properties read(Path file) throws IOException {
        Properties settings = new Properties();
        try (Reader in = Files.newBufferedReader(file)) {
            settings.load(in);
        }
        return settings;
    }

    /** Writes a new zoo.cfg. */
    static Path write(Properties settings) throws IOException {
        Path file = Files.createTempFile("zoo", ".cfg");
        try (Writer out = Files.newBufferedWriter(file)) {
            settings.store(out, null);
        }
        return file;
    }

    private static Properties listening(Map<?, ?> settings, int port) {
        Properties all = new Properties();
        all.putAll(settings);
        all.put("clientPort", Integer.toString(port));
        all.put("clientPortAddress", HOST);
        return all;
    }

    /** The given port, or a free port in place of 0. */
    public static int port(int wanted) throws IOException {
        if (wanted != 0) {
            return wanted;
        }
        try (ServerSocket probe = new ServerSocket(0, 1, InetAddress.getByName(HOST))) {
            return probe.getLocalPort();
        }
    }

    /** The settings that the Java server would take from system properties and static fields. */
    private static Properties systemProperties() {
        Properties found = new Properties();
        found.put("reconfigEnabled", Boolean.toString(QuorumPeerConfig.isReconfigEnabled()));
        found.put("standaloneEnabled", Boolean.toString(QuorumPeerConfig.isStandaloneEnabled()));
        for (String name : System.getProperties().stringPropertyNames()) {
            String value = System.getProperty(name, "");
            boolean forServer = name.matches(
                    "(zookeeper|znode|jute|readonlymode)\\..*|java\\.security\\.auth\\.login\\.config");
            // AuthTest names a provider that cannot be loaded. The Java server ignores such a
            // provider; zkd refuses to start.
            if (forServer && !value.endsWith(".InvalidAuthProvider")) {
                found.put(name.replaceFirst("^zookeeper\\.", ""), value);
            }
        }
        return found;
    }

    private String firstAnswer(String word) throws IOException {
        String last = "no answer";
        for (long began = System.nanoTime(); runs() && inTime(began); pause()) {
            try {
                if (word == null) {
                    new Socket(HOST, port).close();
                    return "";
                }
                last = ask(word);
                if (last.contains("version")) {
                    return last;
                }
            } catch (IOException notYet) {
                last = notYet.toString();
            }
        }
        throw new IOException(runs() ? last : "exit status " + status);
    }

    private synchronized boolean runs() {
        if (status == RUNNING) {
            status = request("poll " + pid);
        }
        return status == RUNNING;
    }

    private static synchronized int request(String line) {
        try {
            if (starter == null) {
                String python = System.getProperty("zkd.python");
                starter = new ProcessBuilder(python, "-m", "tests.compatibility.clients.published.starter")
                        .redirectError(Redirect.INHERIT)
                        .start();
            }
            starter.getOutputStream().write((line + "\n").getBytes(UTF_8));
            starter.getOutputStream().flush();
            return Integer.parseInt(starter.inputReader().readLine());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static boolean inTime(long began) {
        return System.nanoTime() - began < TimeUnit.SECONDS.toNanos(LIMIT_S);
    }

    /** Waits a moment. Tests also stop servers from interrupted threads, so this cannot throw. */
    private static void pause() {
        LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(40));
    }
}
