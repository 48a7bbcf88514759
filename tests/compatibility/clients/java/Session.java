// A client that records its events, and the transcript that all parts of the program print.

package clients;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

class Session extends ZooKeeper {
    static final int WITHIN_S = 90;
    static final int TIMEOUT_MS = 120_000;
    static final BufferedReader input = new BufferedReader(new InputStreamReader(System.in));

    /** The connect string without a chroot. */
    static String hosts;
    /** The znode below which this program works. */
    static String root;

    static class Recorder implements Watcher {
        final BlockingQueue<String> states = new LinkedBlockingQueue<>();
        final BlockingQueue<String> events = new LinkedBlockingQueue<>();

        @Override
        public void process(WatchedEvent event) {
            if (event.getType() == Event.EventType.None) {
                states.add(event.getState().toString());
            } else {
                events.add(event.getType() + " " + event.getPath());
            }
        }
    }

    interface Action {
        void run() throws Exception;
    }

    final Recorder recorder;

    private Session(Recorder recorder) throws Exception {
        super(hosts + root, TIMEOUT_MS, recorder);
        this.recorder = recorder;
    }

    /** Attach to an existing session. */
    Session(long id, byte[] password, Recorder recorder) throws Exception {
        super(hosts + root, TIMEOUT_MS, recorder, id, password);
        this.recorder = recorder;
    }

    /** A new session with the program's znode as its chroot. */
    static Session open() throws Exception {
        Session session = new Session(new Recorder());
        String state = session.nextState();
        if (!state.equals("SyncConnected")) {
            throw new AssertionError(state);
        }
        return session;
    }

    /** The next state other than Disconnected, whose number depends on timing. */
    String nextState() throws Exception {
        while (true) {
            String state = recorder.states.poll(WITHIN_S, TimeUnit.SECONDS);
            if (!"Disconnected".equals(state)) {
                return String.valueOf(state);
            }
        }
    }

    /** End the connection but not the session. */
    void abandon() {
        cnxn.disconnect();
    }

    /** Wait until this client is connected, sees all earlier writes, and has got their events. */
    void catchUp() throws Exception {
        until(() -> {
            CompletableFuture<Integer> code = new CompletableFuture<>();
            setData("/", null, -1, (rc, path, context, stat) -> code.complete(rc), null);
            return code.get(WITHIN_S, TimeUnit.SECONDS) == 0;
        });
    }

    /** The events since the last call, in the order of their arrival. */
    List<String> events() throws Exception {
        catchUp();
        List<String> events = new ArrayList<>();
        recorder.events.drainTo(events);
        return events;
    }

    String make(String path, CreateMode mode) throws Exception {
        return create(path, bytes("made"), Ids.OPEN_ACL_UNSAFE, mode);
    }

    String make(String path) throws Exception {
        return make(path, CreateMode.PERSISTENT);
    }

    static void until(Callable<Boolean> condition) throws Exception {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(WITHIN_S);
        while (!condition.call()) {
            if (System.nanoTime() > end) {
                throw new AssertionError("not within " + WITHIN_S + " s");
            }
            Thread.sleep(20);
        }
    }

    /** Ask the test for something, and wait until it is done. */
    static void ask(String what) throws Exception {
        System.out.println("? " + what);
        input.readLine();
    }

    /** Print the result of an operation, or its error. */
    static void say(String what, Callable<Object> operation) throws Exception {
        String result;
        try {
            result = show(operation.call());
        } catch (KeeperException error) {
            result = error.code() + (error.getResults() == null ? "" : " " + show(error.getResults()));
        }
        System.out.println(what + ": " + result);
    }

    static void attempt(String what, Action operation) throws Exception {
        say(what, () -> {
            operation.run();
            return "OK";
        });
    }

    /** A value without what differs between runs: times, zxids and session ids. */
    static String show(Object value) {
        if (value instanceof byte[] data) {
            return '"' + new String(data, StandardCharsets.UTF_8) + '"';
        } else if (value instanceof Stat stat) {
            return String.format("(versions %d/%d/%d, %d bytes, %d children%s%s%s)",
                    stat.getVersion(), stat.getCversion(), stat.getAversion(),
                    stat.getDataLength(), stat.getNumChildren(),
                    stat.getEphemeralOwner() != 0 ? ", owned" : "",
                    stat.getMzxid() > stat.getCzxid() ? ", mzxid later" : "",
                    stat.getPzxid() > stat.getCzxid() ? ", pzxid later" : "");
        } else if (value instanceof List<?> list) {
            return list.stream().map(Session::show).toList().toString();
        } else if (value instanceof OpResult.CreateResult created) {
            return "created " + created.getPath();
        } else if (value instanceof OpResult.SetDataResult set) {
            return "set " + show(set.getStat());
        } else if (value instanceof OpResult.ErrorResult error) {
            return "error " + error.getErr();
        } else if (value instanceof OpResult result) {
            return "done " + result.getType();
        }
        return String.valueOf(value).strip();
    }

    static List<String> sorted(List<?> values) {
        List<String> shown = new ArrayList<>(values.stream().map(Session::show).toList());
        Collections.sort(shown);
        return shown;
    }

    static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }
}
