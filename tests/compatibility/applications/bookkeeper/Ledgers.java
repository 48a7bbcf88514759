import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.apache.bookkeeper.client.BKException;
import org.apache.bookkeeper.client.BookKeeper;
import org.apache.bookkeeper.client.BookKeeper.DigestType;
import org.apache.bookkeeper.client.BookKeeperAdmin;
import org.apache.bookkeeper.client.LedgerEntry;
import org.apache.bookkeeper.client.LedgerHandle;
import org.apache.bookkeeper.conf.ClientConfiguration;
import org.apache.bookkeeper.conf.ServerConfiguration;
import org.apache.bookkeeper.net.BookieId;

/**
 * A client of BookKeeper. It appends each acknowledgement to the file `acknowledged`, as the id of
 * the ledger and the number of its entries, so another client can check them after a SIGKILL.
 */
public class Ledgers implements Commands {
    static final int COPIES = 2, ENTRIES = 10, WRITERS = 3, CONCURRENCY = 20;
    static final byte[] PASSWORD = {};

    final String uri;
    final FileOutputStream journal = new FileOutputStream("acknowledged", true);
    final ExecutorService pool = Executors.newFixedThreadPool(CONCURRENCY);
    final List<Thread> writers = new ArrayList<>();
    final AtomicInteger closed = new AtomicInteger(), fenced = new AtomicInteger();
    volatile boolean stopping;
    BookKeeper client;
    BookKeeperAdmin admin;

    interface Job<T, R> {
        R apply(T item) throws Exception;
    }

    Ledgers(String uri) throws IOException {
        this.uri = uri;
    }

    public static void main(String[] arguments) throws IOException {
        Commands.serve(new Ledgers(arguments[0]));
    }

    @Override
    public Object answer(String[] words) throws Exception {
        return switch (words[0]) {
            case "format" ->
                BookKeeperAdmin.initNewCluster(new ServerConfiguration().setMetadataServiceUri(uri));
            case "connect" -> connect();
            case "bookies" -> admin.getAvailableBookies().size();
            case "auditor" -> admin.getCurrentAuditor();
            case "load" -> load();
            case "closed" -> closed.get();
            case "stop" -> stop();
            case "create" -> repeat(words[1], unused -> closeAfter(0)).size();
            case "hold" -> hold(repeat(words[1], unused -> add(create())));
            case "fenced" -> fenced.get();
            case "ledgers" -> acknowledged(words, 1).size();
            case "fence" -> recover(acknowledged(words, 1).firstKey());
            case "recover" -> sum(each(acknowledged(words, 1).keySet(), this::recover));
            case "replaced" -> replaced(BookieId.parse(words[1]), acknowledged(words, 2).keySet());
            case "verify" -> sum(each(acknowledged(words, 1).entrySet(), this::verify));
            default -> throw new IllegalArgumentException(words[0]);
        };
    }

    String connect() throws Exception {
        ClientConfiguration configuration = new ClientConfiguration().setMetadataServiceUri(uri);
        configuration.setAddEntryTimeout(60).setReadEntryTimeout(60); // for a busy machine
        client = new BookKeeper(configuration);
        admin = new BookKeeperAdmin(client);
        return "";
    }

    LedgerHandle create() throws Exception {
        LedgerHandle ledger = client.createLedger(COPIES, COPIES, DigestType.CRC32, PASSWORD);
        record(ledger.getId(), 0);
        return ledger;
    }

    LedgerHandle add(LedgerHandle ledger) throws Exception {
        long entry = ledger.addEntry(content(ledger.getId(), ledger.getLastAddPushed() + 1));
        record(ledger.getId(), entry + 1);
        return ledger;
    }

    long closeAfter(int entries) throws Exception {
        try (LedgerHandle ledger = create()) {
            for (int entry = 0; entry < entries; entry++) add(ledger);
            return ledger.getId();
        }
    }

    /** Writes one short ledger after the other, as a log does that rolls over often. */
    String load() {
        for (int writer = 0; writer < WRITERS; writer++) {
            start(() -> {
                for (; !stopping; Thread.sleep(300)) {
                    try {
                        closeAfter(ENTRIES);
                        closed.incrementAndGet();
                    } catch (BKException error) {
                        error.printStackTrace();
                    }
                }
                return null;
            });
        }
        return "";
    }

    /** Appends to these ledgers in turn and never closes them. */
    String hold(List<LedgerHandle> open) {
        start(() -> {
            for (; !stopping; Thread.sleep(10)) {
                Collections.rotate(open, 1);
                try {
                    add(open.get(0));
                } catch (BKException.BKLedgerFencedException error) {
                    open.remove(0);
                    fenced.incrementAndGet();
                }
            }
            return null;
        });
        return "";
    }

    void start(Callable<?> work) {
        Thread writer = new Thread(() -> {
            try {
                work.call();
            } catch (Exception error) {
                error.printStackTrace();
                System.exit(1);
            }
        });
        writers.add(writer);
        writer.start();
    }

    String stop() throws InterruptedException {
        stopping = true;
        for (Thread writer : writers) writer.join();
        return "";
    }

    /** Fences and closes a ledger. The result is 1 if the ledger was open. */
    long recover(long id) throws Exception {
        boolean wasOpen = !client.isClosed(id);
        client.openLedger(id, DigestType.CRC32, PASSWORD).close();
        return wasOpen ? 1 : 0;
    }

    /** Waits until the metadata of no ledger names this bookie. */
    String replaced(BookieId bookie, Collection<Long> ledgers) throws Exception {
        for (long id : ledgers) {
            while (client.getLedgerMetadata(id).get().getAllEnsembles().values().stream()
                    .anyMatch(ensemble -> ensemble.contains(bookie))) {
                Thread.sleep(100);
            }
        }
        return "";
    }

    /** Compares the acknowledged entries of a ledger, and returns their number. */
    long verify(Map.Entry<Long, Long> expected) throws Exception {
        long id = expected.getKey(), found = 0;
        try (LedgerHandle ledger = client.openLedger(id, DigestType.CRC32, PASSWORD)) {
            if (expected.getValue() == 0) return 0;
            for (LedgerEntry entry : Collections.list(ledger.readEntries(0, expected.getValue() - 1))) {
                if (Arrays.equals(entry.getEntry(), content(id, found))) found++;
            }
        }
        if (found != expected.getValue()) {
            throw new AssertionError("entry " + found + " of ledger " + id + " is wrong or missing");
        }
        return found;
    }

    static byte[] content(long ledger, long entry) {
        return (ledger + "/" + entry + ";").repeat(20).getBytes(UTF_8);
    }

    void record(long ledger, long entries) throws IOException {
        journal.write((ledger + " " + entries + "\n").getBytes(UTF_8));
    }

    /** The number of entries by ledger, from the journals of the clients that are named from `first` on. */
    static TreeMap<Long, Long> acknowledged(String[] words, int first) throws IOException {
        TreeMap<Long, Long> entries = new TreeMap<>();
        for (String name : Arrays.copyOfRange(words, first, words.length)) {
            String text = Files.readString(Path.of("..", name, "acknowledged"));
            text.substring(0, text.lastIndexOf('\n') + 1).lines().map(line -> line.split(" "))
                    .forEach(pair -> entries.put(Long.valueOf(pair[0]), Long.valueOf(pair[1])));
        }
        return entries;
    }

    <R> List<R> repeat(String times, Job<Object, R> job) throws Exception {
        return each(Collections.nCopies(Integer.parseInt(times), new Object()), job);
    }

    <T, R> List<R> each(Collection<T> items, Job<T, R> job) throws Exception {
        List<Future<R>> futures = items.stream()
                .map(item -> pool.submit(() -> job.apply(item))).collect(Collectors.toList());
        List<R> results = new ArrayList<>();
        for (Future<R> future : futures) results.add(future.get());
        return results;
    }

    static long sum(List<Long> numbers) {
        return numbers.stream().mapToLong(Long::longValue).sum();
    }
}
