package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.springframework.transaction.support.TransactionSynchronization;

/** The starter logs an application's exception on the client's threads, even if a logger can't print it. */
class DeferredHooksTest {
    private static final class NoMessage extends RuntimeException {
        private static final long serialVersionUID = 1;

        @Override
        public String getMessage() {
            throw new IllegalStateException("there is no message");
        }
    }

    @Test
    void aHookThatFailsSkipsNoOtherCompletion() {
        List<Integer> completed = new ArrayList<>();
        DeferredHooks hooks = new DeferredHooks();
        for (int count = 0; count < 2; count++) {
            hooks.addFirst(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    throw new NoMessage();
                }

                @Override
                public void afterCompletion(int status) {
                    completed.add(status);
                    throw new NoMessage();
                }
            });
        }
        hooks.completeAndLogFailure(TransactionSynchronization.STATUS_COMMITTED);
        assertEquals(List.of(0, 0), completed);
    }

    @Test
    void aFailureOfApplyIsLogged() {
        TransactionApplier applier = transaction -> { };
        assertDoesNotThrow(() -> applier.onFailure(0, 7, new NoMessage()));
    }
}
