package waltz.spring;

import java.sql.SQLException;
import java.util.function.Supplier;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.ApplicationArguments;
import org.springframework.boot.ApplicationRunner;
import org.springframework.context.SmartLifecycle;
import org.springframework.core.PriorityOrdered;
import waltz.client.ClientClosedException;
import waltz.client.Rebuild;
import waltz.client.RebuildProgress;

/**
 * Runs the application as a {@link Rebuild} until it is stopped. As the first runner, it keeps the application from
 * becoming ready and its own runners from starting, and a failure ends the process with an error.
 */
final class RebuildRunner implements ApplicationRunner, SmartLifecycle, PriorityOrdered {
    private static final Log LOG = LogFactory.getLog("waltz");

    private final Supplier<Rebuild> connect;
    /** Null if the copy is not compared. */
    private final ServingDatabase serving;
    /** Null before the start. */
    private volatile Rebuild rebuild;
    private volatile boolean isRunning;

    RebuildRunner(WaltzProperties.Compare compare, Supplier<Rebuild> connect) {
        this.serving = compare == null ? null : new ServingDatabase(compare);
        this.connect = connect;
    }

    @Override
    public void start() {
        rebuild = connect.get();
        isRunning = true;
    }

    @Override
    public void run(ApplicationArguments arguments) throws SQLException {
        LOG.info("the consumer " + rebuild.consumer() + " holds back retention until you remove it");
        boolean wasCaughtUp = false;
        boolean mustCompare = serving != null;
        try {
            while (isRunning) {
                RebuildProgress progress = rebuild.progress();
                if (!(progress.isCaughtUp() && wasCaughtUp)) {
                    LOG.info(progress);
                }
                wasCaughtUp = progress.isCaughtUp();
                if (mustCompare && wasCaughtUp) {
                    LOG.info(serving.requireEqualTo(rebuild));
                    mustCompare = false;
                }
            }
        } catch (ClientClosedException closed) {
            if (isRunning) {
                throw closed;
            }
        }
    }

    @Override
    public void stop() {
        isRunning = false;
        rebuild.close();
    }

    @Override
    public boolean isRunning() {
        return isRunning;
    }

    /** The applier may use the vault, which needs the application's client. */
    @Override
    public int getPhase() {
        return WaltzLifecycle.PHASE + 1;
    }

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }
}
