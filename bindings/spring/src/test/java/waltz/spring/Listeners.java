package waltz.spring;

import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;

/** Transactional event listeners that run what their event carries. */
class Listeners {
    record BeforeCommit(Runnable work) {
    }

    record AfterCommit(Runnable work) {
    }

    record AfterRollback(Runnable work) {
    }

    @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
    void on(BeforeCommit event) {
        event.work().run();
    }

    @TransactionalEventListener
    void on(AfterCommit event) {
        event.work().run();
    }

    @TransactionalEventListener(phase = TransactionPhase.AFTER_ROLLBACK)
    void on(AfterRollback event) {
        event.work().run();
    }
}
