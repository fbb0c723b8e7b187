package hotel;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.Map;
import java.util.UUID;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import waltz.client.Draft;
import waltz.client.Job;
import waltz.client.JobTimer;
import waltz.client.PartitionLocalLock;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;
import waltz.client.Vault;
import waltz.spring.TransactionApplier;
import waltz.spring.WaltzTemplate;
import waltz.spring.WaltzWorker;

/** A service with a timer, a worker, a recurring job and erasure. {@code docs/spring.md} shows it. */
@Service
class Hotel implements TransactionApplier {
    @Autowired WaltzTemplate waltz;
    @Autowired Vault vault;
    @Autowired JdbcTemplate jdbc;
    @Autowired Mail mail;

    boolean hold(String room, String guest, String email) {
        return waltz.submit(room, builder -> decide(builder, room, guest, email)).transactionId().isPresent();
    }

    Void decide(TransactionBuilder builder, String room, String guest, String email) {
        if (jdbc.queryForList("SELECT room FROM hold WHERE room = ?", room).isEmpty()) {
            builder.set(new Draft(vault.encrypt(guest, email.getBytes(UTF_8))).event("held")
                .label("id", UUID.randomUUID().toString()).label("since", Instant.now().toString())
                .label("room", room).label("guest", guest).writeLock(new PartitionLocalLock("room", room))
                .followedBy(new JobTimer("expire", room).after(Duration.ofMinutes(15), new byte[0])));
        }
        return null;
    }

    @Override
    public void apply(Transaction transaction) {
        String data = new String(transaction.getData(), UTF_8);
        Map<String, String> labels = transaction.getLabels();
        switch (transaction.getEvent()) {
            case "held" -> jdbc.update("INSERT INTO hold VALUES (?, ?, ?, ?, ?)",
                labels.get("id"), OffsetDateTime.parse(labels.get("since")), labels.get("room"), labels.get("guest"),
                vault.decrypt(data).map(email -> new String(email, UTF_8)).orElse(null));
            case "expired" -> jdbc.update("DELETE FROM hold WHERE room = ?", data);
            case Vault.ERASED -> jdbc.update("UPDATE hold SET email = NULL WHERE guest = ?", data);
            default -> { }
        }
    }

    @WaltzWorker(name = "confirm", events = "held", key = "room", attempts = "${hotel.attempts:20}")
    void confirm(Job job) {
        jdbc.queryForList("SELECT email FROM hold WHERE room = ? AND email IS NOT NULL", String.class, job.key())
            .forEach(email -> mail.send(email, job.id()));
    }

    @WaltzWorker(name = "expire")
    void expire(Job job, TransactionBuilder result) {
        result.set(new Draft(job.key()).event("expired").writeLock(new PartitionLocalLock("room", job.key())));
    }

    @WaltzWorker(name = "report", cron = "0 0 6 * * *", zone = "Europe/Paris")
    void report(Job job) {
        mail.send("manager@example.com", job.id());
    }

    void forget(String guest) {
        vault.erase(guest);
    }
}
