package waltz.spring;

import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;

/** Reports {@link WaltzHealth} to the Actuator of Spring Boot 4. */
final class WaltzHealthIndicator implements HealthIndicator {
    private final WaltzLifecycle lifecycle;

    WaltzHealthIndicator(WaltzLifecycle lifecycle) {
        this.lifecycle = lifecycle;
    }

    @Override
    public Health health() {
        WaltzHealth health = WaltzHealth.of(lifecycle);
        return Health.status(health.status()).withDetails(health.details()).build();
    }
}
