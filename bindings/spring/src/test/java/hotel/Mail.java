package hotel;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** Stands for another system, which ignores a repeated idempotency key. */
final class Mail {
    private final Map<String, String> recipients = new ConcurrentHashMap<>();

    void send(String recipient, String idempotencyKey) {
        recipients.put(idempotencyKey, recipient);
    }

    long countTo(String recipient) {
        return recipients.values().stream().filter(recipient::equals).count();
    }
}
