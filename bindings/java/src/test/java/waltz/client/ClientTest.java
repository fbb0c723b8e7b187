package waltz.client;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** Appends, decisions and feeds. */
class ClientTest extends OnCluster {
    @Test
    void partitionsAndLocksAreThoseOfTheOtherLanguages() throws IOException {
        List<String> lines = Files.readAllLines(Path.of("../vectors.tsv"));
        assertTrue(lines.size() > 1);
        for (String line : lines.subList(1, lines.size())) {
            String[] parts = line.split("\t");
            String computed = switch (parts[0]) {
                case "partition" -> "" + WaltzClient.partitionOf(parts[1], Integer.parseInt(parts[2]));
                case "number" ->
                    "%016x".formatted(new PartitionLocalLock(parts[1], Long.parseUnsignedLong(parts[2])).hash());
                default -> "%016x".formatted(new PartitionLocalLock(parts[1], parts[2]).hash());
            };
            assertEquals(parts[3], computed, line);
        }
    }

    @Test
    void aTransactionComesBackWithAllItsParts() {
        PartitionLocalLock user = new PartitionLocalLock("user", "ada");
        append(1, "first");
        Draft draft = new Draft("zwölf").event("paid").header(-1).label("a", "b").writeLock(ACCOUNT).readLock(user);
        assertEquals(1, client.append(1, draft.at(0)).join());
        Transaction read = client.fetch(1, 1);
        assertEquals(List.of(1, 1L, "zwölf", "paid", -1, Map.of("a", "b"), 0L, client.clientId()),
            List.of(read.getPartitionId(), read.transactionId, read.getTransactionData(Serializer.UTF_8),
                read.getEvent(), read.getHeader(), read.getLabels(), read.getComputedAt(), read.reqId.clientId()));
        assertEquals(Set.of(new Transaction.Lock("write", ACCOUNT.hash()), new Transaction.Lock("read", user.hash())),
            Set.copyOf(read.getLocks()));
        assertTrue(Duration.between(read.getTime(), Instant.now()).abs().toMinutes() < 10);
        assertEquals(List.of(-1L, 1L), List.of(client.getHighWaterMark(0), client.getHighWaterMark(1)));
    }

    @Test
    void aBatchHasItsRecords() {
        byte[] data = BatchRecord.BATCH.serialize(List.of(new BatchRecord(-2, new byte[] {1, 2})));
        client.append(0, new Draft(data)).join();
        BatchRecord read = client.fetch(0, 0).getTransactionData(BatchRecord.BATCH).get(0);
        assertEquals(-2, read.header());
        assertArrayEquals(new byte[] {1, 2}, read.data());
    }

    @Test
    void appendsKeepTheirOrder() {
        List<String> texts = IntStream.range(0, 5000).mapToObj(String::valueOf).toList();
        List<CompletableFuture<Long>> ids = texts.stream().map(text -> client.append(0, new Draft(text))).toList();
        assertEquals(texts, ids.stream().map(id -> id.join().toString()).toList());
        assertEquals(texts, read(FeedOptions.partition(0)));
    }

    @Test
    void eachFailureHasItsClass() {
        failure(RefusedException.class, client.append(0, new Draft("no mark").writeLock(ACCOUNT)));
        client.append(0, new Draft("open").appendLock(ACCOUNT)).join();
        Draft late = new Draft("late").writeLock(ACCOUNT).at(-1);
        ConflictException conflict = failure(ConflictException.class, client.append(0, late));
        assertEquals(List.of(0L, ACCOUNT.hash(), true), List.of(conflict.transactionId, conflict.lock, conflict.exact));
        failure(OtherLogException.class, client.append(0, late.at(99)));
        failure(NotFoundException.class, client.append(9, new Draft("x")));
        failure(IllegalArgumentException.class, client.append(-1, new Draft("x")));
        failure(RefusedException.class, client.append(0, new Draft(new byte[2 << 20])));
        assertThrows(NotFoundException.class, () -> client.fetch(0, 1));
        cluster.loseAppends(2);
        failure(UnavailableException.class, client.append(0, new Draft("lost")));
        assertEquals(1, client.append(0, new CallLimits(null, 1), new Draft("sent again")).join());
    }

    @Test
    void whatIsInDoubtIsToldLater() {
        client.flushTransactions();
        cluster.suspendFeeds();
        CallLimits limits = CallLimits.of(Duration.ofMillis(500));
        InDoubtException doubt = failure(InDoubtException.class, client.append(0, limits, new Draft("x")));
        cluster.resumeFeeds();
        assertEquals(OptionalLong.of(0), client.outcomeOf(doubt.attempt));
    }

    @Test
    void aConditionRefusesOnlyWhatMatches() {
        Match sales = Match.of(ACCOUNT, "sold");
        long mark = client.history(0, -1, sales).mark();
        client.append(0, new Draft("30").event("priced").appendLock(ACCOUNT)).join();
        Draft sale = new Draft("Ada").event("sold").appendLock(ACCOUNT).unless(sales).at(mark);
        client.append(0, sale).join();
        failure(ConflictException.class, client.append(0, sale));
        assertEquals(1, client.history(0, -1, sales).transactions().get(0).transactionId);
        assertEquals(List.of("Ada"), read(FeedOptions.partition(0).matching(sales)));
    }

    @Test
    void aDecisionIsExecutedUntilItIsCommitted() {
        append(0, "open");
        cluster.loseAppends(1);
        cluster.failLocks(2);
        AtomicInteger executions = new AtomicInteger();
        Decision<Integer> pay = builder -> {
            builder.set(new Draft("paid").writeLock(ACCOUNT));
            return executions.incrementAndGet();
        };
        assertEquals(new Decided<>(4, OptionalLong.of(1)), client.submit(0, pay).join());
        assertEquals(new Decided<>(1L, OptionalLong.empty()), client.submit(0, it -> it.getHighWaterMark()).join());
        cluster.failLocks(2);
        failure(ConflictException.class, client.submit(0, new CallLimits(null, 1), pay));
        failure(IOException.class, client.submit(0, builder -> Files.readString(Path.of("missing"))));
    }

    @Test
    void aFeedBeginsWhereItIsTold() {
        List.of("a", "b", "c").forEach(text -> append(0, text));
        try (Feed feed = client.feed(FeedOptions.allPartitions().fromEnd())) {
            assertEquals(List.of(), feed.poll(Duration.ofMillis(10)));
            append(1, "d");
            assertEquals(1, feed.iterator().next().getPartitionId());
        }
        assertEquals(List.of("b", "c"), read(FeedOptions.partition(0).after(0).lazy()));
        assertEquals(List.of("c"), read(FeedOptions.partition(0).since(client.fetch(0, 2).getTime())));
        FeedOptions other = FeedOptions.partition(0).after(Map.of(0, new Position(0, "0123456789abcdef")));
        assertThrows(OtherLogException.class, () -> read(other));
    }

    @Test
    void changingAPolledListDoesNotDisturbTheFeed() {
        append(0, "a");
        try (Feed feed = client.feed(FeedOptions.partition(0))) {
            feed.poll(Duration.ofHours(1)).clear();
            append(0, "b");
            assertEquals(1, feed.iterator().next().transactionId);
        }
    }

    @Test
    void aConsumerGoesOnWhereItHasStopped() {
        IntStream.range(0, 20).forEach(number -> append(number % 4, String.valueOf(number)));
        List<Integer> seen = new ArrayList<>();
        while (seen.size() < 20) {
            Feed feed = client.feed(FeedOptions.allPartitions().after(client.getConsumerPositions("audit")));
            seen.add(Integer.valueOf(feed.iterator().next().getTransactionData(Serializer.UTF_8)));
            feed.close();
            client.advanceConsumer("audit", feed.positions());
        }
        assertEquals(IntStream.range(0, 20).boxed().toList(), seen.stream().sorted().toList());
        client.removeConsumer("audit");
        assertEquals(Map.of(), client.getConsumerPositions("audit"));
    }

    @Test
    void closingEndsAllThatWaits() {
        client.flushTransactions();
        cluster.suspendFeeds();
        Feed closed = client.feed(FeedOptions.partition(0));
        Feed open = client.feed(FeedOptions.partition(0));
        var reading = CompletableFuture.supplyAsync(() -> closed.poll(Duration.ofHours(1)));
        var readingOn = CompletableFuture.supplyAsync(() -> open.poll(Duration.ofHours(1)));
        var append = client.append(0, new Draft("x"));
        var decision = client.submit(0, builder -> {
            builder.setHeader(1);
            return null;
        });
        closed.close();
        assertNull(reading.join());
        client.close(Duration.ZERO);
        failure(ClientClosedException.class, readingOn);
        assertTrue(append.isCompletedExceptionally() && decision.isCompletedExceptionally());
        failure(ClientClosedException.class, client.append(0, new Draft("x")));
        failure(ClientClosedException.class, client.submit(0, builder -> null));
        assertThrows(ClientClosedException.class, client::flushTransactions);
    }

    @Test
    void aDecisionMayCloseItsClient() {
        failure(ClientClosedException.class, client.submit(0, builder -> {
            client.close();
            until(() -> client.append(0, new Draft("x")).isCompletedExceptionally());
            return null;
        }));
    }

    @Test
    void anInterruptEndsAWait() {
        Feed feed = client.feed(FeedOptions.partition(0));
        Thread.currentThread().interrupt();
        assertThrows(WaltzClientRuntimeException.class, () -> feed.iterator().hasNext());
        assertTrue(Thread.interrupted());
        append(0, "x");
        assertEquals(0, feed.iterator().next().transactionId);
        assertFalse(client.hasPendingTransactions());
    }

    @Test
    void settingsThatAreWrongAreNamed() {
        Map<String, String> wrong = Map.of("client.sevrer", "sevrer", "client.ssl.keyStore.location", "client.tls_ca",
            "client.numConsumerThreads", "a number", "client.autoMount", "true or false", "client.config", "nothing");
        wrong.forEach((key, words) -> {
            WaltzClientConfig config = cluster.config(Map.of(key, "nothing"));
            String message = assertThrows(IllegalArgumentException.class, () -> new WaltzClient(config)).getMessage();
            assertTrue(message.contains(words), message);
        });
        var missing = cluster.config(Map.of("client.log", "missing", "client.connect_timeout", Duration.ofMillis(100)));
        assertThrows(UnavailableException.class, () -> new WaltzClient(missing));
    }
}
