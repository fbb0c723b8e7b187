package waltz.client;

import java.util.List;
import java.util.Map;

/** The decisions that one run of {@link TestChecks} executes again, and the marks tables that they read through. */
record RecordedDecisions(Map<Long, Submission.Code> byNumber, List<MarksTable> tables) {
    /** Performs the step "decide_again" on the connection of the checks. */
    void decideAgain(List<?> step, DatabaseTransaction transaction, Handle operation) {
        Submission.Code code = byNumber.get(step.get(1));
        Handle asker = (Handle) step.get(4);
        Lease lease = Lease.ofChecks(tables, transaction, operation);
        Snapshots snapshots = new Snapshots(Cancellation.NEVER, lease, null, null);
        Execution execution = new Execution(((Long) step.get(2)).intValue(), (Long) step.get(3), asker, snapshots);
        try {
            boolean appends = snapshots.around(() -> code.execute(execution));
            execution.end();
            asker.answer(appends ? execution.answer(Map.of()) : Request.of("done"));
        } catch (Throwable error) {
            execution.end();
            asker.fail(error, 0);
        }
    }
}
