package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.CsvSource;

/** PostgreSQL's JDBC driver splits a text into statements, and its options change how it sends them. */
@ParameterizedClass
@CsvSource({
    "postgresql, false, ''",
    "postgresql, true, ''",
    "postgresql, true, &preferQueryMode=extendedForPrepared",
    "postgresql, true, &preferQueryMode=extendedCacheEverything",
    "postgresql, false, &prepareThreshold=-1",
    "postgresql, true, &prepareThreshold=-1",
    "postgresql, true, &autosave=always",
    "postgresql, false, &autosave=conservative",
})
class PreparedStatementsTest extends OnDatabaseServer {
    /** After this many transactions, the client relies on the statements that open them. */
    private static final int WARM_UP = 40;
    private static final String BALANCE = "SELECT balance FROM account";
    private static final String OWN_STATEMENTS = "FROM pg_prepared_statements WHERE starts_with(name, 'waltz_')";
    /** The guard does not see what a function does. */
    private static final String CREATE_FORGET = "CREATE FUNCTION forget() RETURNS void LANGUAGE plpgsql AS $$ "
        + "DECLARE own text; BEGIN FOR own IN SELECT name " + OWN_STATEMENTS
        + " LOOP EXECUTE 'DEALLOCATE ' || own; END LOOP; END $$";

    @Parameter(1)
    boolean hasTrials;

    @Parameter(2)
    String driverOptions;

    private final AtomicBoolean forgetsInApply = new AtomicBoolean();
    private final AtomicInteger applications = new AtomicInteger();
    private int deposits;

    @Override
    String urlSuffix() {
        return driverOptions;
    }

    @Override
    JdbcOptions options() {
        return hasTrials ? new JdbcOptions().events("*") : untried();
    }

    @Override
    void apply(Transaction transaction, Connection connection) throws SQLException {
        applications.incrementAndGet();
        super.apply(transaction, connection);
        if (forgetsInApply.getAndSet(false)) {
            execute(connection, "SELECT forget()");
        }
    }

    private void deposit(int count) {
        for (int done = 0; done < count; done++) {
            Decided<String> decided = service.submitAndWait(0, builder -> {
                builder.set(new Draft("deposit").writeLock(ACCOUNT));
                return inSnapshot(builder, BALANCE);
            });
            assertEquals(Integer.toString(deposits), decided.value());
            deposits++;
        }
    }

    /** The pool has only one connection, so this is the client's session. */
    private String executeInPool(String sql) throws SQLException {
        try (Connection connection = pool.getConnection()) {
            return execute(connection, sql);
        }
    }

    private long preparedExecutions() throws SQLException {
        return Long.parseLong(executeInPool("SELECT coalesce(sum(generic_plans + custom_plans), 0) " + OWN_STATEMENTS));
    }

    private void checkThatDepositIsPrepared() throws SQLException {
        // Without joined statements, the client prepares nothing.
        boolean joinsStatements = !driverOptions.contains("prepareThreshold=-1");
        long before = preparedExecutions();
        deposit(1);
        assertEquals(joinsStatements, preparedExecutions() > before);
    }

    @Test
    void eachTransactionIsAppliedOnceWhenPreparedStatementsVanish() throws SQLException {
        if (!driverOptions.isEmpty()) {
            assumeLongRun();
        }
        execute(CREATE_FORGET);
        deposit(WARM_UP);
        checkThatDepositIsPrepared();

        executeInPool("DEALLOCATE ALL");
        deposit(1);
        checkThatDepositIsPrepared();

        forgetsInApply.set(true);
        deposit(2);
        assertEquals(Integer.toString(deposits), execute(BALANCE));
        assertEquals(deposits, applications.get());
    }
}
