package waltz.client;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** The threads of a client. They keep no program from ending. */
final class Threads {
    static final System.Logger LOG = System.getLogger("waltz");

    private static final long IDLE_SECONDS = 30;

    private final List<Thread> loops = new ArrayList<>();
    private final List<ExecutorService> pools = new ArrayList<>();

    /** Whether a thread of any client runs this. It must not wait for what it would have to do itself. */
    static boolean isOwn() {
        return Thread.currentThread() instanceof Own;
    }

    /** Calls the application, of whose failure nobody else can be told. */
    static void tell(Runnable callback) {
        try {
            callback.run();
        } catch (RuntimeException | Error error) {
            LOG.log(System.Logger.Level.ERROR, "a callback failed", error);
        }
    }

    void loop(String name, Runnable loop) {
        Thread thread = new Own(name, loop);
        loops.add(thread);
        thread.start();
    }

    /** Starts its threads when they are needed. The client bounds what it is given. */
    ExecutorService pool(String name, int threads) {
        ThreadPoolExecutor pool = new ThreadPoolExecutor(
            threads, threads, IDLE_SECONDS, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), work -> new Own(name, work));
        pool.allowCoreThreadTimeOut(true);
        pools.add(pool);
        return pool;
    }

    /** Waits for the loops, and for all that they have given to the pools. */
    void end() throws InterruptedException {
        for (Thread loop : loops) {
            loop.join();
        }
        pools.forEach(ExecutorService::shutdown);
        for (ExecutorService pool : pools) {
            pool.awaitTermination(Long.MAX_VALUE, TimeUnit.DAYS);
        }
    }

    /** Runs work on a new thread that is none of the loops. */
    static Thread beside(String name, Runnable work) {
        Thread thread = new Own(name, work);
        thread.start();
        return thread;
    }

    private static final class Own extends Thread {
        Own(String name, Runnable work) {
            super(work, name);
            setDaemon(true);
        }
    }
}
