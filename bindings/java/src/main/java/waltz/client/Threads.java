package waltz.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** Creates and stops a client's threads. They are daemon threads, so they do not prevent the JVM from exiting. */
final class Threads {
    static final System.Logger LOG = new SafeLogger(System.getLogger("waltz"));

    private static final long IDLE_SECONDS = 30;

    private final List<Thread> loops = new ArrayList<>();
    private final List<Pool> pools = new ArrayList<>();
    private final ClassLoader contextLoader;
    private volatile Cancellation closeDeadline = Cancellation.NEVER;

    /**
     * The threads get the context class loader of the constructing thread, unless that loader cannot see the
     * application's class. A worker of the common fork-join pool has such a loader in a Spring Boot jar.
     */
    Threads(Class<?> application) {
        ClassLoader current = Thread.currentThread().getContextClassLoader();
        contextLoader = canSee(current, application) ? current : application.getClassLoader();
    }

    /** Whether a thread of any client runs this. It must not wait for what it would have to do itself. */
    static boolean isOwn() {
        return Thread.currentThread() instanceof Own;
    }

    /** The loop, {@link Pool} or {@link Worker} that the current thread works for; null for the application's. */
    static Object currentDuty() {
        return Thread.currentThread() instanceof Own own ? own.duty : null;
    }

    /** The {@link #cancellation} of the client that the current thread belongs to, if any. */
    static Cancellation currentCancellation() {
        return Thread.currentThread() instanceof Own own ? own.owner.cancellation() : Cancellation.NEVER;
    }

    /** Calls the application, of whose failure nobody else can be told. */
    static void tell(Runnable callback) {
        try {
            callback.run();
        } catch (Throwable error) {
            LOG.log(System.Logger.Level.ERROR, "a callback failed", error);
        }
    }

    /** Ends waits for the database once the client is closing, and the timeout for that has passed. */
    Cancellation cancellation() {
        return () -> closeDeadline.reason();
    }

    void beginClosing(Duration timeout) {
        closeDeadline = Cancellation.after(timeout,
            () -> new ClientClosedException("the client was closed while it waited for the database"));
    }

    void loop(String name, Runnable loop) {
        Thread thread = new Own(name, loop, loop, this);
        loops.add(thread);
        thread.start();
    }

    /** Starts its threads when they are needed. The client bounds what it is given. */
    Pool pool(String name, int threads) {
        return add(new Pool(name, threads, threads, new LinkedBlockingQueue<>(), this));
    }

    /** A pool that never queues work. It starts a thread whenever all others are busy. */
    Pool growingPool(String name) {
        return add(new Pool(name, 0, Integer.MAX_VALUE, new SynchronousQueue<>(), this));
    }

    private Pool add(Pool pool) {
        pools.add(pool);
        return pool;
    }

    /** Waits for the loops, and then for each pool in the order of their creation. */
    void end() throws InterruptedException {
        for (Thread loop : loops) {
            loop.join();
        }
        for (Pool pool : pools) {
            pool.executor.shutdown();
            pool.executor.awaitTermination(Long.MAX_VALUE, TimeUnit.DAYS);
        }
    }

    /** Runs work on a new thread that is none of the loops. */
    Thread beside(String name, Runnable work) {
        return beside(name, work, work);
    }

    /** As {@link #beside(String, Runnable)}, with the thread's {@linkplain #currentDuty duty}. */
    Thread beside(String name, Object duty, Runnable work) {
        Thread thread = new Own(name, work, duty, this);
        thread.start();
        return thread;
    }

    private static boolean canSee(ClassLoader loader, Class<?> type) {
        try {
            return Class.forName(type.getName(), false, loader) == type;
        } catch (ClassNotFoundException | LinkageError invisible) {
            return false;
        }
    }

    /** Threads that run the application's code. */
    static final class Pool implements Executor {
        private final ThreadPoolExecutor executor;

        private Pool(String name, int core, int most, BlockingQueue<Runnable> queue, Threads owner) {
            executor = new ThreadPoolExecutor(core, most, IDLE_SECONDS, TimeUnit.SECONDS, queue,
                work -> new Own(name, work, this, owner));
            executor.allowCoreThreadTimeOut(true);
        }

        /** After the client has closed, the work runs on the calling thread. */
        @Override
        public void execute(Runnable work) {
            try {
                executor.execute(work);
            } catch (RejectedExecutionException closed) {
                work.run();
            }
        }

        /** Starts all threads of a pool that has a fixed size. */
        void startThreads() {
            executor.prestartAllCoreThreads();
        }

        /** Takes work out of the queue. Returns false if it has been started. */
        boolean remove(Runnable work) {
            return executor.remove(work);
        }

        int size() {
            return executor.getMaximumPoolSize();
        }
    }

    private static final class Own extends Thread {
        private final Object duty;
        private final Threads owner;

        /**
         * Any caller may happen to start a thread of a pool. That thread serves all callers, so it must not inherit
         * the first caller's thread locals, such as a security context. Only the constructing thread's are passed on.
         */
        Own(String name, Runnable work, Object duty, Threads owner) {
            super(null, work, name, 0, !(duty instanceof Pool) || isLoop(currentDuty()));
            this.duty = duty;
            this.owner = owner;
            setDaemon(true);
            setContextClassLoader(owner.contextLoader);
        }

        private static boolean isLoop(Object duty) {
            return duty != null && !(duty instanceof Pool);
        }
    }
}
