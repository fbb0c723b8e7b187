package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;

/**
 * Connects a framework that manages transactions, such as Spring, to the database transaction that moves a mark.
 * Waltz opens that transaction and decides how it ends. All calls for one transaction are made on one thread.
 */
public interface TransactionFramework {
    /**
     * Makes the framework use this connection on the current thread. Called before the first transaction of a batch
     * is applied. The connection is the guarded one that {@code applyTransaction} gets.
     */
    Participant join(Connection connection) throws SQLException;

    /** Converts the exception with which a trial has refused a decision to the one that its caller gets. */
    default Throwable translate(Throwable rejection) {
        return rejection;
    }

    /** The framework's state for one database transaction. */
    interface Participant extends AutoCloseable {
        /**
         * Runs the framework's commit protocol, which must call {@code commit} once. An exception before that call
         * rolls the batch back. An exception after it is only logged, because the batch is applied.
         */
        void commit(Commit commit) throws SQLException;

        /** Called before each of the application's statements, on the thread that executes it. */
        default void onStatement(String sql) {
        }

        /**
         * Whether the framework may have stored keys that it has generated itself. They would differ after a rollback,
         * so a trial lets no further decision see them.
         */
        default boolean mayHaveGeneratedKeys() {
            return false;
        }

        /** Returns the {@code table.column} of a key that was generated since the last call, or null. */
        default String takeGeneratedKey() {
            return null;
        }

        /** Whether the latest call that applied transactions has registered hooks that run after the commit. */
        default boolean hasNewCommitHooks() {
            return false;
        }

        /** Keeps these hooks from running, because they may have run before. They may still release resources. */
        default void skipNewCommitHooks() {
        }

        /** Replaces {@link #close} for work of {@link TestChecks}, which the application's listeners must not see. */
        default void closeForChecks() {
            close();
        }

        /** Unbinds the framework from the thread. If there was no commit, Waltz rolls back after this call. */
        @Override
        void close();
    }

    /**
     * A result of {@link JobHandler#adapt} that is told how the job's final decision has ended.
     *
     * @param <T> the value of the decision
     */
    interface ObservedDecision<T> extends Decision<T> {
        /** Gets either the result or the error of the submission. The other argument is null. */
        void onOutcome(Decided<T> decided, Throwable error);

        /** Executes the decision for {@link TestChecks}. Nothing is appended, and no outcome is reported. */
        default void decideForChecks(TransactionBuilder builder) throws Exception {
            decide(builder);
        }
    }

    /** The commit of the database transaction. */
    interface Commit {
        /** Commits, and returns the connection to its pool. */
        void run() throws SQLException;
    }
}
