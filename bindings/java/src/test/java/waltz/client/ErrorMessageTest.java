package waltz.client;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.Set;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;

/** Tests that errors from the native client name no Rust methods, which a Java program could not call. */
class ErrorMessageTest extends OnCluster {
    /** A path or a name in snake case. Settings are in snake case in Java too, but these errors name none. */
    private static final Pattern RUST_NAME = Pattern.compile("::|[a-z]_[a-z]");

    @Test
    void unmountedPartition() {
        client.setPartitions(Set.of(0));
        assertNoRustName(failure(NotFoundException.class, client.append(1, new Draft("x"))));
        assertNoRustName(failure(NotFoundException.class, client.submit(1, appending("x"))));
        assertNoRustName(assertThrows(NotFoundException.class, () -> client.awaitApplied(1, 0, null)));
    }

    @Test
    void rejectedCalls() {
        Draft draft = new Draft("x").writeLock(ACCOUNT);
        client.append(0, draft.at(-1)).join();
        assertNoRustName(failure(ConflictException.class, client.append(0, draft.at(-1))));
        assertNoRustName(failure(OtherLogException.class, client.append(0, draft.at(99))));
        assertNoRustName(assertThrows(NotFoundException.class, () -> client.fetch(0, 1)));
        client.close();
        assertNoRustName(assertThrows(ClientClosedException.class, () -> client.fetch(0, 0)));
    }

    @Test
    void lostAndUnansweredAppends() {
        cluster.loseAppends(1);
        assertNoRustName(failure(UnavailableException.class, client.append(0, new Draft("lost"))));
        client.flushTransactions();
        cluster.suspendFeeds();
        CallLimits limits = CallLimits.of(Duration.ofMillis(500));
        assertNoRustName(failure(InDoubtException.class, client.append(0, limits, new Draft("x"))));
        cluster.resumeFeeds();
    }

    private static void assertNoRustName(Exception error) {
        assertFalse(RUST_NAME.matcher(error.getMessage()).find(), error.getMessage());
    }
}
