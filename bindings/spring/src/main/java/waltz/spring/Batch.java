package waltz.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.Callable;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import waltz.client.TransactionFramework;

/** Spring's part in a database transaction that applies several transactions of the log and moves the mark. */
final class Batch implements TransactionFramework.Participant {
    private static final ThreadLocal<Batch> CURRENT = new ThreadLocal<>();

    private final PlatformTransactionManager manager;
    private final SharedConnection connection;
    private final boolean generatesKeys;
    private final Set<String> generatedColumns;
    /** One for each transaction of the log, in order. */
    private final List<DeferredHooks> deferred = new ArrayList<>();
    /** The column of a generated key that was inserted without permission, or null. */
    private String forbiddenKey;
    private int outcome = TransactionSynchronization.STATUS_ROLLED_BACK;
    private volatile boolean mayHaveGeneratedKeys;

    Batch(PlatformTransactionManager manager, String dataSourceName, Connection guarded, boolean generatesKeys,
        Set<String> generatedColumns) {
        this.generatesKeys = generatesKeys;
        this.generatedColumns = generatedColumns;
        this.manager = manager;
        this.connection = new SharedConnection(dataSourceName, SharedConnection.Purpose.APPLY, () -> guarded);
        CURRENT.set(this);
    }

    /** The batch that this thread applies, or whose hooks it runs after the commit; otherwise null. */
    static Batch current() {
        return CURRENT.get();
    }

    /** Applies one transaction of the log in a Spring transaction of its own. */
    void apply(Callable<Void> code) throws Exception {
        DeferredHooks hooks = new DeferredHooks();
        deferred.add(hooks);
        new JoinedTransaction(manager, connection, hooks).run(code);
    }

    /** Called when JPA inserts a row whose key is generated. The column is named as {@code table.column}. */
    void onGeneratedKey(String column) {
        if (!generatedColumns.contains(column)) {
            forbiddenKey = column;
        }
    }

    @Override
    public String takeGeneratedKey() {
        String column = forbiddenKey;
        forbiddenKey = null;
        return column;
    }

    @Override
    public boolean hasNewCommitHooks() {
        return !deferred.isEmpty() && deferred.get(deferred.size() - 1).hasEffectsAfterCommit();
    }

    @Override
    public void skipNewCommitHooks() {
        deferred.get(deferred.size() - 1).skipEffects();
    }

    @Override
    public void onStatement(String sql) {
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
            deferred.forEach(hooks -> hooks.completeAndLogFailure(outcome));
        } finally {
            connection.close();
            CURRENT.remove();
        }
    }
}
