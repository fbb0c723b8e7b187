//! All keys: the one place where a key, its type, its meaning, its unit, its default and its flag
//! are written down.
//!
//! To add a key, add it to its section. To add a section, write one and name it in [`Settings`] and
//! [`SECTIONS`]. A type of its own reads itself from what people write (`values.rs`).

use std::num::NonZeroU32;
use std::path::PathBuf;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde::de::value::MapDeserializer;
use waltz_admin::node::DEFAULT_CLUSTER;
use waltz_admin::values::Coordinator;

use super::Section;
use super::key::section;
use super::values::{
    Address, ArchiveUrl, Bytes, HealAfter, Keep, Listen, LocalityName, LogFilter, LogFormat,
    LogRates, Names, Period, Protocol, RecordBytes, Roles, TlsClients, UnknownsRole,
};

/// Everything that a node can be told.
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
];

section! {
    /// The node itself: its number, its addresses, its data, its roles and its place.
    "node" => NodeSettings {
        /// The node's number, unique in its cluster.
        id: u32 = "1", flag "node" "N";
        /// The IP address and the port to listen on, or only a port for one on loopback. Port 0 takes a free
        /// port.
        listen: Listen = "127.0.0.1:7400", flag "listen" "ADDR";
        /// The address by which clients and other nodes reach this node, if it is not the one that
        /// it listens on.
        advertise: Option<Address>, such as "db1.example.com:7400", flag "advertise" "ADDR";
        /// The directory for the node's data.
        data: PathBuf = "./waltz-data", flag "data" "DIR";
        /// How many shards the process has, up to 32: each uses a core for its partitions, and has a
        /// journal of its own in shards/N of the data directory. A further shard is a node by itself,
        /// numbered 1000 higher than the one before, so a node with several has a number below 1000.
        shards: NonZeroU32 = "1", flag "shards" "N";
        /// What the node does: server (it serves partitions), storage (it keeps replicas), or both, as by
        /// default. A node that is given no coordinator makes a cluster, and needs the role coordinator
        /// in its list, too.
        roles: Roles = "[]", flag "roles" "ROLES...";
        /// The region that the node is in. An operator can choose the region that serves a
        /// partition.
        region: Option<LocalityName>, such as "eu-west", flag "region" "NAME";
        /// The zone within the region, such as a data center: machines that fail together. Replicas
        /// of a partition are spread over as many zones as there are.
        zone: Option<LocalityName>, such as "eu-west-1a", flag "zone" "NAME";
        /// How much the node is to store. If every node says so, replicas are placed in proportion.
        /// Units: K, M, G, T.
        capacity: Option<Bytes>, such as "500G", flag "capacity" "BYTES";
        /// The newest version of the protocol to speak: a number, or `newest`. By default, the version
        /// that the data directory was used with, until `waltz admin cluster upgrade`.
        protocol_version: Option<Protocol>, such as "newest", flag "protocol-version" "N";
    }
}

section! {
    /// The cluster that the node belongs to.
    "cluster" => ClusterSettings {
        /// The cluster's name. The node refuses nodes and clients of any other cluster.
        name: String = "waltz", flag "cluster" "NAME";
        /// The cluster to join: some of its nodes, as HOST:PORT[,HOST:PORT...], or the etcd or
        /// ZooKeeper that coordinates it, as etcd://HOST:PORT[,HOST:PORT...] or
        /// zookeeper://HOST:PORT[,HOST:PORT...]. A node without this makes a cluster.
        coordinator: Option<Coordinator>, such as "node-1.example.com:7400",
            flag "coordinator" "ADDR";
        /// How many partitions a new cluster gets, by default 4. A cluster that is there keeps its
        /// own. With etcd or ZooKeeper, only a node with this setting or replicas makes a cluster.
        partitions: Option<u32>, such as "4", flag "partitions" "N";
        /// How many replicas each partition of a new cluster gets. By default that is 3; until there
        /// are three nodes, partitions have one.
        replicas: Option<u32>, such as "3", flag "replicas" "N";
        /// How many storage nodes a new cluster waits for before it makes its partitions, by
        /// default as many as replicas says, or one.
        storages: Option<u32>, such as "3", flag "storages" "N";
    }
}

section! {
    /// TLS for connections to etcd or ZooKeeper. The files are PEM. The node looks at them every
    /// few seconds and uses new contents for new connections.
    "coordinator_tls" => CoordinatorTlsSettings {
        /// The certificates of the authorities that members of etcd or ZooKeeper are checked
        /// against. Without them, the node connects without TLS.
        authorities: Option<PathBuf>, such as "/etc/waltz/etcd-ca.pem",
            flag "coordinator-tls-ca" "FILE";
        /// The certificate that the node presents to members that ask for one, followed by
        /// intermediate certificates if there are any.
        certificate: Option<PathBuf>, such as "/etc/waltz/etcd-client.pem",
            flag "coordinator-tls-cert" "FILE";
        /// The private key of the certificate for etcd or ZooKeeper.
        key: Option<PathBuf>, such as "/etc/waltz/etcd-client.key",
            flag "coordinator-tls-key" "FILE";
    }
}

section! {
    /// The login at etcd or ZooKeeper. In ZooKeeper it is an identity of the scheme digest, and
    /// nobody else can read or change what the node makes there. Set both keys or none.
    "coordinator_login" => CoordinatorLoginSettings {
        /// The user to log in to etcd or ZooKeeper as, without a colon in the name.
        user: Option<String>, such as "waltz", flag "coordinator-user" "NAME";
        /// A file with that user's password in its only line. The node reads it when it starts.
        password_file: Option<PathBuf>, such as "/etc/waltz/etcd-password",
            flag "coordinator-password-file" "FILE";
    }
}

section! {
    /// TLS for connections with clients and other nodes. Set all three files or none. They are PEM.
    /// The node looks at them every few seconds and uses new contents for new connections.
    "tls" => TlsSettings {
        /// The node's certificate, followed by intermediate certificates if there are any. The node
        /// presents it to everyone who connects and to the nodes that it connects to.
        certificate: Option<PathBuf>, such as "/etc/waltz/node.pem", flag "tls-cert" "FILE";
        /// The private key of the node's certificate.
        key: Option<PathBuf>, such as "/etc/waltz/node.key", flag "tls-key" "FILE";
        /// The certificates of the authorities that clients and other nodes are checked against.
        authorities: Option<PathBuf>, such as "/etc/waltz/ca.pem", flag "tls-ca" "FILE";
        /// Whether clients need a certificate: required, or optional for clients with a token.
        clients: TlsClients = "required", flag "tls-clients" "WHETHER";
    }
}

section! {
    /// Who may do what. Without any rule everyone may do everything, and the node listens on
    /// loopback only. With a rule, nobody may do what no rule allows. Names are those in
    /// certificates: the subject's common name, DNS names and URIs.
    "access" => AccessSettings {
        /// Names in certificates that may speak as nodes of the cluster.
        nodes: Names = "[]", flag "allow-node" "NAME...";
        /// Names in certificates that may operate the cluster, append and read.
        admins: Names = "[]", flag "allow-admin" "NAME...";
        /// Names in certificates that may append and read.
        writers: Names = "[]", flag "allow-writer" "NAME...";
        /// Names in certificates that may read.
        readers: Names = "[]", flag "allow-reader" "NAME...";
        /// A rule for some logs, as ROLE:LOGS:NAME, such as `reader:payments.*:billing`. LOGS is a log's
        /// name, or how the names of several begin.
        logs: Names = "[]", flag "allow-in-log" "ROLE:LOGS:NAME...";
        /// The role of everyone whom no other rule names: reader, writer or admin.
        anyone: Option<UnknownsRole>, such as "reader", flag "allow-anyone" "ROLE";
        /// A file of tokens, with a line ROLE HASH or ROLE LOGS HASH for each, as `waltz token`
        /// prints it. The node reads it when it starts and on SIGHUP.
        tokens: Option<PathBuf>, such as "/etc/waltz/tokens", flag "tokens" "FILE";
        /// Listen beyond loopback without TLS or access rules. Everyone who reaches the node can
        /// read and change everything.
        insecure: bool = "false", flag "insecure";
    }
}

section! {
    /// Which transactions the node trims in the partitions that it serves. By default it trims
    /// none.
    "retention" => RetentionSettings {
        /// Keep about this much of each partition, and trim older transactions. Units: K, M, G, T.
        bytes: Option<Bytes>, such as "10G", flag "retain-bytes" "BYTES";
        /// Trim transactions that were committed longer ago than this.
        age: Option<Period>, such as "7d", flag "retain-age" "TIME";
        /// Trim transactions that every registered consumer has applied.
        consumed: bool = "false", flag "trim-consumed";
    }
}

section! {
    /// The archive, from which consumers get transactions that were trimmed. With `keep`, the nodes
    /// write it by themselves. Give all nodes the same. The variables AWS_* say how to reach S3.
    "archive" => ArchiveSettings {
        /// The archive that trimmed transactions are read from: a directory, or s3://BUCKET/FOLDER.
        /// Without it, trimmed transactions can't be read.
        url: Option<ArchiveUrl>, such as "s3://backups/waltz", flag "archive" "URL";
        /// Write all logs to the archive, and keep this much on the nodes: the size of each node's journal
        /// (1G or more; K, M, G, T), a time, or all. Without it, the archive is only read.
        keep: Option<Keep>, such as "50G", flag "archive-keep" "SIZE|TIME";
        /// How long a committed transaction may be missing from the archive. Each node with new
        /// transactions writes an object after half of this time.
        lag: Period = "1m", flag "archive-lag" "TIME";
        /// How long small amounts of transactions stay in objects that partitions share, before each
        /// partition gets its own. With `0s`, requests cost in proportion to the number of partitions.
        batch_for: Period = "1d", flag "archive-batch-for" "TIME";
        /// How much memory each shard gives to transactions that it has read from the archive. Units: K, M, G.
        read_memory: Bytes = "128M";
        /// How much memory each shard gives to the objects that it is filling for the archive. An object holds
        /// up to an eighth of this, but 1M at least and 32M at most. Units: K, M, G.
        write_memory: Bytes = "256M";
    }
}

section! {
    /// Disk space, and the work that gives it back.
    "storage" => StorageSettings {
        /// How much the journal may take beyond twice the bytes of its records. When it takes more,
        /// the records in its oldest segments are written again at its end, and these segments are
        /// removed. At least 256M. Units: K, M, G, T.
        slack: Bytes = "512M";
        /// How many bytes of records are written again in a second, or as many as are appended if
        /// that is more. Units: K, M, G.
        moved_bytes_per_second: Bytes = "32M";
        /// How many bytes of records each partition may have on this node. A partition takes no
        /// appends while too many of its replicas have more; trim it then. Units: K, M, G, T.
        partition_quota: Option<Bytes>, such as "50G";
        /// The node takes no records while its file system has less room than this. Without it, a node
        /// with archive.keep leaves a tenth free, and 10G at most; others fill the disk. Units: K, M, G, T.
        keep_free: Option<Bytes>, such as "20G";
        /// How far the journal grows from one checkpoint to the next. A restart reads about twice
        /// as much. Units: K, M, G.
        checkpoint_every: Bytes = "128M";
        /// How much memory the indexes of locks and events may take, in each shard. Only partitions that
        /// are searched have one. Beyond it, searches read the oldest transactions one by one. Units: K, M, G.
        index_memory: Bytes = "512M";
        /// How much memory each shard gives to histories that were read lately. Reading one of them again
        /// takes only its new transactions from the disk. 0 keeps none. Units: K, M, G.
        history_memory: Bytes = "256M";
    }
}

section! {
    /// When the cluster replaces replicas whose disks are missing. The setting of the node that
    /// coordinates counts, so give all nodes the same.
    "heal" => HealSettings {
        /// How long a node may be away before its replicas are made anew on other nodes, one at a
        /// time. With off, replicas are only replaced by command, even those of a node that is back
        /// with an empty disk.
        after: HealAfter = "30m", flag "heal-after" "TIME";
    }
}

section! {
    /// Limits for records, connections and memory.
    "limits" => LimitSettings {
        /// The largest record that the node takes, in bytes with its header and locks; 256 to 8M.
        record: RecordBytes = "1M", flag "max-record" "BYTES";
        /// How many clients may be connected at the same time, or fewer if the system lets the node
        /// have fewer files and connections. Further clients are turned away. Other nodes always
        /// find a place.
        connections: NonZeroU32 = "10000";
        /// How many connections may come from one address. Further ones are closed at once.
        connections_per_address: NonZeroU32 = "2000";
        /// How many TLS handshakes may be under way. Further connections wait to be accepted.
        handshakes: NonZeroU32 = "128";
        /// How many bytes of received messages may wait for the node in all. Beyond that it reads
        /// nothing more until it has caught up. Half of it is for messages longer than 32K that
        /// have not come as a whole; clients wait for room there. Units: K, M, G.
        incoming: Bytes = "256M";
        /// How many bytes of the newest committed records of all partitions served here are kept in
        /// memory, for clients and replicas that are a little behind. Units: K, M, G.
        recent: Bytes = "256M";
        /// How many of its newest transactions a partition remembers the locks of. A transaction that was
        /// computed before them is refused as a precaution, and computed again.
        lock_transactions: NonZeroU32 = "32768";
        /// How many changes of locks a partition remembers at most; each takes up to 96 bytes of memory.
        lock_changes: NonZeroU32 = "65536";
        /// How many bytes of transactions each log takes in a second, in the whole cluster: `payments.*=16M,
        /// orders=4M`. Appends beyond that are refused as busy, and contexts try them again. Each node lets a
        /// log have as much of its rate as it serves of the log's partitions, so give all nodes the same.
        log_rates: LogRates = "";
        /// How many bytes a client may send on one connection in a second. A faster client is
        /// slowed down, not refused. At least 1M and the largest record. Nodes of the cluster are
        /// not limited. Units: K, M, G.
        bytes_per_second: Option<Bytes>, such as "16M";
        /// How many messages a client may send on one connection in a second. A faster client is
        /// slowed down, not refused. One message can append many records. Nodes of the cluster are
        /// not limited.
        messages_per_second: Option<NonZeroU32>, such as "5000";
        /// The same as `bytes_per_second`, for all connections of one client together: of those with the same
        /// certificate, or without one from the same address. Each of them still gets a message through in
        /// every second.
        client_bytes_per_second: Option<Bytes>, such as "64M";
        /// The same as `messages_per_second`, for all connections of one client together.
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
        /// How much of the node's last inputs a recording has at least. Units: K, M, G.
        bytes: Bytes = "8M", flag "flight-recorder-bytes" "BYTES";
    }
}

section! {
    /// The node's log, on standard error.
    "log" => LogSettings {
        /// The format of the log: text for people, or json with one object a line.
        format: LogFormat = "text", flag "log-format" "FORMAT";
        /// What is logged: error, warn, info, debug, trace or off, or directives such as
        /// info,waltz_coordinators=debug. The variable WALTZ_LOG sets it, too.
        filter: LogFilter = "info", flag "log-filter" "FILTER";
    }
}

section! {
    /// Health checks and metrics over HTTP: /livez, /readyz and /metrics. The endpoint asks nobody
    /// for a token or a certificate, so let only those reach it who may see them.
    "health" => HealthSettings {
        /// The address for health checks and metrics over HTTP, or only a port for one on loopback. Port 0
        /// takes a free port. Without it, there is no such endpoint.
        listen: Option<Listen>, such as "127.0.0.1:7490", flag "health" "ADDR";
        /// How long the node's loop may take to answer before the node counts as hanging.
        patience: Period = "2s";
    }
}

section! {
    /// The HTTP interface, for programs in any language. It speaks TLS if the node does, and a
    /// caller's token says what the caller may do.
    "http" => HttpSettings {
        /// The address of the HTTP interface, or only a port for one on loopback. Port 0 takes a
        /// free port. Without it, there is no such interface.
        listen: Option<Listen>, such as "127.0.0.1:7480", flag "http" "ADDR";
        /// Names by which the HTTP interface is reached, beside localhost, IP addresses and the
        /// name in node.advertise. Requests for other names are refused, because other sites can
        /// send a browser here.
        hosts: Names = "[]", flag "http-host" "NAME...";
        /// The certificate that the HTTP interface presents, followed by intermediate certificates if there
        /// are any. Without it, that is the node's own one. Public authorities sign no certificate that a
        /// node can use, but one that browsers accept.
        certificate: Option<PathBuf>, such as "/etc/waltz/http.pem", flag "http-cert" "FILE";
        /// The private key of that certificate.
        key: Option<PathBuf>, such as "/etc/waltz/http.key", flag "http-key" "FILE";
    }
}
