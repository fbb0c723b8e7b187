package conformance;

import java.io.File;
import java.io.PrintStream;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BiFunction;
import waltz.client.Draft;
import waltz.client.PartitionLocalLock;
import waltz.client.Serializer;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;

/** The consumer's side of the protocol, shared by all Java drivers. README.md describes it. */
final class Protocol {
    static final String INSERT = "INSERT INTO applied (partition_id, transaction_id, note) VALUES (?, ?, ?)";
    static final String COUNT = "SELECT COUNT(*) FROM applied WHERE partition_id = ";

    private static final PrintStream HARNESS = System.out;
    private static final Duration POLL_INTERVAL = Duration.ofMillis(5);

    private Protocol() {
    }

    /** Serves one application after another. An exception ends the process, which the harness reports. */
    static void serve(BiFunction<String, String, Application> start) {
        // Frameworks log to standard output, which belongs to the protocol.
        System.setOut(System.err);
        try (Scanner lines = new Scanner(System.in)) {
            Application application = null;
            while (lines.hasNextLine()) {
                String[] command = lines.nextLine().split("\t", -1);
                if (command[0].equals("start")) {
                    application = start.apply(command[1], command[2]);
                    emit("ok", "");
                } else {
                    emit("ok", answer(application, command));
                }
            }
        } catch (RuntimeException | Error error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(1);
    }

    static void runScript(Transaction transaction, Actions actions) throws SQLException {
        emit("applying", transaction.transactionId);
        for (String line : transaction.getTransactionData(Serializer.UTF_8).split("\n")) {
            String[] step = line.split("\t", -1);
            if (!step[3].isEmpty() && !new File(step[3]).exists()) {
                continue;
            }
            try {
                perform(step[0], step[1], actions);
            } catch (SQLException | RuntimeException error) {
                emit("raised", error);
                if (!step[2].equals("swallow")) {
                    throw error;
                }
            }
        }
    }

    static void waitAt(String gate) {
        emit("waiting", gate);
        while (new File(gate).exists()) {
            LockSupport.parkNanos(POLL_INTERVAL.toNanos());
        }
    }

    static long appendCount(TransactionBuilder builder, long count) {
        emit("counted", count);
        builder.set(new Draft("insert\t" + count + "\traise\t").writeLock(new PartitionLocalLock("rows", 0)));
        return count;
    }

    private static void perform(String verb, String argument, Actions actions) throws SQLException {
        switch (verb) {
            case "insert" -> actions.insert(argument);
            case "insert_null" -> actions.insert(null);
            case "hook" -> actions.hook(argument);
            case "sql" -> actions.sql(argument);
            case "savepoints" -> actions.savepoints();
            case "commit" -> actions.commit();
            case "raw_commit" -> Pool.rawConnection().commit();
            case "raw_rollback" -> Pool.rawConnection().rollback();
            case "wait" -> waitAt(argument);
            case "fail" -> throw new IllegalStateException("scripted failure");
            default -> throw new IllegalArgumentException("unknown verb " + verb);
        }
    }

    private static Object answer(Application application, String[] command) {
        switch (command[0]) {
            case "mount" -> application.client().setPartitions(Set.of(Integer.valueOf(command[1])));
            case "unmount" -> application.client().setPartitions(Set.of());
            case "flush" -> application.client().flushTransactions();
            case "stop" -> application.close();
            case "stall" -> {
                return application.client().getStandstills().getOrDefault(Integer.valueOf(command[1]), "");
            }
            case "decide" -> {
                return application.decide(Integer.parseInt(command[1]), command[2]);
            }
            default -> throw new IllegalArgumentException("unknown command " + command[0]);
        }
        return "";
    }

    private static void emit(String name, Object value) {
        HARNESS.println(name + "\t" + value.toString().replaceAll("\\s+", " "));
    }
}
