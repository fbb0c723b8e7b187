package waltz.client;

import java.util.Objects;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;

/** Submits {@link Decision}s, and converts their outcomes to {@link Decided} results. */
final class Decisions {
    private final Submissions submissions;

    Decisions(Submissions submissions) {
        this.submissions = submissions;
    }

    <T> CompletableFuture<Decided<T>> submit(int partition, CallLimits limits, Decision<T> decision) {
        AtomicReference<T> value = new AtomicReference<>();
        Submission submission;
        try {
            submission = submissions.submitDecision(submissions.client, partition, limits, codeOf(decision, value));
        } catch (WaltzClientRuntimeException | IllegalArgumentException error) {
            return CompletableFuture.failedFuture(error);
        }
        Result<Decided<T>> decided = new Result<>(submission, partition);
        submission.ended().thenAccept(end -> {
            if (end.failure() == null) {
                decided.deliver(resultOf(value.get(), end), null);
            } else {
                decided.deliver(null, Throwables.forFuture("the decision failed: ", end.failure()));
            }
        });
        decided.whenComplete((ignored, error) -> {
            if (!submission.ended().isDone()) {
                submission.cancel();
            }
        });
        submission.runInBackground();
        return decided;
    }

    <T> Decided<T> submitAndWait(int partition, CallLimits limits, Decision<T> decision) {
        return runToEnd(submissions.client, partition, limits, decision);
    }

    /** Submits the final decision of a job. */
    <T> void submitAndWait(Handle job, int partition, CallLimits limits, Decision<T> decision) {
        Decided<T> decided = null;
        Throwable failure = null;
        try {
            decided = runToEnd(job, partition, limits, decision);
        } catch (RuntimeException | Error error) {
            failure = error;
            throw error;
        } finally {
            if (decision instanceof TransactionFramework.ObservedDecision<T> observed) {
                observed.onOutcome(decided, failure);
            }
        }
    }

    private <T> Decided<T> runToEnd(Handle target, int partition, CallLimits limits, Decision<T> decision) {
        AtomicReference<T> value = new AtomicReference<>();
        Submission.Code code = codeOf(Objects.requireNonNull(decision, "the decision"), value);
        submissions.deadlocks.checkExecution(partition);
        Submission submission = submissions.submitDecision(target, partition, limits, code);
        submission.runToEnd();
        submission.throwFailure();
        return resultOf(value.get(), submission.ended().join());
    }

    private static <T> Submission.Code codeOf(Decision<T> decision, AtomicReference<T> value) {
        return execution -> {
            if (!execution.isForChecks()) {
                value.set(decision.decide(execution));
            } else if (decision instanceof TransactionFramework.ObservedDecision<T> observed) {
                observed.decideForChecks(execution);
            } else {
                decision.decide(execution);
            }
            return execution.end();
        };
    }

    private static <T> Decided<T> resultOf(T value, Submission.End end) {
        if (end.transactionId() == null) {
            return new Decided<>(value, OptionalLong.empty());
        }
        long id = end.transactionId();
        return end.isApplied() ? new Decided<>(value, OptionalLong.of(id)) : Decided.notApplied(value, id);
    }

    private final class Result<T> extends ClientFuture<T> {
        private final Submission submission;
        private final int partition;

        Result(Submission submission, int partition) {
            this.submission = submission;
            this.partition = partition;
        }

        @Override
        Deadlocks deadlocks() {
            return submissions.deadlocks;
        }

        @Override
        int partition() {
            return partition;
        }

        @Override
        Submission submission() {
            return submission;
        }
    }
}
