package conformance;

import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.core.JdbcTemplate;
import waltz.client.Transaction;

/** Uses a Spring Data repository. */
@Profile("jpa")
class JpaRows implements Rows {
    private final AppliedRepository repository;
    private final JdbcTemplate jdbc;

    JpaRows(AppliedRepository repository, JdbcTemplate jdbc) {
        this.repository = repository;
        this.jdbc = jdbc;
    }

    @Override
    public void insert(Transaction transaction, String note) {
        repository.save(new Applied(transaction, note));
    }

    /** JPA has no savepoints, so these are statements. Hibernate inserts a row with a generated key at once. */
    @Override
    public void insertInSavepoints(Transaction transaction) {
        jdbc.execute("SAVEPOINT one");
        insert(transaction, "outer");
        jdbc.execute("SAVEPOINT two");
        insert(transaction, "inner");
        jdbc.execute("ROLLBACK TO SAVEPOINT two");
        jdbc.execute("RELEASE SAVEPOINT one");
    }

    @Override
    public long count(int partition) {
        return repository.countByPartitionId(partition);
    }
}
