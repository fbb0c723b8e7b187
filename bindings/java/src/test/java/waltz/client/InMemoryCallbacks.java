package waltz.client;

import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Consumer;

/** Callbacks that keep their marks in memory, and run a test's code for each transaction. */
class InMemoryCallbacks implements WaltzClientCallbacks {
    /** What {@link #onApply} has thrown. */
    final BlockingQueue<Throwable> failures = new LinkedBlockingQueue<>();
    volatile Consumer<Transaction> onApply = transaction -> { };

    private final Map<Integer, Long> marks = new ConcurrentHashMap<>();

    @Override
    public long getClientHighWaterMark(int partitionId) {
        return marks.getOrDefault(partitionId, -1L);
    }

    @Override
    public void applyTransaction(Transaction transaction) {
        onApply.accept(transaction);
        marks.put(transaction.getPartitionId(), transaction.transactionId);
    }

    @Override
    public void uncaughtException(int partitionId, long transactionId, Throwable exception) {
        failures.add(exception);
    }
}
