package shop;

import java.io.IOException;
import java.util.StringJoiner;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;
import tools.jackson.databind.json.JsonMapper;
import waltz.client.Draft;
import waltz.client.Job;
import waltz.client.PartitionLocalLock;
import waltz.client.TransactionBuilder;
import waltz.spring.WaltzWorker;

/**
 * The workers. Each handler runs at least once, and what it appends is committed exactly once. A handler that has read
 * keeps its connection while it sends mail, so only a few of them run at a time.
 */
@Component
record Jobs(MovementRepository movements, StockRepository stocks, Mail mail, JsonMapper json,
    @Value("${shop.manager}") String manager) {

    /** If a payment or cancellation commits first, this result is dropped. */
    @WaltzWorker(name = "expire")
    void expire(Job job, TransactionBuilder result) {
        result.set(new Draft(job.transaction().getData()).event(Shop.EXPIRED));
    }

    @WaltzWorker(name = "confirm", events = Shop.PAID, concurrency = "3")
    void confirm(Job job, TransactionBuilder result) throws IOException, InterruptedException {
        Item item = json.readValue(job.transaction().getData(), Item.class).withEmail(null);
        // The row has the decrypted address, unless the customer was erased.
        String email = movements.find(Shop.PAID, item).orElseThrow().item().email();
        if (email != null) {
            mail.send(email, "Thank you for paying order " + item.reference() + ".", job.id());
        }
        result.set(record(job, json.writeValueAsBytes(item), Shop.CONFIRMED));
    }

    @WaltzWorker(name = "report", cron = "${shop.report-cron}", concurrency = "1")
    void report(Job job, TransactionBuilder result) throws IOException, InterruptedException {
        StringJoiner text = new StringJoiner("\n", "In stock:\n", "");
        stocks.findAll().forEach(stock -> text.add(stock.product() + ": " + stock.quantity()));
        mail.send(manager, text.toString(), job.id());
        result.set(record(job, job.transaction().getData(), Shop.REPORTED));
    }

    /** A result that follows a read needs a lock. Nothing can outdate the record of a mail, so it has its own. */
    private static Draft record(Job job, byte[] data, String event) {
        return new Draft(data).event(event).writeLock(new PartitionLocalLock(event, job.id()));
    }
}
