package waltz.client;

import java.sql.SQLException;
import java.sql.SQLRecoverableException;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;

/**
 * Ends the blocked JDBC calls of one operation when it is cancelled, or when its connection has gone silent. JDBC calls
 * ignore interrupts, and a network timeout would also end a long statement that is working.
 *
 * <p>A call only registers in a map. One thread inspects that map periodically, and exits when no calls are made.
 */
final class Watchdog {
    /** Runs the work that may block. Idle threads exit soon, because nothing shuts this pool down. */
    static final Executor BACKGROUND = new ThreadPoolExecutor(0, Integer.MAX_VALUE, 50, TimeUnit.MILLISECONDS,
        new SynchronousQueue<>(), work -> {
            Thread thread = new Thread(null, work, "waltz-database", 0, false);
            thread.setDaemon(true);
            return thread;
        });

    private static final long TICK_NANOS = TimeUnit.MILLISECONDS.toNanos(100);
    /** A cancelled operation can still make short calls, such as its rollback, and so keeps a healthy connection. */
    private static final int TICKS_BEFORE_CANCELLING = 2;
    private static final int TICKS_BEFORE_WATCHING = 20;
    private static final Map<Thread, Wait> WAITS = new ConcurrentHashMap<>();
    private static final AtomicBoolean IS_TICKING = new AtomicBoolean();

    private final Cancellation cancellation;
    private volatile RuntimeException cancelled;
    private volatile Runnable onTick = () -> { };

    /** A call that may block. */
    interface Call<T> {
        T run() throws SQLException;
    }

    /** Observes a call that has lasted two seconds, on another thread. */
    interface Watch {
        /** Blocks until the call should be abandoned, and returns the reason. Null leaves the call alone. */
        String run(Cancellation callHasEnded) throws SQLException;
    }

    Watchdog(Cancellation cancellation) {
        this.cancellation = cancellation;
    }

    /** Runs an action in each tick of a call, on the watchdog's thread. The call does not return meanwhile. */
    void duringCalls(Runnable action) {
        onTick = action;
    }

    /** Sleeps, or throws the reason of the cancellation. It leaves an interrupt set. */
    static void sleep(long nanos, Cancellation cancellation) {
        long end = System.nanoTime() + nanos;
        for (long left = nanos; left > 0; left = end - System.nanoTime()) {
            LockSupport.parkNanos(Math.min(left, TICK_NANOS));
            cancellation.check();
        }
    }

    /** Makes a call on this thread. {@code abandon} must make the call fail, and must not block. */
    <T> T call(Call<T> call, Watch watch, Runnable abandon) throws SQLException {
        Wait wait = new Wait(watch, abandon);
        WAITS.putIfAbsent(wait.thread, wait);
        try {
            startTicking();
            return call.run();
        } catch (SQLException | RuntimeException error) {
            if (wait.abandonedFor != null) {
                throw new SQLRecoverableException(wait.abandonedFor, "08006", error);
            }
            throw error;
        } finally {
            wait.end();
        }
    }

    /** Throws the reason of the cancellation, if it has ended a call. */
    void throwIfCancelled() {
        if (cancelled != null) {
            throw cancelled;
        }
    }

    private static void startTicking() {
        if (!IS_TICKING.get() && IS_TICKING.compareAndSet(false, true)) {
            try {
                BACKGROUND.execute(Watchdog::tickWhileNeeded);
            } catch (OutOfMemoryError noThread) {
                IS_TICKING.set(false);
                throw noThread;
            }
        }
    }

    private static void tickWhileNeeded() {
        do {
            // Nothing may stop this thread while calls depend on it, and an interrupt would keep it from parking.
            Thread.interrupted();
            LockSupport.parkNanos(TICK_NANOS);
            WAITS.values().forEach(wait -> Threads.tell(wait::tick));
            IS_TICKING.set(false);
        } while (!WAITS.isEmpty() && IS_TICKING.compareAndSet(false, true));
    }

    private final class Wait {
        private final Thread thread = Thread.currentThread();
        private final Watch watch;
        private final Runnable abandon;
        private int ticks;
        private volatile boolean isOver;
        private volatile String abandonedFor;

        Wait(Watch watch, Runnable abandon) {
            this.watch = watch;
            this.abandon = abandon;
        }

        synchronized void end() {
            isOver = true;
            WAITS.remove(thread, this);
        }

        synchronized void tick() {
            if (isOver) {
                return;
            }
            onTick.run();
            if (++ticks <= TICKS_BEFORE_CANCELLING) {
                return;
            }
            RuntimeException reason = cancellation.reasonFor(thread);
            if (reason != null) {
                cancelled = reason;
                abandon(reason.getMessage());
            } else if (ticks == TICKS_BEFORE_WATCHING) {
                BACKGROUND.execute(this::watch);
            }
        }

        private void watch() {
            try {
                String reason = watch.run(() -> isOver ? new CancellationException("the call has ended") : null);
                if (reason != null && abandon(reason)) {
                    Threads.LOG.log(System.Logger.Level.WARNING, reason);
                }
            } catch (SQLException | RuntimeException error) {
                if (!isOver) {
                    Threads.LOG.log(System.Logger.Level.WARNING, "can't watch a slow call to the database", error);
                }
            }
        }

        private synchronized boolean abandon(String reason) {
            if (isOver) {
                return false;
            }
            isOver = true;
            abandonedFor = reason;
            abandon.run();
            return true;
        }
    }
}
