import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.LongAdder;
import waltz.client.Draft;
import waltz.client.Feed;
import waltz.client.FeedOptions;
import waltz.client.Transaction;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/** The Java benchmark that compare.py runs. Prints appends or records per second. */
public final class Measure {
    private static final byte[] DATA = new byte[100];
    private static final int ROUNDS_TO_WARM_UP = 4;

    private static final LongAdder COMMITTED = new LongAdder();
    private static final CompletableFuture<Long> FAILED = new CompletableFuture<>();
    private static volatile boolean isOver;

    private Measure() {
    }

    /** Takes an address, a log, and "read" or how many appends are in flight and for how many seconds. */
    public static void main(String[] arguments) throws InterruptedException {
        Map<String, String> settings = Map.of("client.server", arguments[0], "client.log", arguments[1]);
        try (WaltzClient client = new WaltzClient(new WaltzClientConfig(settings))) {
            if (arguments[2].equals("read")) {
                // The first rounds are the compiler's.
                for (int round = 0; round < ROUNDS_TO_WARM_UP; round++) {
                    read(client);
                }
                System.out.println(read(client));
            } else {
                System.out.println(append(client, Integer.parseInt(arguments[2]), Integer.parseInt(arguments[3])));
            }
        }
    }

    private static double append(WaltzClient client, int underWay, int seconds) throws InterruptedException {
        for (int one = 0; one < underWay; one++) {
            appendOn(client);
        }
        Thread.sleep(1000L * seconds);
        COMMITTED.reset();
        long began = System.nanoTime();
        Thread.sleep(1000L * seconds);
        double rate = COMMITTED.sum() * 1e9 / (System.nanoTime() - began);
        isOver = true;
        FAILED.getNow(null);
        return rate;
    }

    private static void appendOn(WaltzClient client) {
        client.append(0, new Draft(DATA)).whenComplete((id, error) -> {
            if (error != null) {
                FAILED.completeExceptionally(error);
            } else if (!isOver) {
                COMMITTED.increment();
                appendOn(client);
            }
        });
    }

    private static double read(WaltzClient client) {
        long began = System.nanoTime();
        long bytes = 0;
        try (Feed feed = client.feed(FeedOptions.partition(0).untilNow())) {
            for (Transaction transaction : feed) {
                bytes += transaction.getData().length;
            }
        }
        return (double) bytes / DATA.length * 1e9 / (System.nanoTime() - began);
    }
}
