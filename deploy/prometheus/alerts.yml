# Alerts on Waltz, for Prometheus. Each says what is wrong, and what to do. One cause makes one alert: where
# partitions take no appends, what follows from that or leads to it is not told beside it. The times are for nodes
# that are scraped every 15 seconds. Any number of clusters may be scraped, and nodes of any number of shards: each
# names its cluster in waltz_node_info. What a node that is down exported is gone, so series that may be missing are
# counted as none.
groups:
  - name: waltz
    rules:
      # Nodes that can be scraped.
      - record: waltz:nodes
        expr: count by (cluster) (waltz_node_info)
      # Nodes that can't be any more, but could within a day, with the numbers that they have in the cluster.
      - record: waltz:nodes_down
        expr: last_over_time(waltz_node_info[1d]) and on (job, instance) up == 0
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
          summary: "Prometheus has scraped no node of Waltz for a day, or never"
          action: "Does it know the nodes, and do they run with health.listen?"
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
          action: "Appends go on, and other nodes take over from lost ones. Nothing else can be changed until the coordinator is back: most of the nodes that keep the cluster's record, or etcd or ZooKeeper."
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
          action: "The last lines of its log before each start say why it ended."
      - alert: WaltzNodeHangs
        expr: waltz_loop_answered == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} runs, and its loop does not answer"
          action: "Look at its log, its processor and its disk. Started again, it loses nothing."
      - alert: WaltzNodeNotReady
        expr: max by (job, instance, cluster) ((waltz_ready == 0) + on (job, instance, shard) group_left (cluster) waltz_node_info) unless on (cluster) waltz:partitions_closed > 0 unless on (cluster) waltz:nodes_without_coordinator
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has not been ready for two minutes"
          action: "GET /readyz of it says what is missing."
      - alert: WaltzTwoInControl
        expr: sum by (cluster) (waltz_controls * on (job, instance, shard) group_left (cluster) waltz_node_info) > 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "More than one node of cluster {{ $labels.cluster }} believes that it assigns partitions"
          action: "It does no harm: one of them is refused. See whether it can reach the coordinator."
      - alert: WaltzReplicaStranded
        expr: max by (cluster) (waltz_cluster_replicas_missing{state="stranded"} * on (job, instance, shard) group_left (cluster) waltz_node_info) > 0 unless on (cluster) waltz:nodes_down
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} replicas of cluster {{ $labels.cluster }} are on missing disks, and no node can take their place"
          action: "Bring their nodes back with the disks that they had, or add a storage node."
      - alert: WaltzReplicaMissing
        expr: count by (cluster, node) (label_replace((1 - waltz_replica_joined == 1) * on (job, instance, shard) group_left (cluster) waltz_node_info, "node", "$1", "replica", "(.*)")) unless on (cluster, node) waltz:nodes_down unless on (cluster) waltz:partitions_closed > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} replicas on node {{ $labels.node }} of cluster {{ $labels.cluster }} do not count"
          action: "Look at the log of that node. Or give the replicas to another one."
      - alert: WaltzReplicaBehind
        expr: count by (cluster, node) (label_replace((waltz_replica_lag_records > 100000) * on (job, instance, shard) group_left (cluster) waltz_node_info, "node", "$1", "replica", "(.*)")) unless on (cluster, node) waltz:nodes_down
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} replicas on node {{ $labels.node }} of cluster {{ $labels.cluster }} fall behind"
          action: "Compare the sync times of the nodes: its disk or its network is slower."
      - alert: WaltzConsumerBehind
        expr: max by (cluster, consumer) (waltz_consumer_lag_seconds * on (job, instance, shard) group_left (cluster) waltz_node_info) > 3600
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Consumer {{ $labels.consumer }} of cluster {{ $labels.cluster }} is over an hour behind"
          action: "See whether it runs: nothing that it has not applied is trimmed by age or size. Remove it if it is gone for good."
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
          action: "They are repaired from other replicas by themselves. If this stays, replace the disk."
      - alert: WaltzJournalSuspect
        expr: max by (job, instance) (waltz_journal_suspect) == 1
        labels: { severity: page }
        annotations:
          summary: "The journal of {{ $labels.instance }} lost entries"
          action: "Its replicas don't count any more. Once `waltz admin cluster verify` finds that quorums have joined, start the node with an empty data directory: the cluster makes them anew there."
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
          summary: "The disk of {{ $labels.instance }} is nine tenths full"
          action: "A node whose disk is full takes no records. Trim, or give it more room."
      - alert: WaltzCertificateEnds
        expr: waltz_certificate_expiry_timestamp_seconds - time() < 0.1 * (waltz_certificate_expiry_timestamp_seconds - waltz_certificate_issued_timestamp_seconds)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          action: "Renew the file: the node takes it up without a restart. Nobody accepts a certificate that has ended."
      - alert: WaltzSlowSync
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(waltz_journal_sync_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "One of a hundred batches of {{ $labels.instance }} takes over half a second to be durable"
          action: "Look at the disk, and at who else uses it."
      - alert: WaltzSlowCommits
        expr: count by (cluster) (histogram_quantile(0.99, sum by (cluster, partition, le) (rate(waltz_commit_latency_seconds_bucket[5m]) * on (job, instance, shard) group_left (cluster) waltz_node_info)) > 1)
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "One of a hundred records of {{ $value }} partitions of cluster {{ $labels.cluster }} takes over a second to be committed"
          action: "Compare sync times and lags of their replicas."
      - alert: WaltzSessionsEnd
        expr: count by (cluster) (sum by (cluster, partition) (increase(waltz_sessions_ended_total[10m]) * on (job, instance, shard) group_left (cluster) waltz_node_info) > 5)
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} partitions of cluster {{ $labels.cluster }} have lost their session again and again"
          action: "The log of their server says why each of them ended."
      - alert: WaltzBusy
        expr: count by (cluster) (sum by (cluster, partition) (rate(waltz_appends_refused_total{reason="busy"}[5m]) * on (job, instance, shard) group_left (cluster) waltz_node_info) > 1)
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} partitions of cluster {{ $labels.cluster }} get more than they can replicate"
          action: "Find the slow replica, or spread the load over more partitions."
