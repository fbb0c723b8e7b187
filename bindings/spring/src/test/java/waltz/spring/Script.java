package waltz.spring;

import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.springframework.jdbc.core.JdbcTemplate;
import waltz.client.Serializer;
import waltz.client.Transaction;

/** An applier whose behaviour each test chooses. */
final class Script implements TransactionApplier {
    /** The properties that this applier needs, for tests that are not about trials. */
    static final Map<String, Object> PROPERTIES = Map.of("waltz.database.events", "*,waltz-erased",
        "waltz.database.owned-tables", "note", "waltz.database.generated-columns", "note.id",
        "waltz.database.trials", false);

    final BlockingQueue<Failure> failures = new LinkedBlockingQueue<>();
    volatile Step step;

    private final JdbcTemplate jdbc;

    record Failure(long transactionId, Throwable error) {
    }

    interface Step {
        void apply(String text) throws Exception;
    }

    /** It depends on the template, as most appliers do. That must not be a circular dependency. */
    Script(JdbcTemplate jdbc, WaltzTemplate waltz) {
        this.jdbc = jdbc;
        this.step = this::insert;
    }

    void insert(String text) {
        jdbc.update("INSERT INTO note (text) VALUES (?)", text);
    }

    @Override
    public void apply(Transaction transaction) throws Exception {
        step.apply(transaction.getTransactionData(Serializer.UTF_8));
    }

    @Override
    public void onFailure(int partitionId, long transactionId, Throwable error) {
        failures.add(new Failure(transactionId, error));
    }
}
