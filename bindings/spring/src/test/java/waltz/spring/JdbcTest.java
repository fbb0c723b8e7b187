package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;

/** {@code DataSourceTransactionManager} on MariaDB. The build runs this without the optional dependencies. */
class JdbcTest extends OnApplication {
    @EnableAutoConfiguration
    static class Application {
    }

    @BeforeAll
    void start() {
        start(Application.class, "WALTZ_TEST_MARIADB", "mariadb", "--spring.sql.init.mode=always",
            "--spring.sql.init.schema-locations=classpath:db/migration/V1__note.sql");
        assertInstanceOf(DataSourceTransactionManager.class, context.getBean(PlatformTransactionManager.class));
    }

    @Override
    String rewrite() {
        return "ALTER TABLE note FORCE, ALGORITHM = COPY";
    }

    @Test
    void aNestedTransactionRollsBackToItsSavepoint() {
        script.step = text -> {
            assertThrows(DataAccessException.class, () -> boundaries.nested(() -> {
                script.insert("undone");
                script.insert(null);
            }));
            boundaries.nested(() -> script.insert(text));
        };
        waltz.submit(0, appending("kept"));
        assertEquals(List.of("kept"), notes());
    }
}
