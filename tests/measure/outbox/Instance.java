import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.Logger;
import com.zaxxer.hikari.HikariDataSource;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.Function;
import org.slf4j.LoggerFactory;
import waltz.client.Draft;
import waltz.client.PartitionLocalLock;

/** What the services in Java share: the statements, and the loop whose input and output compare.py describes. */
final class Instance {
    static final String READ = "SELECT cents FROM accounts WHERE id = ?";
    static final String POST = "UPDATE accounts SET cents = cents + ? WHERE id = ?";
    static final String PUBLISH = "INSERT INTO outbox (event) VALUES (?)";
    static final LongAdder DECISIONS = new LongAdder();
    private static final int ACCOUNTS = 10_000;

    /** Moves a cent. */
    interface Transfer {
        void run(int payer, int payee) throws Exception;

        /** Like {@link #run}, with a decision that keeps the database busy for a while. */
        default void runSlowly(int payer, int payee, double millis) throws Exception {
            throw new UnsupportedOperationException("only JdbcService on Waltz is measured under overload");
        }
    }

    /** The arguments of the command "open". A timeout of 0 stands for the default. */
    record Settings(String kind, String port, String database, int partition, int poolSize, long timeoutMillis) {
        HikariDataSource pool() {
            HikariDataSource pool = new HikariDataSource();
            pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + port + "/" + database + "?user=postgres");
            pool.setMaximumPoolSize(poolSize);
            pool.setMinimumIdle(0);
            return pool;
        }
    }

    private Instance() {
    }

    static Draft draft(int payer, int payee) {
        return new Draft(payer + " " + payee).writeLock(new PartitionLocalLock("account", payer))
            .appendLock(new PartitionLocalLock("account", payee));
    }

    static void serve(Function<Settings, Transfer> open) throws Exception {
        // The pools would log to the standard output.
        ((Logger) LoggerFactory.getLogger(Logger.ROOT_LOGGER_NAME)).setLevel(Level.OFF);
        ExecutorService threads = Executors.newCachedThreadPool();
        Map<String, Transfer> services = new HashMap<>();
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine();) {
            String[] words = lines.nextLine().split(" ");
            Transfer transfer = services.get(words[1]);
            switch (words[0]) {
                case "open" -> {
                    services.put(words[1], open.apply(new Settings(words[2], words[3], words[4],
                        Integer.parseInt(words[5]), Integer.parseInt(words[6]), Long.parseLong(words[7]))));
                    System.out.println("ready");
                }
                case "run" -> System.out.println(runLoad(threads, transfer, words));
                case "call" -> threads.execute(() -> System.out.println(words[2] + " " + callOnce(transfer, words)));
                default -> throw new IllegalArgumentException("unknown command " + words[0]);
            }
        }
        System.exit(0);
    }

    private static String runLoad(ExecutorService threads, Transfer transfer, String[] words) throws Exception {
        long end = System.nanoTime() + (long) (Double.parseDouble(words[4]) * 1e9);
        Callable<List<String>> caller = () -> call(transfer, Integer.parseInt(words[3]), end);
        List<String> micros = new ArrayList<>();
        for (Future<List<String>> call : threads.invokeAll(Collections.nCopies(Integer.parseInt(words[2]), caller))) {
            micros.addAll(call.get());
        }
        return DECISIONS.sumThenReset() + " " + String.join(" ", micros);
    }

    private static String callOnce(Transfer transfer, String[] words) {
        try {
            transfer.runSlowly(Integer.parseInt(words[3]), Integer.parseInt(words[4]), Double.parseDouble(words[5]));
            return "ok";
        } catch (Exception error) {
            return "failed";
        }
    }

    private static List<String> call(Transfer transfer, int payers, long end) throws Exception {
        List<String> micros = new ArrayList<>();
        for (long began = System.nanoTime(); began < end; began = System.nanoTime()) {
            int payer = ThreadLocalRandom.current().nextInt(payers);
            transfer.run(payer, ThreadLocalRandom.current().nextInt(payer + 1, ACCOUNTS + 1));
            micros.add(Long.toString((System.nanoTime() - began) / 1000));
        }
        return micros;
    }
}
