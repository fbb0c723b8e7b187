package waltz.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.Callable;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import waltz.client.Transaction;
import waltz.client.TransactionFramework;

/** Spring's part in a database transaction that applies several transactions of the log and moves the mark. */
final class Batch implements TransactionFramework.Participant {
    private static final ThreadLocal<Batch> CURRENT = new ThreadLocal<>();

    private final PlatformTransactionManager manager;
    private final SharedConnection connection;
    private final AppliedTables appliedTables;
    private final boolean generatesKeys;
    private final CommitHooks commitHooks;
    /** One for each transaction of the log, in order. */
    private final List<DeferredHooks> deferred = new ArrayList<>();
    /** Null until the batch has applied a transaction. */
    private Transaction first;
    private int outcome = TransactionSynchronization.STATUS_ROLLED_BACK;
    private volatile boolean mayHaveGeneratedKeys;

    Batch(PlatformTransactionManager manager, String dataSourceName, Connection guarded, AppliedTables appliedTables,
        boolean generatesKeys, CommitHooks commitHooks) {
        this.commitHooks = commitHooks;
        this.generatesKeys = generatesKeys;
        this.appliedTables = appliedTables;
        this.manager = manager;
        this.connection = new SharedConnection(dataSourceName, SharedConnection.Purpose.APPLY, () -> guarded);
        CURRENT.set(this);
    }

    /** The batch that this thread applies, or whose hooks it runs after the commit; otherwise null. */
    static Batch current() {
        return CURRENT.get();
    }

    /** Applies one transaction of the log in a Spring transaction of its own. */
    void apply(Transaction transaction, Callable<Void> code) throws Exception {
        if (first == null) {
            first = transaction;
        }
        DeferredHooks hooks = new DeferredHooks();
        deferred.add(hooks);
        new JoinedTransaction(manager, connection, hooks).run(code);
    }

    @Override
    public void onStatement(String sql) {
        appliedTables.learnFrom(sql);
        if (generatesKeys && sql.toLowerCase(Locale.ROOT).contains("insert")) {
            mayHaveGeneratedKeys = true;
        }
    }

    @Override
    public boolean mayHaveGeneratedKeys() {
        return mayHaveGeneratedKeys;
    }

    @Override
    public void commit(TransactionFramework.Commit commit) throws SQLException {
        try {
            commit.run();
            outcome = TransactionSynchronization.STATUS_COMMITTED;
        } catch (SQLException error) {
            // Only a violated constraint and a serialization failure prove that the database has not committed.
            if (!String.valueOf(error.getSQLState()).matches("(23|40)...")) {
                outcome = TransactionSynchronization.STATUS_UNKNOWN;
            }
            throw error;
        }
    }

    @Override
    public void closeForChecks() {
        deferred.forEach(DeferredHooks::dropEventListeners);
        close();
    }

    @Override
    public void close() {
        // Without a commit the batch still holds its locks, so the hooks must not get a connection that waits for them.
        if (outcome == TransactionSynchronization.STATUS_COMMITTED) {
            connection.close();
        }
        try {
            if (outcome == TransactionSynchronization.STATUS_COMMITTED && first != null) {
                commitHooks.afterCommit(first, deferred);
            } else {
                deferred.forEach(hooks -> hooks.completeAndLogFailure(outcome));
            }
        } finally {
            connection.close();
            CURRENT.remove();
        }
    }
}
