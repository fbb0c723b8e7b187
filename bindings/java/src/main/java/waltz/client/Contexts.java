package waltz.client;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;

/** The {@link TransactionContext}s of a client that are under way. */
final class Contexts {
    private final Map<Long, TransactionContext> byNumber = new ConcurrentHashMap<>();
    private final AtomicLong numbers = new AtomicLong();
    private final Map<Integer, Semaphore> room = new ConcurrentHashMap<>();
    private final Submission.Maker submissions;
    private final int roomInPartition;

    Contexts(Submission.Maker submissions, int roomInPartition) {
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
            submission = begin(context, waits);
        } catch (RuntimeException | Error error) {
            Threads.tell(() -> context.onException(error));
            throw error;
        }
        if (waits) {
            submission.attend();
        }
        Throwable failure = submission.ended().handle((id, error) -> error).getNow(null);
        if (failure instanceof RuntimeException error) {
            throw error;
        } else if (failure instanceof Error error) {
            throw error;
        }
        submission.goOn();
    }

    private Submission begin(TransactionContext context, boolean waits) {
        int partition = context.partitionId((int) submissions.client().askNumber("partitions"));
        Semaphore permits = room.computeIfAbsent(partition, one -> new Semaphore(roomInPartition));
        int taken = waits ? 1 : 0;
        permits.acquireUninterruptibly(taken);
        long number = numbers.incrementAndGet();
        byNumber.put(number, context);
        Submission submission;
        try {
            submission = submissions.submit(partition, Patience.DEFAULT, number, codeOf(context));
        } catch (RuntimeException error) {
            forget(number);
            permits.release(taken);
            throw error;
        }
        submission.ended().whenComplete((transactionId, error) -> {
            permits.release(taken);
            if (error != null) {
                Threads.tell(() -> context.onException(error));
            } else if (transactionId == null) {
                Threads.tell(() -> context.onCompletion(false));
            }
        });
        return submission;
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
