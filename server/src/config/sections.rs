//! Declares every configuration key with its type, description, unit, default and flag.
//!
//! To add a key, add it to its section. A new section must also be listed in [`Settings`] and
//! [`SECTIONS`]. Custom value types and their parsers are in `values.rs`.

use std::num::NonZeroU32;
use std::path::PathBuf;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde::de::value::MapDeserializer;
use waltz_admin::values::Coordinator;

use super::Section;
use super::key::section;
use super::values::{
    Address, ArchiveUrl, Bytes, HealAfter, Keep, Listen, LocalityName, LogFilter, LogFormat,
    LogRates, Names, Period, RecordBytes, Roles, TlsClients, UnknownsRole,
};

/// A node's complete configuration.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// This node.
    pub node: NodeSettings,
    /// The cluster it is of.
    pub cluster: ClusterSettings,
    /// What secures connections to etcd or ZooKeeper.
    #[serde(default = "unset")]
    pub coordinator_tls: CoordinatorTlsSettings,
    /// As whom etcd or ZooKeeper is asked.
    #[serde(default = "unset")]
    pub coordinator_login: CoordinatorLoginSettings,
    /// What secures connections.
    pub tls: TlsSettings,
    /// Who may do what.
    pub access: AccessSettings,
    /// What is trimmed.
    pub retention: RetentionSettings,
    /// Where trimmed transactions are read from.
    #[serde(default = "unset")]
    pub archive: ArchiveSettings,
    /// What the disk is used for.
    pub storage: StorageSettings,
    /// What is done about missing disks.
    pub heal: HealSettings,
    /// What is refused.
    pub limits: LimitSettings,
    /// The flight recorder.
    pub recorder: RecorderSettings,
    /// The operator's log.
    pub log: LogSettings,
    /// The endpoint for health checks and metrics.
    pub health: HealthSettings,
    /// The interface for programs in any language.
    pub http: HttpSettings,
    /// The listener for Kafka consumers.
    pub kafka: KafkaSettings,
}

/// A section of keys without defaults, none of which is set: it is nowhere then.
fn unset<T: DeserializeOwned>() -> T {
    let nothing =
        MapDeserializer::<_, serde::de::value::Error>::new(std::iter::empty::<((), ())>());
    T::deserialize(nothing).expect("its keys need not be set")
}

/// All sections, in the order in which they are shown.
pub const SECTIONS: &[Section] = &[
    NodeSettings::SECTION,
    ClusterSettings::SECTION,
    CoordinatorTlsSettings::SECTION,
    CoordinatorLoginSettings::SECTION,
    TlsSettings::SECTION,
    AccessSettings::SECTION,
    RetentionSettings::SECTION,
    ArchiveSettings::SECTION,
    StorageSettings::SECTION,
    HealSettings::SECTION,
    LimitSettings::SECTION,
    RecorderSettings::SECTION,
    LogSettings::SECTION,
    HealthSettings::SECTION,
    HttpSettings::SECTION,
    KafkaSettings::SECTION,
];

section! {
    /// The node's id, addresses, data directory, roles and location.
    "node" => NodeSettings {
        /// The node's id, unique in its cluster.
        id: u32 = "1", flag "node" "N";
        /// The IP address and port to listen on. A port alone listens on loopback. Port 0 picks a
        /// free port.
        listen: Listen = "127.0.0.1:7400", flag "listen" "ADDR";
        /// The address that clients and other nodes connect to, if it differs from the listen
        /// address.
        advertise: Option<Address>, such as "db1.example.com:7400", flag "advertise" "ADDR";
        /// The directory for the node's data.
        data: PathBuf = "./waltz-data", flag "data" "DIR";
        /// Lets the node create a cluster in an empty data directory, without `waltz init`. Use this only where the data is
        /// disposable, or where the node can't start without its disk.
        init: bool = "false", flag "init";
        /// Number of shards in the process, up to 32. Each shard uses one core and has its own
        /// journal. An additional shard N stores its data in shards/N of the data directory, and is
        /// a separate node whose id is 1000 higher than the previous shard's. A node with several
        /// shards therefore needs an id below 1000.
        shards: NonZeroU32 = "1", flag "shards" "N";
        /// The node's roles: server (serves partitions), storage (stores replicas), or both (the
        /// default). A node without cluster.coordinator creates a cluster; if you list its roles,
        /// include coordinator.
        roles: Roles = "[]", flag "roles" "ROLES...";
        /// The region that the node is in. An operator can choose the region that serves a
        /// partition.
        region: Option<LocalityName>, such as "eu-west", flag "region" "NAME";
        /// The failure domain within the region, such as a data center. A partition's replicas are
        /// spread over as many zones as possible.
        zone: Option<LocalityName>, such as "eu-west-1a", flag "zone" "NAME";
        /// The node's storage capacity. If all nodes set it, replicas are placed in proportion to
        /// it. Units: K, M, G, T.
        capacity: Option<Bytes>, such as "500G", flag "capacity" "BYTES";
    }
}

section! {
    /// The cluster that the node belongs to.
    "cluster" => ClusterSettings {
        /// The cluster's name. The node refuses nodes and clients of any other cluster.
        name: String = "waltz", flag "cluster" "NAME";
        /// The cluster to join: some of its nodes, as HOST:PORT[,HOST:PORT...], or the etcd or
        /// ZooKeeper that coordinates it, as etcd://HOST:PORT[,HOST:PORT...] or
        /// zookeeper://HOST:PORT[,HOST:PORT...]. A node without this setting creates a cluster.
        coordinator: Option<Coordinator>, such as "node-1.example.com:7400",
            flag "coordinator" "ADDR";
        /// Number of partitions of a new cluster, 1 by default. Ignored if the cluster exists. With
        /// etcd or ZooKeeper, a node creates a cluster only if this or cluster.replicas is set.
        partitions: Option<u32>, such as "4", flag "partitions" "N";
        /// Number of replicas per partition in a new cluster. By default, partitions start with one
        /// replica and grow to 3 once there are three nodes.
        replicas: Option<u32>, such as "3", flag "replicas" "N";
        /// Number of storage nodes that a new cluster waits for before it creates its partitions.
        /// Defaults to cluster.replicas if that is set, otherwise 1.
        storages: Option<u32>, such as "3", flag "storages" "N";
    }
}

section! {
    /// TLS for connections to etcd or ZooKeeper. The files are PEM. The node checks them for
    /// changes every few seconds and uses new contents for new connections.
    "coordinator_tls" => CoordinatorTlsSettings {
        /// The CA certificates for verifying etcd or ZooKeeper. If unset, the node connects without
        /// TLS.
        authorities: Option<PathBuf>, such as "/etc/waltz/etcd-ca.pem",
            flag "coordinator-tls-ca" "FILE";
        /// The client certificate for etcd or ZooKeeper, followed by any intermediate certificates.
        certificate: Option<PathBuf>, such as "/etc/waltz/etcd-client.pem",
            flag "coordinator-tls-cert" "FILE";
        /// The private key of the certificate for etcd or ZooKeeper.
        key: Option<PathBuf>, such as "/etc/waltz/etcd-client.key",
            flag "coordinator-tls-key" "FILE";
    }
}

section! {
    /// Credentials for etcd or ZooKeeper. ZooKeeper uses the digest scheme, and only this user can
    /// read or change the znodes that the node creates. Set both keys or neither.
    "coordinator_login" => CoordinatorLoginSettings {
        /// The user name for etcd or ZooKeeper. It must not contain a colon.
        user: Option<String>, such as "waltz", flag "coordinator-user" "NAME";
        /// A file whose only line is the password for etcd or ZooKeeper. It is read at startup.
        password_file: Option<PathBuf>, such as "/etc/waltz/etcd-password",
            flag "coordinator-password-file" "FILE";
    }
}

section! {
    /// TLS for connections with clients and other nodes. Set all three files or none. They are PEM.
    /// The node checks them for changes every few seconds and uses new contents for new
    /// connections.
    "tls" => TlsSettings {
        /// The node's certificate, followed by any intermediate certificates. It is used for
        /// incoming connections and for connections to other nodes.
        certificate: Option<PathBuf>, such as "/etc/waltz/node.pem", flag "tls-cert" "FILE";
        /// The private key of the node's certificate.
        key: Option<PathBuf>, such as "/etc/waltz/node.key", flag "tls-key" "FILE";
        /// The CA certificates for verifying clients and other nodes.
        authorities: Option<PathBuf>, such as "/etc/waltz/ca.pem", flag "tls-ca" "FILE";
        /// Whether clients need a certificate: required, or optional for clients with a token.
        clients: TlsClients = "required", flag "tls-clients" "WHETHER";
    }
}

section! {
    /// Access control. Without rules, everything is allowed and the node listens only on loopback.
    /// Once there is a rule, anything that no rule allows is denied. Names are matched against a
    /// certificate's common name, DNS names and URIs.
    "access" => AccessSettings {
        /// Certificate names that may connect as nodes of the cluster.
        nodes: Names = "[]", flag "allow-node" "NAME...";
        /// Certificate names that may operate the cluster, append and read.
        admins: Names = "[]", flag "allow-admin" "NAME...";
        /// Certificate names that may append and read.
        writers: Names = "[]", flag "allow-writer" "NAME...";
        /// Certificate names that may read.
        readers: Names = "[]", flag "allow-reader" "NAME...";
        /// Per-log rules, as ROLE:LOGS:NAME, such as `reader:payments.*:billing`. LOGS is a log's
        /// name, or a prefix followed by `*`.
        logs: Names = "[]", flag "allow-in-log" "ROLE:LOGS:NAME...";
        /// The role of clients that match no other rule: reader, writer or admin.
        anyone: Option<UnknownsRole>, such as "reader", flag "allow-anyone" "ROLE";
        /// The token file, with one line ROLE HASH or ROLE LOGS HASH per token, as printed by
        /// `waltz token`. It is read at startup and on SIGHUP.
        tokens: Option<PathBuf>, such as "/etc/waltz/tokens", flag "tokens" "FILE";
        /// Allow listening on a non-loopback address without TLS or access rules. Anyone who
        /// reaches the node can then read and change everything.
        insecure: bool = "false", flag "insecure";
    }
}

section! {
    /// Retention for the partitions that this node serves. By default nothing is trimmed.
    "retention" => RetentionSettings {
        /// Keep about this much of each partition, and trim older transactions. Units: K, M, G, T.
        bytes: Option<Bytes>, such as "10G", flag "retain-bytes" "BYTES";
        /// Trim transactions older than this.
        age: Option<Period>, such as "7d", flag "retain-age" "TIME";
        /// Trim transactions that every registered consumer has applied. The newest ones stay for conflict
        /// checks, up to limits.lock_transactions.
        consumed: bool = "false", flag "trim-consumed";
    }
}

section! {
    /// Tiered storage: nodes read trimmed transactions from the archive, and also write to it if
    /// `keep` is set. Use the same settings on all nodes. The AWS_* variables configure S3.
    "archive" => ArchiveSettings {
        /// The archive that trimmed transactions are read from: a directory, or s3://BUCKET/FOLDER.
        /// Without it, trimmed transactions can't be read.
        url: Option<ArchiveUrl>, such as "s3://backups/waltz", flag "archive" "URL";
        /// Archive all logs, and keep this much locally: a journal size per node (1G or more; K, M,
        /// G, T), an age, or all. If unset, the node only reads the archive.
        keep: Option<Keep>, such as "50G", flag "archive-keep" "SIZE|TIME";
        /// How long a committed transaction may wait to be archived. A node with new transactions
        /// writes an object after half of this time.
        lag: Period = "1m", flag "archive-lag" "TIME";
        /// How long quiet partitions share archive objects before compaction splits them by
        /// partition. With `0s`, the number of storage requests grows with the number of
        /// partitions.
        batch_for: Period = "1d", flag "archive-batch-for" "TIME";
        /// Cache size per shard for transactions read from the archive. The archive's index has a
        /// second cache of this size. Units: K, M, G.
        read_memory: Bytes = "128M";
        /// Memory per shard for archive objects that are being built. An object holds up to an
        /// eighth of this, within the range 1M to 32M. Units: K, M, G.
        write_memory: Bytes = "256M";
    }
}

section! {
    /// Disk space, journal compaction and search caches.
    "storage" => StorageSettings {
        /// How far the journal may exceed twice the size of its live records before compaction
        /// starts. Compaction copies the live records of the oldest segments to the end of the
        /// journal, and removes those segments. At least 256M. Units: K, M, G, T.
        slack: Bytes = "512M";
        /// The rate of journal compaction in bytes per second, or the append rate if that is
        /// higher. Units: K, M, G.
        moved_bytes_per_second: Bytes = "32M";
        /// Maximum bytes of records per partition on this node. While too many of its replicas are
        /// over the quota, a partition refuses appends until it is trimmed. Units: K, M, G, T.
        partition_quota: Option<Bytes>, such as "50G";
        /// The node refuses records while its file system has less free space than this. If unset,
        /// a node with archive.keep reserves a tenth of the file system, up to 10G; other nodes
        /// reserve nothing. Units: K, M, G, T.
        keep_free: Option<Bytes>, such as "20G";
        /// Bytes written to the journal between checkpoints. A restart reads about twice as much.
        /// Units: K, M, G.
        checkpoint_every: Bytes = "128M";
        /// Memory per shard for the indexes of locks and events. Only partitions that are searched
        /// have an index. It is stored on disk, and half of this memory caches its files. Units:
        /// K, M, G.
        index_memory: Bytes = "512M";
        /// Cache size per shard for recently read histories. Reading a cached history loads only
        /// its new transactions from disk. 0 disables the cache. Units: K, M, G.
        history_memory: Bytes = "256M";
    }
}

section! {
    /// Automatic replacement of lost replicas. Only the coordinating node's setting applies, so use
    /// the same value on all nodes.
    "heal" => HealSettings {
        /// How long a node may be down before its replicas are rebuilt on other nodes, one at a
        /// time. With off, replicas are only replaced manually, even if a node returns with an
        /// empty disk.
        after: HealAfter = "30m", flag "heal-after" "TIME";
    }
}

section! {
    /// Limits for records, connections and memory.
    "limits" => LimitSettings {
        /// Maximum record size in bytes, including header and locks; 256 to 8M.
        record: RecordBytes = "1M", flag "max-record" "BYTES";
        /// Maximum number of client connections; lowered if the open file limit is too small.
        /// Further clients are refused. Connections from other nodes have their own reserve.
        connections: NonZeroU32 = "10000";
        /// Maximum number of connections from one address. Further connections are closed
        /// immediately.
        connections_per_address: NonZeroU32 = "2000";
        /// Maximum number of concurrent TLS handshakes. Further connections wait to be accepted.
        handshakes: NonZeroU32 = "128";
        /// Maximum total size of received messages that wait to be processed. At the limit the node
        /// stops reading until it has caught up. Half is for partly received messages larger than
        /// 32K; clients wait while that half is full. Units: K, M, G.
        incoming: Bytes = "256M";
        /// Cache size for the newest committed records of all partitions that this node serves. It
        /// is used for clients and replicas that lag slightly. Units: K, M, G.
        recent: Bytes = "256M";
        /// Number of recent transactions that a partition's lock table covers. A transaction
        /// computed before that window gets a conflict, possibly a false positive, and is computed
        /// again.
        lock_transactions: NonZeroU32 = "32768";
        /// Maximum number of lock changes in a partition's lock table. Each uses up to 96 bytes of
        /// memory.
        lock_changes: NonZeroU32 = "65536";
        /// Cluster-wide append limits per log, in bytes per second: `payments.*=16M, orders=4M`.
        /// Appends over the limit are refused as busy, and contexts retry them. Each node enforces
        /// a share in proportion to the log's partitions that it serves, so use the same value on
        /// all nodes.
        log_rates: LogRates = "";
        /// Maximum bytes per second on one client connection. Faster clients are throttled, not
        /// refused. Must be at least 1M and at least limits.record. Nodes are exempt. Units: K, M,
        /// G.
        bytes_per_second: Option<Bytes>, such as "16M";
        /// Maximum messages per second on one client connection. Faster clients are throttled, not
        /// refused. One message can append many records. Nodes are exempt.
        messages_per_second: Option<NonZeroU32>, such as "5000";
        /// Like `bytes_per_second`, but for all connections of a client together. A client is
        /// identified by its certificate, or by its address if it has none. Each connection can
        /// still send one message per second.
        client_bytes_per_second: Option<Bytes>, such as "64M";
        /// Like `messages_per_second`, but for all connections of a client together.
        client_messages_per_second: Option<NonZeroU32>, such as "20000";
    }
}

section! {
    /// The flight recorder. It keeps the node's last inputs in memory, and writes them to a file
    /// when the node panics, has to stop, or gets SIGUSR1. `waltz replay` shows what the node did.
    "recorder" => RecorderSettings {
        /// The directory for recordings. Without it, nothing is recorded.
        directory: Option<PathBuf>, such as "/var/lib/waltz/recordings",
            flag "flight-recorder" "DIR";
        /// Minimum amount of recent input in a recording. Units: K, M, G.
        bytes: Bytes = "8M", flag "flight-recorder-bytes" "BYTES";
    }
}

section! {
    /// Diagnostic logging to standard error.
    "log" => LogSettings {
        /// The log format: text, or json with one object per line.
        format: LogFormat = "text", flag "log-format" "FORMAT";
        /// The log level: error, warn, info, debug, trace or off, or directives such as
        /// info,waltz_coordinators=debug. The variable WALTZ_LOG sets it, too.
        filter: LogFilter = "info", flag "log-filter" "FILTER";
    }
}

section! {
    /// Health checks and metrics over HTTP: /livez, /readyz and /metrics. The endpoint has no
    /// authentication, so restrict who can reach it.
    "health" => HealthSettings {
        /// The address for health checks and metrics. A port alone listens on loopback. Port 0
        /// picks a free port. If unset, the endpoint is off.
        listen: Option<Listen>, such as "127.0.0.1:7490", flag "health" "ADDR";
        /// How long a health check waits for the node's event loop before it reports the node as
        /// hung.
        patience: Period = "2s";
    }
}

section! {
    /// The HTTP interface. It uses TLS if the node does, and authorizes callers by their tokens.
    "http" => HttpSettings {
        /// The address of the HTTP interface. A port alone listens on loopback. Port 0 picks a free
        /// port. If unset, the interface is off.
        listen: Option<Listen>, such as "127.0.0.1:7480", flag "http" "ADDR";
        /// Host names that the HTTP interface accepts, besides localhost, IP addresses and the name
        /// in node.advertise. Other names are refused to prevent DNS rebinding.
        hosts: Names = "[]", flag "http-host" "NAME...";
        /// The certificate of the HTTP interface, followed by any intermediate certificates.
        /// Defaults to the node's certificate. Use it for a certificate from a public CA, which
        /// browsers accept but nodes can't use with each other.
        certificate: Option<PathBuf>, such as "/etc/waltz/http.pem", flag "http-cert" "FILE";
        /// The private key of the HTTP interface's certificate.
        key: Option<PathBuf>, such as "/etc/waltz/http.key", flag "http-key" "FILE";
    }
}

section! {
    /// The read-only listener for Kafka clients. It uses TLS if the node does, and takes a token as
    /// the password of SASL PLAIN.
    "kafka" => KafkaSettings {
        /// The address of the Kafka listener. A port alone listens on loopback. Port 0 picks a free
        /// port. If unset, the listener is off.
        listen: Option<Listen>, such as "127.0.0.1:9092", flag "kafka" "ADDR";
        /// The address that Kafka clients connect to, if it differs from the listener's. A listener
        /// on all interfaces advertises the node's own host by default.
        advertise: Option<Address>, such as "db1.example.com:9092", flag "kafka-advertise" "ADDR";
        /// The label whose value becomes a record's key. Use the same value on all nodes.
        key_label: String = "key", flag "kafka-key-label" "NAME";
        /// Memory for records that are read ahead of Kafka consumers, and for responses that they
        /// have not read. Each partition that a consumer reads takes between 16K and 4M of it. One
        /// token gets up to three quarters. Units: K, M, G.
        read_memory: Bytes = "256M";
        /// Deletes the offsets of a consumer group that has had no member, commit or hold for this
        /// long. Use the same value on all nodes. If unset, offsets never expire.
        offsets_retention: Option<Period>, such as "7d", flag "kafka-offsets-retention" "TIME";
    }
}
