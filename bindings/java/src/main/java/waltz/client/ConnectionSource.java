package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import javax.sql.DataSource;

/** Gets connections from the application's data source, with waits that the {@link Watchdog} can end. */
final class ConnectionSource {
    private static final String HIKARI = "com.zaxxer.hikari.HikariDataSource";
    /** These connect on the calling thread, where they ignore interrupts. They use no thread-local state. */
    private static final Set<String> UNPOOLED = Set.of("org.postgresql.ds.PGSimpleDataSource",
        "org.mariadb.jdbc.MariaDbDataSource", "com.mysql.cj.jdbc.MysqlDataSource");
    /** The default timeout of most pools. */
    private static final long SECONDS_FOR_POOL = 30;

    private final DataSource source;
    private final PoolGate gate = new PoolGate();

    ConnectionSource(DataSource source) {
        this.source = source;
    }

    /** An unknown data source is called on this thread, because it may choose the database by thread-local state. */
    Connection borrow(Watchdog watchdog) throws SQLException {
        String type = source.getClass().getName();
        // HikariCP ignores interrupts while it validates a connection. No caller's deadline depends on the threads of
        // the client, so they save the thread switch.
        if (UNPOOLED.contains(type) || (type.equals(HIKARI) && !Threads.isOwn())) {
            return inBackground(this::connect, watchdog, this::watchBorrowing);
        }
        return borrowHere(this::connect, watchdog);
    }

    /** Borrows after {@code apply}. Throws the reason of the cancellation if the connection comes too late. */
    Connection borrowForDecision(Cancellation cancellation) throws SQLException {
        cancellation.throwIfCancelled();
        Watchdog watchdog = new Watchdog(cancellation);
        Connection connection;
        try {
            connection = UNPOOLED.contains(source.getClass().getName()) ? borrow(watchdog)
                : gate.pass(() -> borrow(watchdog), cancellation);
        } catch (SQLException error) {
            watchdog.throwIfCancelled();
            throw error;
        }
        RuntimeException reason = cancellation.reason();
        if (reason != null) {
            connection.close();
            throw reason;
        }
        return connection;
    }

    /** Borrows on this thread, and interrupts it to end the wait. */
    Connection borrowHere(Watchdog.Call<Connection> borrow, Watchdog watchdog) throws SQLException {
        Thread thread = Thread.currentThread();
        AtomicBoolean hasInterrupted = new AtomicBoolean();
        try {
            return watchdog.call(borrow, this::watchBorrowing, () -> {
                hasInterrupted.set(!thread.isInterrupted());
                thread.interrupt();
            });
        } finally {
            if (hasInterrupted.get()) {
                Thread.interrupted();
            }
        }
    }

    /** Connects past the pool if possible, because all of the pool's connections may be in use or silent. */
    Connection connectSeparately(Watchdog watchdog, Watchdog.Watch watch) throws SQLException {
        if (UNPOOLED.contains(source.getClass().getName())) {
            return inBackground(this::connect, watchdog, watch);
        }
        DataSource driver;
        String user;
        String password;
        try {
            Object hikari = hikari();
            driver = (DataSource) Drivers.invoke(poolOf(hikari), "getUnwrappedDataSource");
            user = (String) Drivers.invoke(hikari, "getUsername");
            password = (String) Drivers.invoke(hikari, "getPassword");
        } catch (SQLException | ReflectiveOperationException | RuntimeException otherPool) {
            return inBackground(this::connect, watchdog, this::watchBorrowing);
        }
        return inBackground(() -> user == null ? driver.getConnection() : driver.getConnection(user, password),
            watchdog, watch);
    }

    private Connection connect() throws SQLException {
        return WriteGuard.exempt(source.getConnection());
    }

    private String watchBorrowing(Cancellation hasEnded) {
        try {
            // A long wait beside idle connections means that HikariCP is validating a silent one. It would spend its
            // validation timeout on each of the others too. Its connection timeout bounds the wait.
            Object pool = poolOf(hikari());
            if ((Integer) Drivers.invoke(pool, "getIdleConnections") > 0 && hasEnded.reason() == null) {
                Drivers.invoke(pool, "softEvictConnections");
            }
            return null;
        } catch (SQLException | ReflectiveOperationException | RuntimeException otherPool) {
            Watchdog.sleep(TimeUnit.SECONDS.toNanos(SECONDS_FOR_POOL), hasEnded);
            return "the data source has provided no connection for " + SECONDS_FOR_POOL + " s. Check that the database "
                + "is reachable, and that the pool is large enough";
        }
    }

    private Object hikari() throws SQLException, ClassNotFoundException {
        return source.unwrap(Class.forName(HIKARI, false, source.getClass().getClassLoader()));
    }

    private static Object poolOf(Object hikari) throws ReflectiveOperationException {
        return Drivers.invoke(hikari, "getHikariPoolMXBean");
    }

    /** Connects on another thread, which closes the connection if it arrives too late. */
    private static Connection inBackground(Watchdog.Call<Connection> connect, Watchdog watchdog, Watchdog.Watch watch)
        throws SQLException {
        CompletableFuture<Connection> result = new CompletableFuture<>();
        ClassLoader loader = Thread.currentThread().getContextClassLoader();
        Watchdog.BACKGROUND.execute(() -> {
            Thread.currentThread().setContextClassLoader(loader);
            try {
                Connection connection = connect.run();
                if (!result.complete(connection)) {
                    connection.close();
                }
            } catch (Throwable error) {
                result.completeExceptionally(error);
            }
        });
        return watchdog.call(() -> {
            try {
                return result.join();
            } catch (CompletionException failed) {
                throw DatabaseError.rethrow(failed.getCause());
            }
        }, watch, () -> result.cancel(false));
    }
}
