package waltz.client;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;

/** Tracks a client's in-flight {@link TransactionContext}s, and limits their number per partition. */
final class Contexts {
    private final Map<Long, TransactionContext> byNumber = new ConcurrentHashMap<>();
    private final Map<Integer, Semaphore> room = new ConcurrentHashMap<>();
    private final Submissions submissions;
    private final int roomInPartition;

    Contexts(Submissions submissions, int roomInPartition) {
        this.submissions = submissions;
        this.roomInPartition = roomInPartition;
    }

    TransactionContext get(Long number) {
        return byNumber.get(number);
    }

    void forget(Long number) {
        byNumber.remove(number);
    }

    /** A thread of the client waits for nothing: what it would wait for may be its own work. */
    void submit(TransactionContext context) {
        boolean waits = !Threads.isOwn();
        Submission submission;
        try {
            // An execution that submits a context may hold the permit that this context would wait for.
            submission = begin(context, waits && submissions.running.get() == null ? 1 : 0);
        } catch (Throwable error) {
            Threads.tell(() -> context.onException(error));
            throw error;
        }
        if (waits) {
            submission.runUntilSent();
            submission.throwFailure();
        }
        submission.runInBackground();
    }

    private Submission begin(TransactionContext context, int taken) {
        int partition = context.partitionId((int) submissions.client.askNumber("partitions"));
        Semaphore permits = room.computeIfAbsent(partition, one -> new Semaphore(roomInPartition));
        acquire(permits, taken);
        long number = submissions.nextNumber();
        byNumber.put(number, context);
        Submission submission;
        try {
            submission = submissions.submitContext(number, partition, codeOf(context));
        } catch (RuntimeException error) {
            forget(number);
            permits.release(taken);
            throw error;
        }
        submission.ended().thenAccept(end -> {
            permits.release(taken);
            if (end.failure() != null) {
                Threads.tell(() -> context.onException(end.failure()));
            } else if (end.transactionId() == null) {
                Threads.tell(() -> context.onCompletion(false));
            }
        });
        return submission;
    }

    /** An interrupt matters only if the thread has to wait. */
    private static void acquire(Semaphore permits, int count) {
        try {
            if (!permits.tryAcquire(count)) {
                permits.acquire(count);
            }
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            throw new WaltzClientRuntimeException("interrupted", interrupt);
        }
    }

    private static Submission.Code codeOf(TransactionContext context) {
        return new Submission.Code() {
            @Override
            public boolean execute(Execution execution) {
                return context.execute(execution);
            }

            @Override
            public void conflicted() {
                context.onLockFailure();
            }
        };
    }
}
