# Prometheus alerts for Waltz. Each says what is wrong and what to do. One cause fires one alert: while partitions
# accept no appends, related alerts are suppressed. Durations assume a scrape interval of 15 seconds. The rules
# support any number of clusters and shards: each node names its cluster in waltz_node_info. The series of a node
# that is down disappear, so missing series count as zero.
groups:
  # Nodes have watched a fault for seconds before they report it, so these alerts fire right after the next scrape.
  - name: waltz-sick-nodes
    interval: 3s
    rules:
      - record: waltz:nodes_sick
        expr: max by (cluster, node, reason) (waltz_node_sick * on (job, instance, shard) group_left (cluster) waltz_node_info)
      - alert: WaltzNodeSick
        expr: waltz:nodes_sick
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.node }} of cluster {{ $labels.cluster }} is sick: {{ $labels.reason }}"
          action: "Other nodes take over its partitions. Repair it before you stop another node (docs/troubleshooting.md)."
      - alert: WaltzClientsBlocked
        expr: max by (cluster, node) (waltz_node_blocked_clients * on (job, instance, shard) group_left (cluster) waltz_node_info) unless on (cluster, node) waltz:nodes_sick
        labels: { severity: page, reason: clients }
        annotations:
          summary: "{{ $value }} clients can't reach node {{ $labels.node }} of cluster {{ $labels.cluster }}, but reach other nodes"
          action: "Check firewalls and the node's advertised address. Its partitions stay there until you run waltz admin server drain."
      - alert: WaltzDiskHangs
        expr: (waltz_disk_wait_seconds > 10) * on (job, instance, shard) group_left (cluster, node) waltz_node_info unless on (cluster, node) waltz:nodes_sick
        labels: { severity: page }
        annotations:
          summary: "A disk operation of node {{ $labels.node }} of cluster {{ $labels.cluster }} has not finished for {{ $value | humanizeDuration }}"
          action: "The node stays in service, because no healthy majority can replace it. Look for a cause that the nodes' disks share."
  - name: waltz
    rules:
      # Nodes that can be scraped.
      - record: waltz:nodes
        expr: count by (cluster) (waltz_node_info)
      # Nodes that have replicas, also if they are down.
      - record: waltz:nodes_with_replicas
        expr: count by (cluster, node) (label_replace(waltz_replica_joined * on (job, instance, shard) group_left (cluster) waltz_node_info, "node", "$1", "replica", "(.*)"))
      # Nodes that are down but were scraped within the last day, with their node ids. Discovery may have dropped a node's
      # target, as for a pod that can't be scheduled. Such a node is down unless it has a new address, or has no replicas
      # because it was removed on purpose.
      - record: waltz:nodes_down
        expr: (last_over_time(waltz_node_info[1d]) and on (job, instance) up == 0) or (last_over_time(waltz_node_info[1d]) unless on (job, instance) up unless on (cluster, node) waltz_node_info and on (cluster, node) waltz:nodes_with_replicas)
      # Partitions that take no appends: no node serves them, or most of their replicas are missing.
      - record: waltz:partitions_closed
        expr: max by (cluster) (waltz_cluster_partitions * on (job, instance, shard) group_left (cluster) waltz_node_info) - (sum by (cluster) (waltz_partition_quorum * on (job, instance, shard) group_left (cluster) waltz_node_info) or 0 * waltz:nodes)
      # Nodes that know no coordinator.
      - record: waltz:nodes_without_coordinator
        expr: count by (cluster) ((waltz_coordinator_synced == 0) * on (job, instance, shard) group_left (cluster) waltz_node_info)
      - alert: WaltzClusterGone
        expr: count by (cluster) (last_over_time(waltz_node_info[1d])) unless waltz:nodes
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "No node of cluster {{ $labels.cluster }} can be scraped any more"
          action: "Are its nodes down, or only out of Prometheus' reach? The alert ends a day after the last scrape."
      - alert: WaltzNothingScraped
        expr: absent(last_over_time(waltz_node_info[1d]))
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Prometheus has not scraped any Waltz node in the last day"
          action: "Check that the nodes are scrape targets and have health.listen set."
      - alert: WaltzPartitionNotServed
        expr: waltz:partitions_closed > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} partitions of cluster {{ $labels.cluster }} take no appends"
          action: "Bring back the nodes that are down. waltz admin cluster verify names the partitions and what each of them lacks."
      - alert: WaltzCoordinatorLost
        expr: waltz:nodes_without_coordinator unless on (cluster) waltz:partitions_closed > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} nodes of cluster {{ $labels.cluster }} have lost their coordinator"
          action: "Appends and failovers still work. Nothing else can be changed until the coordinator is back: a majority of the metadata voters, or etcd or ZooKeeper."
      - alert: WaltzNodeDown
        expr: max by (job, instance, cluster) (waltz:nodes_down and on (cluster) waltz:nodes) unless on (cluster) waltz:partitions_closed > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} of cluster {{ $labels.cluster }} is down, or can't be reached"
          action: "Start it again: it loses nothing. If its disk is lost, start it with an empty one, or replace the node (docs/operations.md)."
      - alert: WaltzNodeRestarts
        expr: resets(process_cpu_seconds_total[1h]) >= 3 and on (job, instance) waltz_node_info
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times within an hour"
          action: "The last lines of its log before each start say why it stopped."
      - alert: WaltzNodeHangs
        expr: waltz_loop_answered == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is running, but its event loop does not respond"
          action: "Look at its log, its processor and its disk. A restart loses no data."
      - alert: WaltzNodeNotReady
        expr: max by (job, instance, cluster) ((waltz_ready == 0) + on (job, instance, shard) group_left (cluster, node) waltz_node_info unless on (cluster, node) waltz:nodes_sick) unless on (cluster) waltz:partitions_closed > 0 unless on (cluster) waltz:nodes_without_coordinator
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has not been ready for two minutes"
          action: "GET /readyz on the node says what is missing."
      - alert: WaltzTwoInControl
        expr: sum by (cluster) (waltz_controls * on (job, instance, shard) group_left (cluster) waltz_node_info) > 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "More than one node of cluster {{ $labels.cluster }} believes that it assigns partitions"
          action: "Data is safe: one node's writes are refused. Check that both can reach the coordinator."
      - alert: WaltzReplicaStranded
        expr: max by (cluster) (waltz_cluster_replicas_missing{state="stranded"} * on (job, instance, shard) group_left (cluster) waltz_node_info) > 0 unless on (cluster) waltz:nodes_down unless on (cluster) waltz:nodes_sick
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} replicas of cluster {{ $labels.cluster }} are on missing disks, and no node can take their place"
          action: "Bring their nodes back with the disks that they had, or add a storage node."
      - alert: WaltzReplicaMissing
        expr: count by (cluster, node) (label_replace((1 - waltz_replica_joined == 1) * on (job, instance, shard) group_left (cluster) waltz_node_info, "node", "$1", "replica", "(.*)")) unless on (cluster, node) waltz:nodes_down unless on (cluster, node) waltz:nodes_sick unless on (cluster) waltz:partitions_closed > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} replicas on node {{ $labels.node }} of cluster {{ $labels.cluster }} are not in sync"
          action: "Check that node's log, or move the replicas to another node."
      - alert: WaltzReplicaBehind
        expr: count by (cluster, node) (label_replace((waltz_replica_lag_records > 100000 or waltz_replica_lag_seconds > 10 and waltz_replica_joined == 1) * on (job, instance, shard) group_left (cluster) waltz_node_info, "node", "$1", "replica", "(.*)")) unless on (cluster, node) waltz:nodes_down unless on (cluster, node) waltz:nodes_sick
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} replicas on node {{ $labels.node }} of cluster {{ $labels.cluster }} fall behind"
          action: "Compare the sync times of the nodes: this node's disk or network is slower."
      - alert: WaltzConsumerBehind
        expr: max by (cluster, consumer) (waltz_consumer_lag_seconds{consumer!~"erasures|worker(-state)?[.].*"} * on (job, instance, shard) group_left (cluster) waltz_node_info) > 3600
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Consumer {{ $labels.consumer }} of cluster {{ $labels.cluster }} is over an hour behind"
          action: "See whether it runs: nothing that it has not applied is trimmed by age or size. Remove it if it is gone for good."
      - alert: WaltzJobsWaiting
        expr: max by (cluster, consumer) (waltz_consumer_lag_seconds{consumer=~"worker[.].*"} * on (job, instance, shard) group_left (cluster) waltz_node_info) > 900
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The oldest job of {{ $labels.consumer }} in cluster {{ $labels.cluster }} has waited for over 15 minutes"
          action: "`waltz worker list` shows the backlog, and `waltz worker jobs NAME` each job's state and error. Start the worker, or retry or discard its parked jobs."
      - alert: WaltzServiceStalled
        expr: max by (cluster, application, name, transaction, cause) (waltz_service_stalled_seconds * on (job, instance, shard) group_left (cluster) waltz_node_info)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Service {{ $labels.application }} is stalled at transaction {{ $labels.transaction }} of partition {{ $labels.name }} in cluster {{ $labels.cluster }}: {{ $labels.cause }}"
          action: "`waltz status` and the console show the error to the role admin. See docs/troubleshooting.md#stalled-services."
      - alert: WaltzTimersOverdue
        expr: max by (cluster, worker) (waltz_worker_overdue_seconds * on (job, instance, shard) group_left (cluster) waltz_node_info) > 60
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "A timer of worker {{ $labels.worker }} in cluster {{ $labels.cluster }} is overdue by {{ $value | humanizeDuration }}"
          action: "`waltz worker list` shows whether a process runs the worker. Start one, or see what holds the timer up with `waltz worker jobs NAME`."
      - alert: WaltzTimersUnchecked
        expr: count by (job, instance) (waltz_worker_unreadable)
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} can't read some workers, so their overdue timers fire no alert"
          action: "The node's log says why. If access is denied, name the node's certificate in access.nodes."
      - alert: WaltzArchiveFails
        expr: sum by (job, instance) (increase(waltz_archive_failed_writes_total[3m])) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} can't write the archive"
          action: "Its log says why. Nodes trim nothing that the archive lacks, so their disks fill meanwhile."
      - alert: WaltzDamage
        expr: sum by (job, instance) (waltz_stored_damaged_records) > 0
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} can't read {{ $value }} records"
          action: "They are repaired from other replicas automatically. If this persists, replace the disk."
      - alert: WaltzJournalSuspect
        expr: max by (job, instance) (waltz_journal_suspect) == 1
        labels: { severity: page }
        annotations:
          summary: "The journal of {{ $labels.instance }} lost entries"
          action: "Its replicas no longer count towards a quorum. Once `waltz admin cluster verify` finds that quorums have joined, start the node with an empty data directory: the cluster rebuilds the replicas there."
      - alert: WaltzDiskFull
        expr: max by (job, instance) (waltz_storage_full) == 1
        labels: { severity: page }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full: it takes no more records"
          action: "Give it more space, or trim partitions (docs/operations.md)."
      - alert: WaltzDiskFills
        expr: min by (job, instance) (waltz_disk_free_bytes / waltz_disk_size_bytes) < 0.1 unless on (job, instance) waltz_storage_full == 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The disk of {{ $labels.instance }} is over 90% full"
          action: "A node whose disk is full takes no records. Trim, or give it more space."
      - alert: WaltzCertificateEnds
        expr: waltz_certificate_expiry_timestamp_seconds - time() < 0.1 * (waltz_certificate_expiry_timestamp_seconds - waltz_certificate_issued_timestamp_seconds)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Renew the file: the node reloads it without a restart. Peers refuse an expired certificate."
      - alert: WaltzKafkaOffsetsFull
        expr: sum by (job, instance) (increase(waltz_kafka_refused_commits_total[15m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} refuses commits of Kafka groups, because their log's share of offsets is full"
          action: "The node's log names the topic. Delete groups that are no longer used, or set kafka.offsets_retention."
      - alert: WaltzSlowSync
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(waltz_journal_sync_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The p99 journal sync time of {{ $labels.instance }} is over 0.5 s"
          action: "Look at the disk, and at who else uses it."
      - alert: WaltzSlowCommits
        expr: count by (cluster) (histogram_quantile(0.99, sum by (cluster, partition, le) (rate(waltz_commit_latency_seconds_bucket[5m]) * on (job, instance, shard) group_left (cluster) waltz_node_info)) > 1)
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The p99 commit latency of {{ $value }} partitions of cluster {{ $labels.cluster }} is over 1 s"
          action: "Compare sync times and lags of their replicas."
      - alert: WaltzSessionsEnd
        expr: count by (cluster) (sum by (cluster, partition) (increase(waltz_sessions_ended_total[10m]) * on (job, instance, shard) group_left (cluster) waltz_node_info) > 5)
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} partitions of cluster {{ $labels.cluster }} have lost their session repeatedly"
          action: "The log of their server says why each session ended."
      - alert: WaltzBusy
        expr: count by (cluster) (sum by (cluster, partition) (rate(waltz_appends_refused_total{reason="busy"}[5m]) * on (job, instance, shard) group_left (cluster) waltz_node_info) > 1)
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} partitions of cluster {{ $labels.cluster }} get more appends than they can replicate"
          action: "Find the slow replica, or spread the load over more partitions."
      - alert: WaltzCallsFail
        expr: sum by (job, kind) (rate(waltz_client_failed_total[5m]) + rate(waltz_client_in_doubt_total[5m])) > 0.1 * sum by (job, kind) (rate(waltz_client_commits_total[5m]))
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The service {{ $labels.job }} has over one failed {{ $labels.kind }} call for ten that commit"
          action: "The service's log has the errors. If they are timeouts, run waltz status."
      - alert: WaltzSlowEntityCalls
        expr: histogram_quantile(0.99, sum by (job, le) (rate(waltz_client_entity_call_duration_seconds_bucket[5m]))) > 5
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The p99 latency of calls on entities in the service {{ $labels.job }} is over 5 s"
          action: "If loads are slow too, give the type snapshots or a larger cache. Otherwise an entity is busy."
