package conformance;

import java.io.File;
import java.io.PrintStream;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Objects;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import waltz.client.Decided;
import waltz.client.Metric;
import waltz.client.Serializer;
import waltz.client.Transaction;
import waltz.client.WaltzClient;

/** The consumer's side of the protocol, shared by all Java drivers. README.md describes it. */
final class Protocol {
    static final String INSERT = "INSERT INTO applied (partition_id, transaction_id, note) VALUES (?, ?, ?)";
    static final String COUNT = "SELECT COUNT(*) FROM applied WHERE partition_id = ";

    private static final PrintStream HARNESS = System.out;
    private static final Duration POLL_INTERVAL = Duration.ofMillis(5);

    interface Starter {
        Application start(Settings settings, Pool pool);
    }

    private Protocol() {
    }

    /** Serves one application after another. An exception ends the process, which the harness reports. */
    static void serve(Starter starter) {
        // Frameworks log to standard output, which belongs to the protocol.
        System.setOut(System.err);
        try (Scanner lines = new Scanner(System.in)) {
            Application application = null;
            while (lines.hasNextLine()) {
                String[] command = lines.nextLine().split("\t", -1);
                if (command[0].equals("start")) {
                    Pool pool = new Pool(command[2], command[3].equals("prepared"));
                    boolean isIndependent = command[5].equals("independent");
                    application = starter.start(
                        new Settings(command[1], command[4], isIndependent, command[6], command[7], command[8]), pool);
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

    /** The header 1 asks for rows that do not depend on the id. */
    static long idOf(Transaction transaction) {
        return transaction.getHeader() == 1 ? -1 : transaction.transactionId;
    }

    static void runScript(Transaction transaction, Actions actions) throws SQLException {
        emit("applying", idOf(transaction));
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
        while (!gate.isEmpty() && new File(gate).exists()) {
            LockSupport.parkNanos(POLL_INTERVAL.toNanos());
        }
    }

    private static void sleep(Duration duration) {
        try {
            Thread.sleep(duration.toMillis());
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            throw new IllegalStateException("the sleep was interrupted", error);
        }
    }

    private static String outcomeOf(Supplier<Decided<Long>> call) {
        try {
            Decided<Long> decided = call.get();
            return decided.transactionId().isEmpty()
                ? "declined " + decided.value() : Long.toString(decided.transactionId().getAsLong());
        } catch (RuntimeException error) {
            error.printStackTrace();
            return "failed " + Stream.<Throwable>iterate(error, Objects::nonNull, Throwable::getCause)
                .map(Throwable::toString).collect(Collectors.joining(": "));
        }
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
            case "sleep" -> sleep(Duration.ofSeconds(Long.parseLong(argument)));
            case "fail" -> throw new IllegalStateException("scripted failure");
            default -> throw new IllegalArgumentException("unknown verb " + verb);
        }
    }

    private static Object answer(Application application, String[] command) {
        switch (command[0]) {
            case "mount" -> application.client().setPartitions(
                Stream.of(command).skip(1).map(Integer::valueOf).collect(Collectors.toSet()));
            case "unmount" -> application.client().setPartitions(Set.of());
            case "flush" -> application.client().flushTransactions();
            case "stop" -> application.close();
            case "stall" -> {
                return application.client().getStandstills().getOrDefault(Integer.valueOf(command[1]), "");
            }
            case "health" -> {
                return Objects.requireNonNullElse(application.client().getHealth().problem(), "");
            }
            case "pending" -> {
                return pendingCalls(application.client());
            }
            case "decide" -> {
                int partition = Integer.parseInt(command[1]);
                return outcomeOf(() -> application.decide(new Request(partition, command[2], command[3], command[4])));
            }
            case "submit" -> {
                Submit request = Submit.of(command);
                new Thread(() -> emit("outcome", command[1] + " " + outcomeOf(() -> application.submit(request))))
                    .start();
            }
            default -> throw new IllegalArgumentException("unknown command " + command[0]);
        }
        return "";
    }

    private static long pendingCalls(WaltzClient client) {
        return client.getMetrics().stream().filter(metric -> metric.name().equals("waltz_client_pending_calls"))
            .flatMap(metric -> metric.samples().stream()).mapToLong(Metric.Sample::value).sum();
    }

    static void emit(String name, Object value) {
        HARNESS.println(name + "\t" + value.toString().replaceAll("\\s+", " "));
    }
}
