package waltz.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.JdbcTemplateAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.ContextConfiguration;
import org.springframework.transaction.IllegalTransactionStateException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import waltz.client.Changes;
import waltz.client.Draft;
import waltz.client.Entities;
import waltz.client.EntityRef;
import waltz.client.EntityType;
import waltz.client.NamedRequest;
import waltz.client.PartitionLocalLock;
import waltz.client.ReadModel;
import waltz.client.RepeatedException;
import waltz.client.Serializer;
import waltz.spring.test.WithChecks;
import waltz.spring.test.WithTestCluster;

/** A service that decides on entities, and queries a read model. The guide shows parts of it. */
@SpringBootTest(properties = {"waltz.database.owned-tables=balances",
    "waltz.timeout=2m", "waltz.partitions=4", "spring.main.banner-mode=off", "logging.level.root=error"})
@ContextConfiguration(classes = ReadModelTest.Bank.class)
@DirtiesContext
@WithTestCluster
@WithChecks
@Timeout(300)
class ReadModelTest {
    @Autowired WaltzTemplate waltz;
    @Autowired JdbcTemplate jdbc;
    @Autowired PlatformTransactionManager transactions;

    /** The state is the balance, and a change is an amount. */
    static final class Account implements EntityType<Long, Long>, Serializer<Long> {
        @Override
        public String kind() {
            return "account";
        }

        @Override
        public Long initial() {
            return 0L;
        }

        @Override
        public Long apply(Long balance, Long cents) {
            return balance + cents;
        }

        @Override
        public Long copy(Long balance) {
            return balance;
        }

        @Override
        public Serializer<Long> changes() {
            return this;
        }

        @Override
        public byte[] serialize(Long cents) {
            return UTF_8.serialize(cents.toString());
        }

        @Override
        public Long deserialize(byte[] json) {
            return Long.valueOf(UTF_8.deserialize(json));
        }
    }

    @ImportAutoConfiguration({WaltzAutoConfiguration.class, DataSourceAutoConfiguration.class,
        DataSourceTransactionManagerAutoConfiguration.class, JdbcTemplateAutoConfiguration.class})
    static class Bank {
        @Bean
        ReadModel balances(JdbcTemplate jdbc) {
            return ReadModel.of(new Account(), (key, cents, connection) -> {
                if (jdbc.update("UPDATE balances SET cents = cents + ? WHERE account = ?", cents, key) == 0) {
                    jdbc.update("INSERT INTO balances VALUES (?, ?)", key, cents);
                }
            });
        }
    }

    long deposit(String key, long cents) {
        Entities<Long, Long> accounts = waltz.entities(new Account(), 4);
        accounts.decide(key, balance -> Changes.of(List.of(cents), null));
        waltz.awaitApplied(accounts, key);
        return jdbc.queryForObject("SELECT cents FROM balances WHERE account = ?", Long.class, key);
    }

    @BeforeEach
    void createTable() {
        jdbc.execute("CREATE TABLE IF NOT EXISTS balances (account VARCHAR(100) PRIMARY KEY, cents BIGINT NOT NULL)");
    }

    long depositOnce(String request, String key, long cents) {
        EntityRef<Long, Long> account = waltz.entities(new Account(), 4).entity(key);
        return waltz.decide(List.of(account), NamedRequest.of(request).storeAnswer(new Account()), context -> {
            context.change(account, cents);
            return context.state(account) + cents;
        });
    }

    @Test
    void aRepeatedRequestReachesTheReadModelOnce() {
        assertEquals(30, depositOnce("deposit-1", "bo", 30));
        RepeatedException repeat = assertThrows(RepeatedException.class, () -> depositOnce("deposit-1", "bo", 30));
        assertEquals(Optional.of(30L), repeat.answer(new Account()));
        EntityRef<Long, Long> account = waltz.entities(new Account(), 4).entity("bo");
        assertEquals(30, (long) waltz.decide(List.of(account), context -> context.state(account)));
        assertEquals(31, deposit("bo", 1));
    }

    @Test
    void aRequestReadsItsOwnDecisionAlsoAfterARepair() {
        assertEquals(100, deposit("ada", 100));
        Entities<Long, Long> accounts = waltz.entities(new Account(), 4);
        Draft mistake = new Draft("{cents: 20}").appendLock(new PartitionLocalLock("account", "ada"));
        long id = waltz.append(accounts.partition("ada"), mistake.event("account").label("key.0", "ada"));
        accounts.repair("ada", id, List.of(20L), "a typo");
        assertEquals(123, deposit("ada", 3));

        TransactionTemplate transaction = new TransactionTemplate(transactions);
        assertThrows(IllegalTransactionStateException.class,
            () -> transaction.executeWithoutResult(it -> waltz.awaitApplied(accounts, "ada")));
    }
}
