package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.OptionalLong;
import org.junit.jupiter.api.Test;

/** Atomic groups, tags and request names. */
class GroupTest extends OnCluster {
    @Test
    void aGroupIsAppendedWholeOrNotAtAll() {
        Draft group = new Draft("a").tag(ACCOUNT).followedBy(new Draft("b").writeLock(ACCOUNT).at(-1));
        assertEquals(1, client.append(0, group).join());
        failure(ConflictException.class, client.append(0, group));
        client.submit(0, builder -> {
            builder.set(new Draft("c").followedBy(new Draft("d").tag(ACCOUNT).followedBy(new Draft("e"))));
            return null;
        }).join();
        assertEquals(List.of("account:7"), client.fetch(0, 3).getTags());
        assertEquals(List.of(true, false, true, true, false),
            List.of(0, 1, 2, 3, 4).stream().map(id -> client.fetch(0, id).groupContinues()).toList());
    }

    @Test
    void aNamedGroupIsAppendedOnceWithItsTag() {
        Draft transfer = new Draft("-25").event("debited").tag(new PartitionLocalLock("order", 17))
            .followedBy(new Draft("25").event("credited"));
        client.appendOnce(0, "payment-1", transfer).join();
        assertTrue(client.appendOnce(0, "payment-1", transfer).join().repeated());
        assertEquals(List.of("order:17"), client.fetch(0, 0).getTags());
    }

    @Test
    void aRequestIsFoundByItsName() {
        assertEquals(OptionalLong.empty(), client.findRequest(0, "payment-1"));
        client.appendOnce(0, "payment-1", new Draft("25")).join();
        assertEquals(OptionalLong.of(0), client.findRequest(0, "payment-1"));
    }

    @Test
    void aNamedRequestIsAppendedOnce() {
        Draft payment = new Draft("25").writeLock(ACCOUNT).at(-1);
        assertEquals(new AppendedOnce(0, false), client.appendOnce(0, "payment-1", payment).join());
        assertEquals(new AppendedOnce(1, false), client.appendOnce(0, "payment-2", payment.at(0)).join());
        assertEquals(new AppendedOnce(0, true), client.appendOnce(0, "payment-1", payment).join());
    }
}
