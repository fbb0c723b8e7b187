package waltz.spring;

import java.lang.ref.WeakReference;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;

/**
 * Remembers which connections each thread has borrowed. Spring can't tell that: it hides the connection of a
 * suspended transaction, and knows nothing of one that the application took itself.
 */
final class BorrowedConnections {
    /** Closed connections are dropped on every use, so the size of the pools bounds each list. */
    private static final ThreadLocal<List<Borrowed>> OF_THREAD = ThreadLocal.withInitial(ArrayList::new);

    private record Borrowed(String dataSourceName, WeakReference<Connection> connection) {
        boolean isReturned() {
            Connection held = connection.get();
            try {
                return held == null || held.isClosed();
            } catch (SQLException unusable) {
                return true;
            }
        }
    }

    private BorrowedConnections() {
    }

    static Connection add(String dataSourceName, Connection connection) {
        stillHeld().add(new Borrowed(dataSourceName, new WeakReference<>(connection)));
        return connection;
    }

    /** Whether this thread holds a connection of this data source. */
    static boolean holdsAny(String dataSourceName) {
        return stillHeld().stream().anyMatch(one -> one.dataSourceName().equals(dataSourceName));
    }

    private static List<Borrowed> stillHeld() {
        List<Borrowed> borrowed = OF_THREAD.get();
        borrowed.removeIf(Borrowed::isReturned);
        return borrowed;
    }
}
