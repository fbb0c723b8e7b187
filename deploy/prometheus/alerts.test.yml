# Tests the alerts with running and missing nodes: promtool test rules FILE
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: two clusters that are well alert nobody
    interval: 15s
    input_series:
      - { series: 'up{job="waltz", instance="a:1"}', values: "1x40" }
      - { series: 'up{job="waltz", instance="b:1"}', values: "1x40" }
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x40" }
      - { series: 'waltz_node_info{job="waltz", instance="b:1", node="1", cluster="b"}', values: "1x40" }
      - { series: 'waltz_controls{job="waltz", instance="a:1"}', values: "1x40" }
      - { series: 'waltz_controls{job="waltz", instance="b:1"}', values: "1x40" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:1"}', values: "2x40" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="b:1"}', values: "1x40" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:1", partition="0"}', values: "1x40" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:1", partition="1"}', values: "1x40" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="b:1", partition="0"}', values: "1x40" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 10m, exp_samples: [] }

  - name: a cluster whose nodes are all down is missed, and the other one is not
    interval: 15s
    input_series:
      - { series: 'up{job="waltz", instance="a:1"}', values: "1x10 0x30" }
      - { series: 'up{job="waltz", instance="b:1"}', values: "1x40" }
      - { series: 'up{job="other", instance="c:1"}', values: "0x40" }
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x10 stale" }
      - { series: 'waltz_node_info{job="waltz", instance="b:1", node="1", cluster="b"}', values: "1x40" }
    promql_expr_test:
      - expr: count by (alertname, cluster, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="WaltzClusterGone", cluster="a"}', value: 1 }

  - name: replicas whose place no node can take are told of, and others are not
    interval: 15s
    input_series:
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x80" }
      - { series: 'waltz_node_info{job="waltz", instance="b:1", node="1", cluster="b"}', values: "1x80" }
      - { series: 'waltz_cluster_replicas_missing{job="waltz", instance="a:1", state="stranded"}', values: "2x80" }
      - { series: 'waltz_cluster_replicas_missing{job="waltz", instance="b:1", state="stranded"}', values: "0x80" }
      - { series: 'waltz_cluster_replicas_missing{job="waltz", instance="b:1", state="waiting"}', values: "2x80" }
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="WaltzReplicaStranded", cluster="a"}', value: 1 }

  - name: where no node was ever scraped somebody is told
    interval: 15s
    input_series:
      - { series: 'up{job="other", instance="c:1"}', values: "1x40" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="WaltzNothingScraped"}', value: 1 }

  - name: a cluster without any server, and one with two controllers
    interval: 15s
    input_series:
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x40" }
      - { series: 'waltz_node_info{job="waltz", instance="b:1", node="1", cluster="b"}', values: "1x40" }
      - { series: 'waltz_node_info{job="waltz", instance="b:2", node="2", cluster="b"}', values: "1x40" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:1"}', values: "2x40" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="b:1"}', values: "1x40" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="b:1", partition="0"}', values: "1x40" }
      - { series: 'waltz_controls{job="waltz", instance="b:1"}', values: "1x40" }
      - { series: 'waltz_controls{job="waltz", instance="b:2"}', values: "1x40" }
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="WaltzPartitionNotServed", cluster="a"}', value: 1 }
          - { labels: '{alertname="WaltzTwoInControl", cluster="b"}', value: 1 }

  - name: of two nodes that die with most replicas of everything, one page tells
    interval: 15s
    input_series:
      - { series: 'up{job="waltz", instance="a:1"}', values: "1x80" }
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x80" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:1"}', values: "8x80" }
      - { series: 'waltz_ready{job="waltz", instance="a:1"}', values: "1x10 0x70" }
      - { series: 'waltz_coordinator_synced{job="waltz", instance="a:1"}', values: "1x10 0x70" }
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1001", cluster="a", shard="1"}', values: "1x80" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:1", shard="1"}', values: "8x80" }
      - { series: 'waltz_ready{job="waltz", instance="a:1", shard="1"}', values: "1x10 0x70" }
      - { series: 'waltz_coordinator_synced{job="waltz", instance="a:1", shard="1"}', values: "1x10 0x70" }
      - { series: 'up{job="waltz", instance="a:2"}', values: "1x10 0x70" }
      - { series: 'waltz_node_info{job="waltz", instance="a:2", node="2", cluster="a"}', values: "1x10 stale" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:2"}', values: "8x10 stale" }
      - { series: 'waltz_ready{job="waltz", instance="a:2"}', values: "1x10 stale" }
      - { series: 'waltz_coordinator_synced{job="waltz", instance="a:2"}', values: "1x10 stale" }
      - { series: 'waltz_node_info{job="waltz", instance="a:2", node="1002", cluster="a", shard="1"}', values: "1x10 stale" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:2", shard="1"}', values: "8x10 stale" }
      - { series: 'waltz_ready{job="waltz", instance="a:2", shard="1"}', values: "1x10 stale" }
      - { series: 'waltz_coordinator_synced{job="waltz", instance="a:2", shard="1"}', values: "1x10 stale" }
      - { series: 'up{job="waltz", instance="a:3"}', values: "1x10 0x70" }
      - { series: 'waltz_node_info{job="waltz", instance="a:3", node="3", cluster="a"}', values: "1x10 stale" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:3"}', values: "8x10 stale" }
      - { series: 'waltz_ready{job="waltz", instance="a:3"}', values: "1x10 stale" }
      - { series: 'waltz_coordinator_synced{job="waltz", instance="a:3"}', values: "1x10 stale" }
      - { series: 'waltz_node_info{job="waltz", instance="a:3", node="1003", cluster="a", shard="1"}', values: "1x10 stale" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:3", shard="1"}', values: "8x10 stale" }
      - { series: 'waltz_ready{job="waltz", instance="a:3", shard="1"}', values: "1x10 stale" }
      - { series: 'waltz_coordinator_synced{job="waltz", instance="a:3", shard="1"}', values: "1x10 stale" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:1", partition="0"}', values: "1x10 0x70" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="0", replica="2"}', values: "1x10 0x70" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="0", replica="1003"}', values: "1x10 0x70" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:1", partition="1"}', values: "1x10 0x70" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="1", replica="2"}', values: "1x10 0x70" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="1", replica="1003"}', values: "1x10 0x70" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:1", partition="2"}', values: "1x10 0x70" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="2", replica="2"}', values: "1x10 0x70" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="2", replica="1003"}', values: "1x10 0x70" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:1", partition="3"}', values: "1x10 0x70" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="3", replica="2"}', values: "1x10 0x70" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="3", replica="1003"}', values: "1x10 0x70" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:2", partition="4", shard="1"}', values: "1x10 stale" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:2", partition="5", shard="1"}', values: "1x10 stale" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:2", partition="6", shard="1"}', values: "1x10 stale" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:2", partition="7", shard="1"}', values: "1x10 stale" }
    promql_expr_test:
      - expr: count by (alertname, cluster, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="WaltzPartitionNotServed", cluster="a"}', value: 1 }
      - expr: waltz:partitions_closed
        eval_time: 15m
        exp_samples:
          - { labels: 'waltz:partitions_closed{cluster="a"}', value: 8 }

  - name: of a node that dies alone, one page tells, and none of its replicas
    interval: 15s
    input_series:
      - { series: 'up{job="waltz", instance="a:1"}', values: "1x80" }
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x80" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:1"}', values: "2x80" }
      - { series: 'waltz_ready{job="waltz", instance="a:1"}', values: "1x80" }
      - { series: 'waltz_coordinator_synced{job="waltz", instance="a:1"}', values: "1x80" }
      - { series: 'up{job="waltz", instance="a:2"}', values: "1x10 0x70" }
      - { series: 'waltz_node_info{job="waltz", instance="a:2", node="2", cluster="a"}', values: "1x10 stale" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:2"}', values: "2x10 stale" }
      - { series: 'waltz_ready{job="waltz", instance="a:2"}', values: "1x10 stale" }
      - { series: 'waltz_coordinator_synced{job="waltz", instance="a:2"}', values: "1x10 stale" }
      - { series: 'up{job="waltz", instance="a:3"}', values: "1x80" }
      - { series: 'waltz_node_info{job="waltz", instance="a:3", node="3", cluster="a"}', values: "1x80" }
      - { series: 'waltz_cluster_partitions{job="waltz", instance="a:3"}', values: "2x80" }
      - { series: 'waltz_ready{job="waltz", instance="a:3"}', values: "1x80" }
      - { series: 'waltz_coordinator_synced{job="waltz", instance="a:3"}', values: "1x80" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:1", partition="0"}', values: "1x80" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="0", replica="2"}', values: "1x10 0x70" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="0", replica="3"}', values: "1x80" }
      - { series: 'waltz_partition_quorum{job="waltz", instance="a:1", partition="1"}', values: "1x80" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="1", replica="2"}', values: "1x10 0x70" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="1", replica="3"}', values: "1x80" }
    promql_expr_test:
      - expr: count by (alertname, cluster, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="WaltzNodeDown", cluster="a", instance="a:2"}', value: 1 }

  - name: a node whose target disappears pages within three minutes, unless it has moved or was removed
    interval: 15s
    input_series:
      - { series: 'up{job="waltz", instance="a:1"}', values: "1x80" }
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x80" }
      - { series: 'up{job="waltz", instance="a:2"}', values: "1x10 stale" }
      - { series: 'waltz_node_info{job="waltz", instance="a:2", node="2", cluster="a"}', values: "1x10 stale" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="0", replica="2"}', values: "1x10 0x70" }
      - { series: 'up{job="waltz", instance="a:3"}', values: "1x10 stale" }
      - { series: 'waltz_node_info{job="waltz", instance="a:3", node="3", cluster="a"}', values: "1x10 stale" }
      - { series: 'up{job="waltz", instance="moved:3"}', values: "_x12 1x68" }
      - { series: 'waltz_node_info{job="waltz", instance="moved:3", node="3", cluster="a"}', values: "_x12 1x68" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="0", replica="3"}', values: "1x80" }
      - { series: 'up{job="waltz", instance="a:4"}', values: "1x10 stale" }
      - { series: 'waltz_node_info{job="waltz", instance="a:4", node="4", cluster="a"}', values: "1x10 stale" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="0", replica="4"}', values: "1x5 stale" }
    promql_expr_test:
      - expr: count by (alertname, cluster, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m30s
        exp_samples:
          - { labels: '{alertname="WaltzNodeDown", cluster="a", instance="a:2"}', value: 1 }

  - name: nodes that start again and again, and certificates that end, are told of
    interval: 15s
    input_series:
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x80" }
      - { series: 'waltz_node_info{job="waltz", instance="a:2", node="2", cluster="a"}', values: "1x80" }
      - { series: 'process_cpu_seconds_total{job="waltz", instance="a:1"}', values: "9 1 9 1 9 1 1x74" }
      - { series: 'process_cpu_seconds_total{job="waltz", instance="a:2"}', values: "9 1 9 9x77" }
      - { series: 'waltz_certificate_issued_timestamp_seconds{job="waltz", instance="a:1"}', values: "0x80" }
      - { series: 'waltz_certificate_expiry_timestamp_seconds{job="waltz", instance="a:1"}', values: "90000x80" }
      - { series: 'waltz_certificate_issued_timestamp_seconds{job="waltz", instance="a:2"}', values: "0x80" }
      - { series: 'waltz_certificate_expiry_timestamp_seconds{job="waltz", instance="a:2"}', values: "900x80" }
    promql_expr_test:
      - expr: count by (alertname, cluster, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="WaltzNodeRestarts", instance="a:1"}', value: 1 }
          - { labels: '{alertname="WaltzCertificateEnds", instance="a:2"}', value: 1 }

  - name: an archive that stays away is told of, and one that failed once is not
    interval: 15s
    input_series:
      - { series: 'waltz_archive_failed_writes_total{job="waltz", instance="a:1"}', values: "0+1x40" }
      - { series: 'waltz_archive_failed_writes_total{job="waltz", instance="a:2"}', values: "0 1x40" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="WaltzArchiveFails", alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{instance="a:1"}', value: 1 }

  - name: a refused commit of a Kafka group raises an alert, and one from long ago does not
    interval: 15s
    input_series:
      - { series: 'waltz_kafka_refused_commits_total{job="waltz", instance="a:1"}', values: "0x70 1x10" }
      - { series: 'waltz_kafka_refused_commits_total{job="waltz", instance="a:2"}', values: "0 1x80" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="WaltzKafkaOffsetsFull", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{instance="a:1"}', value: 1 }

  - name: an old job raises an alert, and the hold of a distant timer does not
    interval: 15s
    input_series:
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x40" }
      - { series: 'waltz_consumer_lag_seconds{job="waltz", instance="a:1", consumer="worker.charge"}', values: "5000x40" }
      - { series: 'waltz_consumer_lag_seconds{job="waltz", instance="a:1", consumer="worker-state.expire"}', values: "5000x40" }
    promql_expr_test:
      - expr: count by (alertname, consumer) (ALERTS{alertstate="firing", consumer!=""})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="WaltzJobsWaiting", consumer="worker.charge"}', value: 1 }

  - name: a sick node fires one alert, which suppresses its symptoms
    interval: 15s
    input_series:
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x40" }
      - { series: 'waltz_node_info{job="waltz", instance="a:2", node="2", cluster="a"}', values: "1x40" }
      - { series: 'waltz_node_blocked_clients{job="waltz", instance="a:1", node="2"}', values: "3x40" }
      - { series: 'waltz_disk_wait_seconds{job="waltz", instance="a:2"}', values: "60x40" }
      - { series: 'waltz_replica_lag_seconds{job="waltz", instance="a:1", partition="0", replica="2"}', values: "60x40" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="0", replica="2"}', values: "1x40" }
      - { series: 'waltz_ready{job="waltz", instance="a:2"}', values: "0x40" }
      - { series: 'waltz_node_sick{job="waltz", instance="a:1", node="2", reason="disk"}', values: "1x40" }
      - { series: 'waltz_node_sick{job="waltz", instance="a:2", node="2", reason="disk"}', values: "1x40" }
    promql_expr_test:
      - expr: count by (alertname, node, reason) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="WaltzNodeSick", node="2", reason="disk"}', value: 1 }

  - name: the same symptoms name a node that the cluster has not found sick
    interval: 15s
    input_series:
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x40" }
      - { series: 'waltz_node_info{job="waltz", instance="a:2", node="2", cluster="a"}', values: "1x40" }
      - { series: 'waltz_node_blocked_clients{job="waltz", instance="a:1", node="2"}', values: "3x40" }
      - { series: 'waltz_disk_wait_seconds{job="waltz", instance="a:2"}', values: "60x40" }
      - { series: 'waltz_replica_lag_seconds{job="waltz", instance="a:1", partition="0", replica="2"}', values: "60x40" }
      - { series: 'waltz_replica_joined{job="waltz", instance="a:1", partition="0", replica="2"}', values: "1x40" }
    promql_expr_test:
      - expr: count by (alertname, node, reason) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="WaltzClientsBlocked", node="2", reason="clients"}', value: 1 }
          - { labels: '{alertname="WaltzDiskHangs", node="2"}', value: 1 }
          - { labels: '{alertname="WaltzReplicaBehind", node="2"}', value: 1 }

  - name: a stall that two nodes know fires one alert, and timers fire theirs without a client's metrics
    interval: 15s
    input_series:
      - { series: 'waltz_node_info{job="waltz", instance="a:1", node="1", cluster="a"}', values: "1x80" }
      - { series: 'waltz_node_info{job="waltz", instance="a:2", node="2", cluster="a"}', values: "1x80" }
      - { series: 'waltz_service_stalled_seconds{job="waltz", instance="a:1", name="0", application="billing", transaction="17", cause="failing"}', values: "2+15x80" }
      - { series: 'waltz_service_stalled_seconds{job="waltz", instance="a:2", name="0", application="billing", transaction="17", cause="failing"}', values: "2+15x80" }
      - { series: 'waltz_worker_overdue_seconds{job="waltz", instance="a:1", name="0", worker="expire"}', values: "0+15x80" }
      - { series: 'waltz_worker_overdue_seconds{job="waltz", instance="a:1", name="0", worker="busy"}', values: "3x80" }
      - { series: 'waltz_worker_unreadable{job="waltz", instance="a:2", name="1", worker="expire"}', values: "1x80" }
    promql_expr_test:
      - expr: count by (alertname, application, transaction, worker) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - { labels: '{alertname="WaltzServiceStalled", application="billing", transaction="17"}', value: 1 }
          - { labels: '{alertname="WaltzTimersOverdue", worker="expire"}', value: 1 }
          - { labels: '{alertname="WaltzTimersUnchecked"}', value: 1 }

  - name: a service's calls fire their alerts by kind
    interval: 15s
    input_series:
      - { series: 'waltz_client_commits_total{job="shop", kind="entity"}', values: "0+50x80" }
      - { series: 'waltz_client_failed_total{job="shop", kind="entity"}', values: "0+10x80" }
      - { series: 'waltz_client_in_doubt_total{job="shop", kind="entity"}', values: "0x80" }
      - { series: 'waltz_client_commits_total{job="shop", kind="append"}', values: "0+50x80" }
      - { series: 'waltz_client_failed_total{job="shop", kind="append"}', values: "0+1x80" }
      - { series: 'waltz_client_in_doubt_total{job="shop", kind="append"}', values: "0x80" }
      - { series: 'waltz_client_entity_call_duration_seconds_bucket{job="shop", le="10"}', values: "0+50x80" }
      - { series: 'waltz_client_entity_call_duration_seconds_bucket{job="shop", le="+Inf"}', values: "0+60x80" }
    promql_expr_test:
      - expr: count by (alertname, kind) (ALERTS{alertstate="firing", job="shop"})
        eval_time: 18m
        exp_samples:
          - { labels: '{alertname="WaltzCallsFail", kind="entity"}', value: 1 }
          - { labels: '{alertname="WaltzSlowEntityCalls"}', value: 1 }
