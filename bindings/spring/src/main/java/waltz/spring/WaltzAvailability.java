package waltz.spring;

import java.util.HashMap;
import java.util.Map;
import org.springframework.boot.availability.ApplicationAvailabilityBean;
import org.springframework.boot.availability.AvailabilityState;
import org.springframework.boot.availability.ReadinessState;
import waltz.client.ClientHealth;

/**
 * Keeps the application from being ready until its database has caught up with the log. After that, Waltz no longer
 * affects readiness: an outage would otherwise take all instances out of service, although they can still read.
 */
final class WaltzAvailability extends ApplicationAvailabilityBean {
    private final WaltzLifecycle lifecycle;
    /** The client that the other fields are about. A restart of the context brings another one. */
    private StarterClient watched;
    /** Where each partition ended when it was first seen ready. A busy log's current end may never be reached. */
    private final Map<Integer, Long> targets = new HashMap<>();
    private boolean hasCaughtUp;

    WaltzAvailability(WaltzLifecycle lifecycle) {
        this.lifecycle = lifecycle;
    }

    @Override
    public <S extends AvailabilityState> S getState(Class<S> type) {
        S state = super.getState(type);
        return state == ReadinessState.ACCEPTING_TRAFFIC && !hasCaughtUp() ? type.cast(ReadinessState.REFUSING_TRAFFIC)
            : state;
    }

    private synchronized boolean hasCaughtUp() {
        StarterClient client = lifecycle.clientIfRunning();
        if (client != watched) {
            watched = client;
            targets.clear();
            hasCaughtUp = client != null && client.callbacks() == null;
        }
        if (client != null && !hasCaughtUp) {
            ClientHealth health = client.getHealth();
            hasCaughtUp = health.connected();
            health.partitions().forEach(partition -> hasCaughtUp &= hasReachedTarget(partition));
        }
        return hasCaughtUp;
    }

    private boolean hasReachedTarget(ClientHealth.Partition partition) {
        if (partition.state() != ClientHealth.State.READY || partition.end().isEmpty()) {
            return false;
        }
        long target = targets.computeIfAbsent(partition.id(), id -> partition.end().getAsLong());
        return partition.applied().orElse(Long.MIN_VALUE) >= target;
    }
}
