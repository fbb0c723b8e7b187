package waltz.spring;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import waltz.client.ClientHealth;

/**
 * What the health contributor reports. It needs no request to the cluster, and no class of a particular Actuator.
 *
 * @param status the code of one of Actuator's statuses
 */
record WaltzHealth(String status, Map<String, Object> details) {
    static WaltzHealth of(WaltzLifecycle lifecycle) {
        StarterClient client = lifecycle.clientIfRunning();
        if (client == null) {
            return new WaltzHealth("OUT_OF_SERVICE", Map.of("problem", "the client is not running"));
        }
        if (lifecycle.isRebuild()) {
            return new WaltzHealth("OUT_OF_SERVICE", Map.of("problem", "this process is a rebuild"));
        }
        ClientHealth health = client.getHealth();
        List<String> stopped = lifecycle.workers().stopped();
        Map<String, Object> details = new LinkedHashMap<>();
        String status = "UP";
        if (!health.healthy()) {
            status = "DOWN";
            details.put("problem", health.problem());
        } else if (!stopped.isEmpty()) {
            status = "OUT_OF_SERVICE";
            details.put("problem", "these workers are not running: " + String.join(", ", stopped));
        }
        Map<String, String> workers = client.getWorkerProblems();
        if (!workers.isEmpty()) {
            details.put("workers", workers);
        }
        Map<Integer, Object> partitions = new LinkedHashMap<>();
        health.partitions().forEach(partition -> partitions.put(partition.id(), detailsOf(partition)));
        details.put("connected", health.connected());
        details.put("partitions", partitions);
        return new WaltzHealth(status, details);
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
