import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.Logger;
import com.zaxxer.hikari.HikariDataSource;
import java.lang.management.ManagementFactory;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Deque;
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

/** What the services in Java share: the statements, and the loop whose input and output stacks.py describes. */
final class Instance {
    static final String READ = "SELECT cents FROM accounts WHERE id = ?";
    static final String POST = "UPDATE accounts SET cents = cents + ? WHERE id = ?";
    static final String PUBLISH = "INSERT INTO outbox (event) VALUES (?)";
    static final LongAdder DECISIONS = new LongAdder();

    /** Moves a cent. */
    interface Transfer {
        void run(int payer, int payee) throws Exception;

        /** Like {@link #run}, with a decision that keeps the database busy for a while. */
        default void runSlowly(int payer, int payee, double millis) throws Exception {
            throw new UnsupportedOperationException("only JdbcService on Waltz is measured under overload");
        }
    }

    /** The arguments of the command "open", and what "close" has to end. A timeout of 0 stands for the default. */
    record Settings(String kind, String port, String database, int partition, int poolSize, long timeoutMillis,
        int accounts, Deque<AutoCloseable> resources) {
        <T extends AutoCloseable> T own(T resource) {
            resources.push(resource);
            return resource;
        }

        HikariDataSource pool() {
            HikariDataSource pool = own(new HikariDataSource());
            pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + port + "/" + database + "?user=postgres");
            pool.setMaximumPoolSize(poolSize);
            pool.setMinimumIdle(0);
            return pool;
        }
    }

    private record Opened(Settings settings, Transfer transfer) {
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
        Map<String, Opened> services = new HashMap<>();
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine();) {
            String[] words = lines.nextLine().split(" ");
            Opened service = words.length > 1 ? services.get(words[1]) : null;
            switch (words[0]) {
                case "open" -> {
                    Settings settings = new Settings(words[2], words[3], words[4], Integer.parseInt(words[5]),
                        Integer.parseInt(words[6]), Long.parseLong(words[7]), Integer.parseInt(words[8]),
                        new ArrayDeque<>());
                    services.put(words[1], new Opened(settings, open.apply(settings)));
                    System.out.println("ready");
                }
                case "close" -> {
                    for (AutoCloseable resource : services.remove(words[1]).settings.resources) {
                        resource.close();
                    }
                    System.out.println("closed");
                }
                case "run" -> System.out.println(runLoad(threads, service, words));
                case "call" ->
                    threads.execute(() -> System.out.println(words[2] + " " + callOnce(service.transfer, words)));
                case "compiled" ->
                    System.out.println(ManagementFactory.getCompilationMXBean().getTotalCompilationTime());
                default -> throw new IllegalArgumentException("unknown command " + words[0]);
            }
        }
        System.exit(0);
    }

    private static String runLoad(ExecutorService threads, Opened service, String[] words) throws Exception {
        long end = System.nanoTime() + (long) (Double.parseDouble(words[4]) * 1e9);
        Callable<List<String>> caller = () -> call(service, Integer.parseInt(words[3]), end);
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

    private static List<String> call(Opened service, int payers, long end) throws Exception {
        List<String> micros = new ArrayList<>();
        for (long began = System.nanoTime(); began < end; began = System.nanoTime()) {
            int payer = ThreadLocalRandom.current().nextInt(payers);
            service.transfer.run(payer, ThreadLocalRandom.current().nextInt(payer + 1, service.settings.accounts + 1));
            micros.add(Long.toString((System.nanoTime() - began) / 1000));
        }
        return micros;
    }
}
