package waltz.client;

import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;

/**
 * Lets a virtual thread wait for a native call without occupying its carrier thread.
 *
 * <p>The virtual thread polls the call and parks in Java. One platform thread waits in native code for all such calls,
 * and unparks their threads. Only the waiting thread takes a call's result, so a timeout or an interrupt loses none.
 */
final class VirtualThreads {
    /** The waker thread ends when no virtual thread has waited for this long. */
    private static final long IDLE_MICROS = TimeUnit.SECONDS.toMicros(1);

    private static final Map<Long, Thread> WAITING = new ConcurrentHashMap<>();
    private static final AtomicBoolean HAS_WAKER = new AtomicBoolean();

    private VirtualThreads() {
    }

    /** Returns the reply if the call has ended. Otherwise parks until it is worth polling again, and returns null. */
    static byte[] resume(long call, long micros) {
        WAITING.put(call, Thread.currentThread());
        try {
            startWaker();
            byte[] reply = Native.poll(call);
            if (reply == null) {
                LockSupport.parkNanos(TimeUnit.MICROSECONDS.toNanos(micros));
            }
            return reply;
        } finally {
            WAITING.remove(call);
        }
    }

    private static void startWaker() {
        if (!HAS_WAKER.get() && HAS_WAKER.compareAndSet(false, true)) {
            try {
                Thread waker = new Thread(null, VirtualThreads::wake, "waltz-waker", 0, false);
                waker.setContextClassLoader(VirtualThreads.class.getClassLoader());
                waker.setDaemon(true);
                waker.start();
            } catch (RuntimeException | Error notStarted) {
                HAS_WAKER.set(false);
                throw notStarted;
            }
        }
    }

    private static void wake() {
        while (true) {
            List<?> calls = (List<?>) new Reply(Native.woken(IDLE_MICROS)).result();
            calls.forEach(call -> LockSupport.unpark(WAITING.get(call)));
            if (calls.isEmpty() && WAITING.isEmpty()) {
                HAS_WAKER.set(false);
                // A thread that has begun to wait meanwhile may still have seen this waker.
                if (WAITING.isEmpty() || !HAS_WAKER.compareAndSet(false, true)) {
                    return;
                }
            }
        }
    }
}
