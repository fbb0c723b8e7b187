package waltz.client;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Path;
import java.sql.CallableStatement;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLClientInfoException;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import java.time.Duration;
import java.util.AbstractMap.SimpleEntry;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.Parameter;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.ValueSource;
import waltz.client.AbstractClientCallbacksForJDBC.ForbiddenJdbcCallException;

/**
 * Callbacks on SQLite, on H2 as a database without a dialect, and on the servers that the variables
 * WALTZ_TEST_POSTGRES and WALTZ_TEST_MARIADB name.
 */
@ParameterizedClass
@ValueSource(strings = {"SQLITE", "H2", "POSTGRES", "MARIADB"})
class DatabaseTest extends OnCluster {
    /** The other rows of the table have facts about the database. */
    private static final String PARTITIONS = "marks WHERE partition_id < 4";

    @Parameter
    String kind;
    @TempDir
    Path folder;

    private final HikariDataSource pool = new HikariDataSource();
    private final List<String> errors = new CopyOnWriteArrayList<>();

    private interface Use {
        void with(Connection connection) throws SQLException;
    }

    private class Noting extends AbstractClientCallbacksForJDBC {
        private final Use afterThird;

        Noting(Use afterThird) {
            super(pool, untried().table("marks"));
            this.afterThird = afterThird;
        }

        Noting() {
            this(Connection::close);
        }

        @Override
        protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
            String values = transaction.getPartitionId() + ", " + transaction.getTransactionData(Serializer.UTF_8);
            column(connection, "INSERT INTO applied VALUES (" + values + ")");
            if (transaction.transactionId == 2) {
                afterThird.with(connection);
            }
        }

        @Override
        public void uncaughtException(int partitionId, long transactionId, Throwable exception) {
            errors.add(transactionId + " " + exception);
        }

        void count(WaltzClient service, int partition) {
            service.submit(partition, builder -> {
                try (Connection rows = snapshot(builder)) {
                    String seen = column(rows, "SELECT COUNT(*) FROM applied WHERE part = " + partition).get(0);
                    builder.set(new Draft(seen).writeLock(ACCOUNT));
                    return null;
                }
            }).join();
        }
    }

    @BeforeEach
    void makeDatabase() throws SQLException {
        pool.setJdbcUrl(switch (kind) {
            case "H2" -> "jdbc:h2:mem:" + folder.resolve("test.db") + ";DB_CLOSE_DELAY=-1";
            case "POSTGRES" -> OnDatabaseServer.createDatabase("postgresql");
            case "MARIADB" -> OnDatabaseServer.createDatabase("mariadb");
            default -> "jdbc:sqlite:" + folder.resolve("test.db");
        });
        execute("CREATE TABLE applied (part INTEGER, seen INTEGER)");
    }

    @AfterEach
    void closePool() {
        pool.close();
    }

    private boolean isServer() {
        return kind.equals("POSTGRES") || kind.equals("MARIADB");
    }

    private List<String> execute(String sql) throws SQLException {
        try (Connection connection = pool.getConnection()) {
            return column(connection, sql);
        }
    }

    private static List<String> column(Connection connection, String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            List<String> values = new ArrayList<>();
            for (ResultSet row = statement.execute(sql) ? statement.getResultSet() : null; row != null && row.next();) {
                values.add(row.getString(1));
            }
            return values;
        }
    }

    private String applied(int partition) throws SQLException {
        return String.join("", execute("SELECT seen FROM applied WHERE part = " + partition + " ORDER BY seen"));
    }

    /** A batch for calling the callbacks without a client. */
    private static List<Transaction> firstThree(Noting noting) {
        noting.getPosition(0);
        return IntStream.range(0, 3).mapToObj(id -> Transaction.of(0, id, new Draft(String.valueOf(id)))).toList();
    }

    private void catchUp(WaltzClientCallbacks callbacks) {
        try (WaltzClient service = new WaltzClient(callbacks, cluster.config())) {
            service.flushTransactions();
        }
    }

    @Test
    void anErasedPersonCannotBeDecrypted() throws Exception {
        String person = java.util.UUID.randomUUID().toString();
        String email = "someone@example.com";
        Vault vault = client.vault(new SqlKeyStore(pool));
        String encrypted = vault.encrypt(person, Serializer.UTF_8.serialize(email));
        client.append(0, new Draft(encrypted).appendLock(new PartitionLocalLock("email", vault.blind(email)))).join();
        assertEquals(email, Serializer.UTF_8.deserialize(vault.decrypt(encrypted).orElseThrow()));
        vault.erase(person);
        assertTrue(vault.decrypt(encrypted).isEmpty());
        assertThrows(RefusedException.class, () -> vault.encrypt(person, new byte[0]));
        assertEquals(Vault.ERASED, client.fetch(0, vault.replay()).getEvent());
    }

    @Test
    void bulkCallsOfAVaultKeepTheOrderOfTheirValues() throws Exception {
        List<String> persons = IntStream.range(0, 1100).mapToObj(number -> UUID.randomUUID().toString()).toList();
        Vault vault = client.vault(new SqlKeyStore(pool));
        List<Map.Entry<String, byte[]>> emails =
            persons.stream().map(person -> Map.entry(person, Serializer.UTF_8.serialize(person))).toList();
        List<String> encrypted = vault.encryptMany(emails).stream().map(Optional::orElseThrow).toList();
        vault.erase(persons.get(0));
        assertEquals(List.of(Optional.empty()), vault.encryptMany(List.of(new SimpleEntry<>("nobody", null))));
        assertEquals(List.of(Optional.empty()), vault.decryptMany(Collections.singletonList(null)));
        List<Optional<byte[]>> decrypted = vault.decryptMany(encrypted);
        assertTrue(decrypted.get(0).isEmpty());
        assertEquals(persons.subList(1, persons.size()),
            decrypted.stream().flatMap(Optional::stream).map(Serializer.UTF_8::deserialize).toList());
        assertEquals(List.of(false, true),
            vault.encryptMany(emails.subList(0, 2)).stream().map(Optional::isPresent).toList());
        assertEquals(List.of(vault.blind("a"), vault.blind("b")), vault.blindMany(List.of("a", "b")));
    }

    @Test
    void instancesThatShareADatabaseApplyEachTransactionOnce() throws SQLException {
        Runnable serve = () -> {
            Noting noting = new Noting();
            try (WaltzClient service = new WaltzClient(noting, cluster.config())) {
                IntStream.range(0, 40).forEach(number -> noting.count(service, number % 4));
            }
        };
        IntStream.range(0, 3).mapToObj(one -> CompletableFuture.runAsync(serve, work -> new Thread(work).start()))
            .toList().forEach(CompletableFuture::join);
        String counts = String.join("", IntStream.range(0, 30).mapToObj(String::valueOf).toList());
        for (int partition = 0; partition < 4; partition++) {
            assertEquals(counts, applied(partition));
        }
        assertEquals(List.of("46", "46", "46", "46"), execute("SELECT next_id + LENGTH(log_id) FROM " + PARTITIONS));
        assertEquals(List.of(), errors);
    }

    @Test
    void applyTogetherGetsTheWholeBatchAndIsUndoneIfItDeclines() throws SQLException {
        for (boolean accepts : List.of(false, true)) {
            Noting noting = new Noting() {
                @Override
                protected boolean applyTogether(List<Transaction> transactions, Connection rows) throws SQLException {
                    column(rows, "INSERT INTO applied VALUES (0, " + transactions.size() + ")");
                    return accepts;
                }
            };
            assertEquals(3, noting.applySome(firstThree(noting)));
            assertEquals(accepts ? "3" : "012", applied(0));
            execute("DELETE FROM applied");
            execute("DELETE FROM marks");
        }
    }

    @Test
    void aGroupIsAppliedInOneDatabaseTransaction() throws Exception {
        append(0, "0");
        // It is longer than a batch, and its second member fails at first.
        Draft group = new Draft("1");
        IntStream.range(1, 300).forEach(member -> group.followedBy(new Draft("1")));
        client.append(0, group).join();
        WaltzClient service = new WaltzClient(new Noting(Connection::commit), cluster.config());
        until(() -> !errors.isEmpty());
        service.close();
        assertEquals("0", applied(0));
        catchUp(new Noting());
        assertEquals("0" + "1".repeat(300), applied(0));
    }

    @Test
    void whatWouldEndTheTransactionIsRefusedAndAllBeforeItIsApplied() throws Exception {
        List.of("0", "1", "2", "3").forEach(text -> append(0, text));
        List<Use> wrong = List.of(Connection::commit, Connection::rollback, it -> it.setAutoCommit(true),
            it -> it.unwrap(Connection.class).commit(), it -> it.createStatement().getConnection().commit(),
            it -> it.getMetaData().getConnection().commit(),
            it -> it.prepareStatement("/* now */ COMMIT"), it -> it.createStatement().addBatch("COMMIT"),
            it -> it.createStatement().executeQuery("SELECT 1").getStatement().execute("SELECT 1; COMMIT"),
            it -> it.createStatement().execute("SELECT * FROM missing"));
        for (Use use : wrong) {
            errors.clear();
            try (WaltzClient service = new WaltzClient(new Noting(use), cluster.config())) {
                until(() -> !errors.isEmpty() || service.getApplied(0).orElse(0) > 1);
            }
            assertEquals("01", applied(0));
            assertTrue(errors.get(0).startsWith("2 "), errors.get(0));
        }
        catchUp(new Noting());
        assertEquals("0123", applied(0));
    }

    /** Applies three transactions, and lets the third use the connection. */
    private void applyThree(Use use) {
        Noting noting = new Noting(use);
        assertEquals(3, noting.applySome(firstThree(noting)));
    }

    @Test
    void theGuardIsAWrapperForJdbcInterfacesOnly() throws SQLException {
        Class<?> driverClass;
        try (Connection connection = pool.getConnection()) {
            driverClass = connection.unwrap(Connection.class).getClass();
        }
        applyThree(it -> {
            PreparedStatement statement = it.prepareStatement("SELECT 1");
            assertTrue(it.isWrapperFor(Connection.class) && statement.isWrapperFor(Statement.class));
            assertSame(it, it.unwrap(Connection.class));
            assertSame(statement, statement.unwrap(Statement.class));
            assertFalse(it.isWrapperFor(driverClass));
            assertEquals("25000", assertThrows(SQLException.class, () -> it.unwrap(driverClass)).getSQLState());
        });
    }

    @Test
    void objectsOfAGuardedConnectionLeadBackToIt() {
        applyThree(it -> {
            Statement statement = it.createStatement();
            statement.execute("SELECT 1");
            ResultSet rows = statement.getResultSet();
            assertSame(statement, rows.getStatement());
            assertSame(it, statement.getConnection());
            assertSame(it, it.getMetaData().getConnection());
            Statement ofMetadata = it.getMetaData().getTableTypes().getStatement();
            assertTrue(ofMetadata == null || ofMetadata.getConnection() == it);
            assertEquals(2, new HashSet<>(List.of(it, statement, rows.getStatement(), it)).size());
            assertNotEquals(statement, it.createStatement());
            if (kind.equals("POSTGRES")) {
                assertEquals(rows, statement.getResultSet());
                statement.execute("DECLARE numbers CURSOR FOR SELECT 1");
                ResultSet cursors = statement.executeQuery("SELECT 'numbers'::refcursor");
                cursors.next();
                assertSame(it, ((ResultSet) cursors.getObject(1)).getStatement().getConnection());
            }
        });
    }

    @Test
    void callsThatChangeNothingAreAccepted() throws SQLException {
        applyThree(it -> {
            it.setAutoCommit(false);
            it.close();
            column(it, "INSERT INTO applied VALUES (0, 9)");
        });
        assertEquals("0129", applied(0));
    }

    @Test
    void aConnectionThatIsKeptBeyondItsBatchBehavesAsAClosedOne() throws SQLException {
        AtomicReference<DatabaseMetaData> metadata = new AtomicReference<>();
        applyThree(it -> metadata.set(it.getMetaData()));
        Connection kept = metadata.get().getConnection();
        assertTrue(kept.isClosed());
        assertFalse(kept.isValid(1));
        assertEquals("25000", assertThrows(SQLException.class, kept::createStatement).getSQLState());
        assertThrows(SQLClientInfoException.class, () -> kept.setClientInfo("ApplicationName", "late"));
        assertDoesNotThrow(() -> {
            kept.abort(Runnable::run);
            kept.close();
            return kept + " " + kept.hashCode() + " " + metadata.get().getDriverMajorVersion();
        });
    }

    /** Callbacks whose third transaction calls a procedure of MariaDB with this body. */
    private Noting calling(String body) throws SQLException {
        assumeTrue(kind.equals("MARIADB"), "only MySQL lets a procedure end its caller's transaction");
        execute("CREATE PROCEDURE note() BEGIN " + body + " END");
        return new Noting(it -> {
            try (CallableStatement call = it.prepareCall("{call note()}")) {
                call.execute();
            }
        });
    }

    private void assertStopsThePartition(Noting noting, String left) throws SQLException {
        List<Transaction> batch = firstThree(noting);
        for (int attempt = 0; attempt < 2; attempt++) {
            String error = assertThrows(WaltzClientRuntimeException.class, () -> noting.applySome(batch)).getMessage();
            assertTrue(error.contains("The partition is stopped"), error);
        }
        assertEquals(List.of(left, List.of("-2")), List.of(applied(0), execute("SELECT next_id FROM " + PARTITIONS)));
    }

    @Test
    void aProcedureIsPartOfTheTransaction() throws SQLException {
        Noting noting = calling("INSERT INTO applied VALUES (0, 9);");
        assertEquals(List.of(3, "0129"), List.of(noting.applySome(firstThree(noting)), applied(0)));
    }

    @Test
    void aProcedureThatCommitsStopsThePartition() throws SQLException {
        assertStopsThePartition(calling("INSERT INTO applied VALUES (0, 9); COMMIT;"), "0129");
    }

    @Test
    void aProcedureThatRollsBackAndCommitsBeforeItFailsStopsThePartition() throws SQLException {
        String body = "ROLLBACK; INSERT INTO applied VALUES (0, 9); COMMIT; SIGNAL SQLSTATE '45000';";
        assertStopsThePartition(calling(body), "9");
    }

    @Test
    void savepointsWorkWithinOneTransactionOfABatch() throws Exception {
        List.of("0", "1", "2").forEach(text -> append(0, text));
        AtomicReference<Savepoint> earlier = new AtomicReference<>();
        catchUp(new Noting(it -> {
            assertThrows(ForbiddenJdbcCallException.class, () -> it.rollback(earlier.get()));
            Savepoint savepoint = it.setSavepoint();
            column(it, "INSERT INTO applied VALUES (0, 8)");
            assertThrows(SQLException.class, () -> column(it, "SELECT * FROM missing"));
            it.rollback(savepoint);
            for (String sql : List.of("SAVEPOINT own", "DELETE FROM applied", "ROLLBACK TO SAVEPOINT own")) {
                it.prepareStatement(sql).execute();
            }
            column(it, "INSERT INTO applied VALUES (0, 9)");
        }) {
            @Override
            protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
                super.applyTransaction(transaction, connection);
                earlier.set(connection.setSavepoint());
            }
        });
        assertEquals(List.of("0129", List.of()), List.of(applied(0), errors));
    }

    /** The first attempt catches a server's error. It must be retried on another connection. */
    private void assertRetriedOnAnotherConnection(String postgresState, int mariadbNumber) throws SQLException {
        assumeTrue(isServer(), "embedded databases have no sessions to lose");
        boolean isPostgres = kind.equals("POSTGRES");
        execute("CREATE FUNCTION fail() RETURNS INT " + (isPostgres
            ? "LANGUAGE plpgsql AS $$ BEGIN RAISE SQLSTATE '" + postgresState + "'; END $$"
            : "BEGIN SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = " + mariadbNumber + "; RETURN 0; END"));
        List<String> sessions = new ArrayList<>();
        Noting noting = new Noting(it -> {
            sessions.addAll(column(it, isPostgres ? "SELECT pg_backend_pid()" : "SELECT CONNECTION_ID()"));
            if (sessions.size() == 1) {
                assertThrows(SQLException.class, () -> column(it, "SELECT fail()"));
            }
        });
        assertEquals(List.of(3, "012"), List.of(noting.applySome(firstThree(noting)), applied(0)));
        assertEquals(2, sessions.size());
        assertNotEquals(sessions.get(0), sessions.get(1));
    }

    @Test
    void aConnectionToAServerThatHasBecomeReadOnlyIsEvicted() throws SQLException {
        assertRetriedOnAnotherConnection("25006", 1290);
    }

    @Test
    void aConnectionThatThePoolEvictsDuringApplyDoesNotStopThePartition() throws SQLException {
        // HikariCP evicts a connection after these errors, which say nothing about the connection.
        assertRetriedOnAnotherConnection("0A000", 1105);
    }

    @Test
    void nothingCommitsAfterSqliteHasRolledBackByItself() throws SQLException {
        assumeTrue(kind.equals("SQLITE"), "only SQLite's driver falls back to autocommit");
        execute("CREATE TABLE strict (value INTEGER NOT NULL)");
        Noting noting = new Noting(it -> {
            assertThrows(SQLException.class, () -> column(it, "INSERT OR ROLLBACK INTO strict VALUES (NULL)"));
            column(it, "INSERT INTO applied VALUES (0, 9)");
        });
        List<Transaction> batch = firstThree(noting);
        assertThrows(WaltzClientRuntimeException.class,
            () -> noting.applySome(batch.subList(noting.applySome(batch), 3)));
        assertFalse(applied(0).contains("9"), applied(0));
        // The pool's connections still have working transactions.
        assertEquals(-1, noting.getClientHighWaterMark(1));
        assertEquals(1, noting.applySome(List.of(Transaction.of(1, 0, new Draft("0")))));
    }

    @Test
    void aDeadlockInsideAnotherExceptionIsRetried() throws SQLException {
        AtomicInteger attempts = new AtomicInteger();
        Noting noting = new Noting(it -> {
            if (attempts.getAndIncrement() == 0) {
                throw new IllegalStateException(new SQLException("deadlock", "40001", kind.equals("SQLITE") ? 5 : 0));
            }
        });
        assertEquals(List.of(3, "012"), List.of(noting.applySome(firstThree(noting)), applied(0)));
    }

    @Test
    void onlyFailedAttemptsToReadAMarkAreReported() throws SQLException {
        List<Integer> reported = new ArrayList<>();
        try (HikariDataSource single = new HikariDataSource()) {
            single.setJdbcUrl(pool.getJdbcUrl());
            single.setMaximumPoolSize(1);
            single.setConnectionTimeout(250);
            Connection held = single.getConnection();
            JdbcOptions options = untried().retryTimeout(Duration.ofMinutes(4));
            WaltzClientCallbacks callbacks = new AbstractClientCallbacksForJDBC(single, options) {
                @Override
                protected void applyTransaction(Transaction transaction, Connection connection) {
                    throw new AssertionError("nothing is applied");
                }

                @Override
                protected void onErrorGettingClientHighWaterMark(int attempts, SQLException exception) {
                    reported.add(attempts);
                    if (attempts == 2) {
                        assertDoesNotThrow(held::close);
                    }
                }
            };
            assertEquals(List.of(-1L, List.of(1, 2)), List.of(callbacks.getClientHighWaterMark(0), reported));
        }
    }

    @Test
    void aSnapshotEndsWhenItIsClosed() throws SQLException {
        Noting noting = new Noting();
        try (WaltzClient service = new WaltzClient(noting, cluster.config())) {
            Statement kept = service.submit(0, builder -> {
                try (Connection rows = noting.snapshot(builder)) {
                    assertThrows(ForbiddenJdbcCallException.class, () -> column(rows, "COMMIT"));
                    return rows.createStatement();
                }
            }).join().value();
            assertThrows(SQLException.class, () -> kept.execute("DELETE FROM applied"));
        }
        assertEquals(0, pool.getHikariPoolMXBean().getActiveConnections());
    }

    @Test
    void anErrorThatIsPassedOverSkipsNoTransaction() throws Exception {
        List.of("0", "1", "2").forEach(text -> append(0, text));
        Use careless = it -> assertThrows(SQLException.class, () -> column(it, "SELECT * FROM missing"));
        try (WaltzClient service = new WaltzClient(new Noting(careless), cluster.config())) {
            until(() -> !errors.isEmpty() || service.getApplied(0).orElse(0) == 2);
        }
        // PostgreSQL ends the transaction, and the others go on with it.
        assertEquals(errors.isEmpty() ? "012" : "01", applied(0));
    }

    @Test
    void aDatabaseThatWentBackIsBroughtUpToDateBeforeADecision() throws SQLException {
        Noting noting = new Noting();
        try (WaltzClient service = new WaltzClient(noting, cluster.config())) {
            IntStream.range(0, 3).forEach(number -> noting.count(service, 0));
            execute("DELETE FROM applied WHERE seen > 0");
            execute("UPDATE marks SET next_id = 1 WHERE partition_id = 0");
            noting.count(service, 0);
        }
        assertEquals("0123", applied(0));
    }

    @Test
    void tablesOfWePayAndOfTheFirstReleaseGoOn() throws SQLException {
        List.of("0", "1").forEach(text -> append(0, text));
        for (String column : List.of("HIGH_WATER_MARK", "next_id")) {
            int first = column.equals("next_id") ? 1 : 0;
            execute("CREATE TABLE marks (PARTITION_ID INTEGER PRIMARY KEY, " + column + " BIGINT NOT NULL)");
            execute("INSERT INTO marks VALUES (0, " + first + ")");
            catchUp(new Noting());
            assertEquals("1", applied(0));
            assertEquals(IntStream.of(1, -1, -1, -1).mapToObj(mark -> String.valueOf(mark + first)).toList(),
                execute("SELECT " + column + " FROM " + PARTITIONS + " ORDER BY partition_id"));
            execute("DROP TABLE marks");
            execute("DELETE FROM applied");
            pool.getHikariPoolMXBean().softEvictConnections();
        }
    }

    @Test
    void aLogThatWasRecoveredIsFollowedOnlyUpToItsFork() throws SQLException {
        String former = "00000000000000aa";
        String forked = "f0000000000000bb";
        Noting noting = new Noting();
        noting.getPosition(0);
        noting.follow(0, former, null);
        execute("UPDATE marks SET next_id = 5 WHERE partition_id = 0");
        assertThrows(OtherLogException.class, () -> noting.follow(0, forked, null));
        assertThrows(OtherLogException.class, () -> noting.follow(0, forked, new Position(3, former)));
        noting.follow(0, forked, new Position(4, former));
        assertEquals(new Position(4, forked), noting.getPosition(0));
    }

    @Test
    void aSubclassMayReadItsMarksByItself() throws SQLException {
        List.of("0", "1").forEach(text -> append(0, text));
        catchUp(new Noting() {
            @Override
            public long getClientHighWaterMark(int partitionId) {
                return -1;
            }
        });
        assertEquals("01", applied(0));
    }

    @Test
    void aSubclassThatWrapsEachTransactionGetsAllOfThem() throws SQLException {
        List.of("0", "1", "2").forEach(text -> append(0, text));
        List<Long> wrapped = new CopyOnWriteArrayList<>();
        catchUp(new Noting() {
            @Override
            public void applyTransaction(Transaction transaction) {
                super.applyTransaction(transaction);
                wrapped.add(transaction.transactionId);
            }
        });
        assertEquals(List.of(List.of(0L, 1L, 2L), "012"), List.of(wrapped, applied(0)));
    }
}
