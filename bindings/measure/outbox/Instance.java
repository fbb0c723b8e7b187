import com.zaxxer.hikari.HikariDataSource;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.LongAdder;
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
    }

    private Instance() {
    }

    static HikariDataSource pool(String port, String database) {
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + port + "/" + database + "?user=postgres");
        return pool;
    }

    static Draft draft(int payer, int payee) {
        return new Draft(payer + " " + payee).writeLock(new PartitionLocalLock("account", payer))
            .appendLock(new PartitionLocalLock("account", payee));
    }

    static void serve(Transfer outbox, Transfer waltz) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        System.out.println("ready");
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine();) {
            String[] words = lines.nextLine().split(" ");
            long end = System.nanoTime() + (long) (Double.parseDouble(words[3]) * 1e9);
            Transfer transfer = words[0].equals("outbox") ? outbox : waltz;
            Callable<List<String>> caller = () -> call(transfer, Integer.parseInt(words[2]), end);
            List<String> micros = new ArrayList<>();
            int callers = Integer.parseInt(words[1]);
            for (Future<List<String>> call : threads.invokeAll(Collections.nCopies(callers, caller))) {
                micros.addAll(call.get());
            }
            System.out.println(DECISIONS.sumThenReset() + " " + String.join(" ", micros));
        }
        System.exit(0);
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
