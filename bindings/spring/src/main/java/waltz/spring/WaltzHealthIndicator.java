package waltz.spring;

import java.util.LinkedHashMap;
import java.util.Map;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import waltz.client.ClientHealth;

/** Reports the client's health to Spring Boot Actuator, without a request to the cluster. */
final class WaltzHealthIndicator implements HealthIndicator {
    private final WaltzLifecycle lifecycle;

    WaltzHealthIndicator(WaltzLifecycle lifecycle) {
        this.lifecycle = lifecycle;
    }

    @Override
    public Health health() {
        WaltzLifecycle.Running running = lifecycle.running();
        if (running == null) {
            return Health.outOfService().withDetail("problem", "the client is not running").build();
        }
        ClientHealth client = running.client().getHealth();
        Map<Integer, Object> partitions = new LinkedHashMap<>();
        client.partitions().forEach(partition -> partitions.put(partition.id(), detailsOf(partition)));
        Health.Builder health = client.healthy() ? Health.up() : Health.down().withDetail("problem", client.problem());
        Map<String, String> workers = running.client().getWorkerProblems();
        if (!workers.isEmpty()) {
            health.withDetail("workers", workers);
        }
        return health.withDetail("connected", client.connected()).withDetail("partitions", partitions).build();
    }

    private static Map<String, Object> detailsOf(ClientHealth.Partition partition) {
        Map<String, Object> details = new LinkedHashMap<>();
        details.put("state", partition.state().name());
        partition.applied().ifPresent(mark -> details.put("applied", mark));
        partition.lag().ifPresent(lag -> details.put("lag", lag));
        if (partition.problem() != null) {
            details.put("problem", partition.problem());
        }
        return details;
    }
}
