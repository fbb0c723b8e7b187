package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static waltz.client.OnDatabaseServer.execute;

import java.io.IOException;
import java.math.BigDecimal;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import org.h2.jdbcx.JdbcDataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** Two releases of an application, whose changes differ, share a log. */
class TypedEntityTest extends OnCluster {
    private static final Duration TIMEOUT = Duration.ofMinutes(2);
    private static final Path RECORDING = Path.of("../../client/tests/client/wallets.jsonl");

    private final Entities<First.Wallet, First.Change> older = client.entities(First.WALLET, 1);
    private final Entities<Wallet, Change> wallets = client.entities(WALLET, 1);

    /** The first release. */
    interface First {
        TypedEntity<Wallet, Change> WALLET = TypedEntity.of("wallet", new Wallet(0));

        sealed interface Change { }

        record Deposited(long amount) implements Change { }

        record Paid(long cents) implements Change { }

        record Rated(double score) implements Change { }

        record Wallet(long cents) implements EntityState<Wallet, Change> {
            @Override
            public Wallet apply(Change change) {
                if (change instanceof Deposited deposited) {
                    return new Wallet(cents + deposited.amount());
                }
                return change instanceof Paid paid ? new Wallet(cents - paid.cents()) : this;
            }
        }
    }

    sealed interface Change { }

    @StoredChange(version = 2)
    record Deposited(long cents) implements Change { }

    record Paid(long cents, Optional<Long> tip) implements Change { }

    @StoredChange(retired = "score")
    record Rated() implements Change { }

    @StoredChange(name = "Deposited")
    record DepositedV1(long amount) { }

    static final TypedEntity<Wallet, Change> WALLET = TypedEntity.of("wallet", new Wallet(0))
        .upcast(DepositedV1.class, old -> new Deposited(old.amount()));

    record Wallet(long cents) implements EntityState<Wallet, Change> {
        @Override
        public Wallet apply(Change change) {
            if (change instanceof Deposited deposited) {
                return new Wallet(cents + deposited.cents());
            }
            return change instanceof Paid paid ? new Wallet(cents - paid.cents() - paid.tip().orElse(0L)) : this;
        }
    }

    record Noted(Object note, BigDecimal amount) { }

    record Notes(int count) implements EntityState<Notes, Noted> {
        @Override
        public Notes apply(Noted change) {
            return new Notes(count + 1);
        }
    }

    private static <C> void change(Entities<?, C> entities, String key, C change) {
        entities.decide(key, state -> Changes.of(List.of(change), null));
    }

    private long appendAsOtherProgram(String key, String json) {
        Draft draft = new Draft(json).appendLock(new PartitionLocalLock("wallet", key))
            .event("wallet").label("key.0", key);
        return client.append(0, draft).join();
    }

    private static void assertFails(Class<? extends Exception> kind, String expected, Executable call) {
        String message = assertThrows(kind, call).getMessage();
        assertTrue(message.contains(expected), message);
    }

    @Test
    void anOldReleaseStopsAtANewFieldOnceItIsSet() {
        change(wallets, "ada", new Paid(5, Optional.empty()));
        assertEquals(-5, older.read("ada").cents());
        change(wallets, "ada", new Paid(5, Optional.of(1L)));
        assertFails(UnreadableException.class, "`Paid.tip`", () -> older.read("ada"));
        Transaction last = client.fetch(0, client.getHighWaterMark(0));
        assertFails(UnreadableException.class, "`Paid.tip`", () -> older.changes(last));
        assertEquals(List.of(Map.entry("ada", new Paid(5, Optional.of(1L)))), wallets.changes(last));
        assertEquals(0, older.read("bob").cents());
    }

    @Test
    void aNewReleaseReadsRenamedAndRetiredFields() {
        change(older, "ada", new First.Deposited(90));
        change(older, "ada", new First.Rated(0.5));
        change(wallets, "ada", new Deposited(10));
        assertEquals(new Wallet(100), wallets.read("ada"));
        assertFails(UnreadableException.class, "`Deposited.v2`", () -> older.read("ada"));
    }

    @Test
    void transactionsBeforeTheLayoutRecordAreReadAsBefore() {
        appendAsOtherProgram("ada", "{\"Deposited\":{\"amount\":90}}");
        long id = appendAsOtherProgram("ada", "{\"Paid\":{\"cents\":5,\"tip\":1}}");
        change(older, "bob", new First.Deposited(1));
        assertEquals(85, older.read("ada").cents());
        assertEquals(List.of(Map.entry("ada", new First.Paid(5))), older.changes(client.fetch(0, id)));
    }

    @Test
    void anOldReadModelLeavesANewFieldToANewerOne() throws Exception {
        JdbcDataSource database = new JdbcDataSource();
        database.setUrl("jdbc:h2:mem:" + UUID.randomUUID());
        ReadModel first = ReadModel.of(First.WALLET, (key, change, rows) -> execute(rows, "INSERT INTO tips VALUES 0"));
        ReadModel second = ReadModel.of(WALLET,
            (key, change, rows) -> execute(rows, "INSERT INTO tips VALUES " + ((Paid) change).tip().orElseThrow()));
        try (Connection rows = database.getConnection()) {
            execute(rows, "CREATE TABLE tips (cents INT)");
            change(wallets, "ada", new Paid(5, Optional.of(1L)));
            try (WaltzClient old = new WaltzClient(first.callbacks(database), cluster.config())) {
                until(() -> old.getHealth().toString().contains("`Paid.tip`"));
                assertEquals("0", execute(rows, "SELECT COUNT(*) FROM tips"));
                try (WaltzClient newer = new WaltzClient(second.callbacks(database), cluster.config())) {
                    newer.entities(WALLET, 1).awaitApplied("ada", TIMEOUT);
                }
            }
            assertEquals("1", execute(rows, "SELECT LISTAGG(cents) FROM tips"));
        }
    }

    @Test
    void aChangeThatWouldNotComeBackAppendsNothing() {
        Entities<Notes, Noted> notes = client.entities(TypedEntity.of("notes", new Notes(0)), 1);
        Noted seats = new Noted(Map.of(12, "ada"), BigDecimal.ONE);
        assertFails(IllegalArgumentException.class, "`Noted.note`", () -> change(notes, "a", seats));
        assertFails(IllegalArgumentException.class, "`Noted.amount`", () -> change(notes, "a", new Noted("", null)));
        assertFails(IllegalArgumentException.class, "`Noted.note`", () -> notes.repair("a", 0, List.of(seats), ""));
        assertEquals(-1, client.getHighWaterMark(0));
    }

    @Test
    void newCodeIsTestedAgainstRecordedChanges() throws IOException {
        String recording = Files.readString(RECORDING);
        Map<String, Wallet> states = Entities.replayRecorded(WALLET, recording);
        assertEquals(94, states.get("ada").cents());
        assertFails(IllegalArgumentException.class, "line 2",
            () -> Entities.replayRecorded(TypedEntity.of("wallet", new Wallet(0)), recording));
        assertFails(IllegalArgumentException.class, "`Paid.tip`",
            () -> Entities.replayRecorded(First.WALLET, recording));
    }

    @Test
    void aCallerWaitsUntilAStateMeetsItsCondition() throws Exception {
        CountDownLatch hasLooked = new CountDownLatch(1);
        CompletableFuture<Wallet> waiting = CompletableFuture.supplyAsync(() -> wallets.awaitState("ada", wallet -> {
            hasLooked.countDown();
            return wallet.cents() >= 100;
        }, TIMEOUT), work -> new Thread(work).start());
        hasLooked.await();
        try (WaltzClient other = new WaltzClient(cluster.config())) {
            Entities<Wallet, Change> elsewhere = other.entities(WALLET, 1);
            change(elsewhere, "ada", new Deposited(60));
            change(elsewhere, "ada", new Deposited(60));
        }
        assertEquals(new Wallet(120), waiting.join());
        Wallet funded = wallets.awaitState("ada", wallet -> wallet.cents() >= 100, Duration.ofSeconds(30));
        assertEquals(new Wallet(120), funded);
    }

    @Test
    void aWaitEndsAtItsTimeoutOrWithTheExceptionOfItsCondition() {
        assertThrows(ClientTimeoutException.class, () -> wallets.awaitState("ada", it -> false, Duration.ofMillis(50)));
        assertThrows(ArithmeticException.class, () -> wallets.awaitState("ada", it -> 1 / it.cents() > 0, TIMEOUT));
        assertEquals(-1, client.getHighWaterMark(0));
    }
}
