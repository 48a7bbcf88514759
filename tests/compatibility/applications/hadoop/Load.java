import java.util.concurrent.atomic.AtomicInteger;

/** A thread that writes the items 0, 1, 2 and so on, and counts the acknowledged ones. */
final class Load {
    interface Write {
        void item(int number) throws Exception;
    }

    /** Limits the rate, so that the load leaves CPU time to the servers. */
    private static final int PAUSE_MS = 10;

    private final AtomicInteger acknowledged = new AtomicInteger();
    private final Thread thread;
    private volatile boolean stopped;

    Load(Write write) {
        thread = new Thread(() -> {
            while (!stopped) {
                try {
                    Thread.sleep(PAUSE_MS);
                    write.item(acknowledged.get());
                    acknowledged.incrementAndGet();
                } catch (Exception error) {
                    System.err.println("not acknowledged, will be written again: " + error);
                }
            }
        });
        thread.start();
    }

    int acknowledged() {
        return acknowledged.get();
    }

    /** Waits until this many further items have been acknowledged. */
    void advance(int items) throws InterruptedException {
        for (int goal = acknowledged() + items; acknowledged() < goal; ) {
            Thread.sleep(PAUSE_MS);
        }
    }

    void stop() throws InterruptedException {
        stopped = true;
        thread.join();
    }
}
