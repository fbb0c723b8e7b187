//! Raises the file descriptor limit, and divides it among the kinds of connections.
//!
//! Descriptors for the disk and for other nodes are reserved first. Clients get the rest, so they can't starve the
//! journal or replication.

use waltz_admin::values::Coordinator;
use waltz_runtime_tokio::platform::raise_open_files_limit;

use crate::config::Settings;

/// What every shard has open at most beside connections: the journal (its reader alone keeps 16 segments),
/// the index (11 files), the loop, standard streams, and files that are read again.
const ALWAYS: u64 = 43;
/// What reading and searching an archive take.
const ARCHIVE: u64 = 40;
/// What writing it takes: requests to the store, a runtime, and connections to nodes.
const ARCHIVER: u64 = 24;
/// What it takes to ask a coordinator outside of the cluster.
const COORDINATOR: u64 = 4;

/// What a connection of an HTTP or Kafka client takes: itself, and two to nodes when it is a feed.
const HTTP: u64 = 3;

/// How many connections there may be of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shares {
    /// Of each shard's clients.
    pub(super) clients: u32,
    /// From other nodes to each shard, and as many to them.
    pub(super) nodes: u32,
    /// Of those who have not said which shard they are to.
    pub(super) arriving: u32,
    /// Of those who ask for health and metrics.
    pub(super) health: u32,
    /// Of those who use the HTTP interface.
    pub(super) http: u32,
    /// Of the Kafka clients of one token. All tokens together get half as many more.
    pub(super) kafka: u32,
}

impl Shares {
    /// Raises the limit to what the system allows this process, and divides it.
    pub(super) fn claim(settings: &Settings, shards: u32) -> Self {
        let limit = raise_open_files_limit();
        let shares = Self::of(limit, settings, shards);
        let wanted = settings.limits.connections.get();
        if shares.clients < wanted {
            tracing::info!(
                "the node accepts {} clients instead of {wanted}: the system allows it {limit} \
                 open files and connections; raise ulimit -n, or LimitNOFILE in systemd",
                shares.clients
            );
        }
        shares
    }

    fn of(limit: u64, settings: &Settings, shards: u32) -> Self {
        let shards = u64::from(shards);
        let is_outside = matches!(settings.cluster.coordinator, Some(Coordinator::Outside(_)));
        let health = match settings.health.listen {
            Some(_) => (limit / 16).clamp(4, 64),
            None => 0,
        };
        let http = match settings.http.listen {
            Some(_) => (limit / 16).clamp(4, 1024),
            None => 0,
        };
        let kafka = settings.kafka.listen.map_or(0, |_| (limit / 16).clamp(4, 4096));
        let arriving = if shards > 1 { (limit / 16).clamp(4, 1024) } else { 0 };
        let nodes = (limit / 16 / shards).clamp(4, 512);
        let own = ALWAYS
            + settings.archive.url.as_ref().map_or(0, |_| ARCHIVE)
            + settings.archive.keep.map_or(0, |_| ARCHIVER)
            + if is_outside { COORDINATOR } else { 0 };
        let of_process = health + HTTP * (http + kafka) + kafka / 2 + arriving;
        let left = limit.saturating_sub(shards * (own + 2 * nodes) + of_process);
        let clients = (left / shards).max(1).min(settings.limits.connections.get().into());
        let [clients, nodes, arriving, health, http, kafka] =
            [clients, nodes, arriving, health, http, kafka]
                .map(|share| u32::try_from(share).unwrap_or(u32::MAX));
        Self { clients, nodes, arriving, health, http, kafka }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Flags, load};

    fn shares(limit: u64, shards: u32, variables: &[(&str, &str)]) -> Shares {
        let variable =
            |(name, value): &(&str, &str)| (format!("WALTZ_{name}"), (*value).to_owned());
        let loaded = load(None, variables.iter().map(variable), &Flags::default());
        Shares::of(limit, &loaded.unwrap().settings, shards)
    }

    #[test]
    fn clients_get_what_the_disk_and_other_nodes_leave() {
        let none = Shares { clients: 13, nodes: 4, arriving: 0, health: 0, http: 0, kafka: 0 };
        assert_eq!(shares(64, 1, &[]), none);
        assert_eq!(shares(1 << 20, 1, &[]), Shares { clients: 10_000, nodes: 512, ..none });
        let all = [
            ("HEALTH__LISTEN", "127.0.0.1:0"),
            ("HTTP__LISTEN", "0"),
            ("ARCHIVE__URL", "s3://backups"),
            ("CLUSTER__COORDINATOR", "etcd://10.0.0.1:2379"),
        ];
        let few = Shares { clients: 553, nodes: 64, arriving: 0, health: 64, http: 64, kafka: 0 };
        assert_eq!(shares(1024, 1, &all), few);
        assert_eq!(shares(1024, 2, &[]), Shares { clients: 373, nodes: 32, arriving: 64, ..none });
        assert_eq!(shares(8, 1, &all).clients, 1, "nobody is shut out by arithmetic");
    }
}
