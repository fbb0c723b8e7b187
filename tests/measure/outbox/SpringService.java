import javax.sql.DataSource;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import waltz.client.ReadModel;
import waltz.client.Serializer;
import waltz.spring.TransactionApplier;
import waltz.spring.WaltzTemplate;

/** The transfer service with Spring Boot and JdbcTemplate: with an outbox, and in the three ways of Waltz. */
@Configuration(proxyBeanMethods = false)
@EnableAutoConfiguration(excludeName = {
    "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration",
    "org.springframework.boot.data.jpa.autoconfigure.DataJpaRepositoriesAutoConfiguration"})
public class SpringService {
    private static TransactionApplier applier(JdbcTemplate rows) {
        return transaction -> {
            String[] accounts = transaction.getTransactionData(Serializer.UTF_8).split(" ");
            post(rows, Integer.parseInt(accounts[0]), Integer.parseInt(accounts[1]));
        };
    }

    private static Instance.Transfer withWaltz(ApplicationContext context, int partition) {
        WaltzTemplate waltz = context.getBean(WaltzTemplate.class);
        JdbcTemplate rows = context.getBean(JdbcTemplate.class);
        waltz.client().flushTransactions();
        return (payer, payee) -> waltz.submit(partition, builder -> {
            if (canPay(rows, Instance.READ, payer)) {
                builder.set(Instance.draft(payer, payee));
            }
            return null;
        });
    }

    private static Instance.Transfer withOutbox(DataSource pool) {
        JdbcTemplate rows = new JdbcTemplate(pool);
        TransactionTemplate transactions = new TransactionTemplate(new JdbcTransactionManager(pool));
        return (payer, payee) -> transactions.executeWithoutResult(status -> {
            if (canPay(rows, Instance.READ + " FOR UPDATE", payer)) {
                post(rows, payer, payee);
                rows.update(Instance.PUBLISH, payer + " " + payee);
            }
        });
    }

    private static boolean canPay(JdbcTemplate rows, String query, int payer) {
        Instance.DECISIONS.increment();
        return rows.queryForObject(query, Long.class, payer) > 0;
    }

    private static void post(JdbcTemplate rows, int payer, int payee) {
        rows.update(Instance.POST, -1, payer);
        rows.update(Instance.POST, 1, payee);
    }

    private static Instance.Transfer open(String nodes, Instance.Settings settings) {
        if (settings.kind().equals("outbox")) {
            return withOutbox(settings.pool());
        }
        SpringApplicationBuilder application = new SpringApplicationBuilder(SpringService.class)
            .properties("waltz.database.owned-tables=accounts")
            .initializers((GenericApplicationContext beans) -> registerBeans(beans, settings));
        switch (settings.kind()) {
            case "waltz" -> application.properties("waltz.database.events=*", "waltz.database.trials=false");
            case "trials" -> application.properties("waltz.database.events=*");
            default -> application.properties("waltz.client.log=" + settings.database());
        }
        if (settings.timeoutMillis() > 0) {
            application.properties("waltz.timeout=" + settings.timeoutMillis() + "ms");
        }
        ApplicationContext context = settings.own(application.run("--waltz.client.server=" + nodes,
            "--waltz.client.partitions=" + settings.partition(), "--spring.main.banner-mode=off",
            "--logging.level.root=off"));
        WaltzTemplate waltz = context.getBean(WaltzTemplate.class);
        return switch (settings.kind()) {
            case "entities", "unread" -> Accounts.transfers(waltz.entities(new Accounts(), 1), settings);
            case "read-model" -> {
                waltz.client().flushTransactions();
                yield Accounts::refuseTransfer;
            }
            default -> withWaltz(context, settings.partition());
        };
    }

    private static void registerBeans(GenericApplicationContext beans, Instance.Settings settings) {
        beans.registerBean(DataSource.class, settings::pool);
        switch (settings.kind()) {
            case "waltz", "trials" ->
                beans.registerBean(TransactionApplier.class, () -> applier(beans.getBean(JdbcTemplate.class)));
            case "read-model" -> beans.registerBean(ReadModel.class, Accounts::readModel);
            default -> { }
        }
    }

    /** Takes the nodes. */
    public static void main(String[] arguments) throws Exception {
        Instance.serve(settings -> open(arguments[0], settings));
    }
}
