package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.sql.Connection;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.provider.ValueSource;

/** {@link SqlKeyStore} on a pool of one connection, with lax defaults, migrations and silence. */
@ParameterizedClass
@ValueSource(strings = {"postgresql", "mariadb"})
class KeyStoreTest extends OnDatabaseServer {
    private static Future<String> start(Callable<String> call) {
        FutureTask<String> task = new FutureTask<>(call);
        new Thread(task).start();
        return task;
    }

    private SqlKeyStore open() throws Exception {
        service.close();
        SqlKeyStore keys = new SqlKeyStore(pool);
        keys.insert("a", "key");
        return keys;
    }

    private String onPool(String sql) throws Exception {
        try (Connection connection = pool.getConnection()) {
            return execute(connection, sql);
        }
    }

    private String duringRewrite(Callable<String> call) throws Exception {
        try (Connection migration = connectDirectly()) {
            migration.setAutoCommit(false);
            execute(migration, "ALTER TABLE waltz_keys ALTER content TYPE TEXT USING content || ''");
            Future<String> result = start(call);
            until(() -> execute("SELECT 1 FROM pg_locks WHERE relation = 'waltz_keys'::regclass AND NOT granted")
                != null);
            migration.commit();
            return result.get(40, TimeUnit.SECONDS);
        }
    }

    @Test
    void writesCommitSynchronouslyAndTheConnectionKeepsItsSetting() throws Exception {
        assumeTrue(isPostgres());
        SqlKeyStore keys = open();
        onPool("SET synchronous_commit = off");
        execute("ALTER TABLE waltz_keys ADD setting TEXT DEFAULT current_setting('synchronous_commit')");
        keys.insert("b", "key");
        assertEquals("on", execute("SELECT setting FROM waltz_keys WHERE name = 'b'"));
        assertEquals("off", onPool("SHOW synchronous_commit"));
    }

    @Test
    void aRewriteOfTheTableHidesNoKeyFromAPreparedStatement() throws Exception {
        assumeTrue(isPostgres());
        SqlKeyStore keys = open();
        onPool("SET default_transaction_isolation = 'repeatable read'");
        for (int use = 0; use < 8; use++) {
            keys.update("a", keys.get("a"));
        }
        assertEquals("key", duringRewrite(() -> keys.get("a")));
        assertEquals("erased", duringRewrite(() -> {
            keys.update("a", "erased");
            return keys.get("a");
        }));
    }

    @Test
    void aSilentConnectionIsReplaced() throws Exception {
        SqlKeyStore keys = open();
        proxy.silence();
        assertEquals("key", start(() -> keys.get("a")).get(40, TimeUnit.SECONDS));
    }
}
