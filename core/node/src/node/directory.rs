//! Applies changes of the cluster metadata to a node: updates its connections, starts and stops serving partitions, and
//! passes new settings to the partitions that it serves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use waltz_cluster::metadata::Edit;
use waltz_leader::partition::instructions::Instructions;
use waltz_leader::partition::server::{PartitionOutputs, PartitionServer};
use waltz_leader::sequencer::Driver;
use waltz_protocol::cluster::PartitionMeta;
use waltz_protocol::id::{Mark, NodeId, PartitionId};
use waltz_protocol::log::SetChange;
use waltz_protocol::log::lineage::ForkPoint;
use waltz_protocol::net::Address;
use waltz_protocol::report::Level;
use waltz_protocol::wire::MountRefusal;

use super::links::Peer;
use super::timers::Alarm;
use super::{Body, Context};
use crate::planted::NodeBug;

impl Body {
    /// The cluster changed: connects to who is new, serves what is assigned here and nothing else.
    pub(super) fn on_directory(&mut self, cx: &mut Context<'_>) {
        self.follow_protocol(cx);
        self.learn_names();
        self.take_over(cx);
        self.watch_majorities(cx);
        self.watch_returned();
        self.share_disk();
        self.serve_assigned(cx);
        let served: Vec<_> = self.partitions.keys().copied().collect();
        for partition in served {
            self.pass_instructions(cx, partition);
        }
        self.arrange_quorum(cx);
        self.look_for_duplicate(cx);
        self.connect_replicas(cx);
        self.watch_disks(cx);
        self.remember_logs(cx);
        self.tell_storage_of_logs(cx);
        self.share_log_rates();
        self.tell_clients(cx);
    }

    /// The same names stay in one place: whoever measures shares them.
    fn learn_names(&mut self) {
        let names = self.agent.directory().logs().names();
        if names != self.names {
            self.names = names;
        }
    }

    /// Each partition may keep so much that the disk with most replicas has no more than it is to.
    fn share_disk(&mut self) {
        let Some(bytes) = self.config.kept_bytes else { return };
        let mut counts = BTreeMap::<NodeId, u64>::new();
        for node in self.agent.directory().partitions().flat_map(|(_, meta)| meta.replicas.nodes())
        {
            *counts.entry(node).or_default() += 1;
        }
        self.share_bytes = Some((bytes / counts.into_values().max().unwrap_or(1)).max(1));
    }

    /// Begins to serve what is newly assigned here, and ends what no longer is.
    /// A node that has no such role any more serves nothing, whatever it was assigned before.
    fn serve_assigned(&mut self, cx: &mut Context<'_>) {
        let directory = self.agent.directory();
        let serves = self.config.roles.server && self.agent.namesake().is_none();
        let assigned = |partition: PartitionId| {
            let meta = directory.partition(partition)?;
            let (server, generation) = directory.assignment(partition)?;
            (serves && self.is_here(server)).then_some((generation, meta))
        };
        let lost = self.partitions.iter().filter_map(|(&partition, server)| {
            let kept = assigned(partition).is_some_and(|(now, _)| now == server.generation());
            (!kept).then_some(partition)
        });
        let lost: BTreeSet<_> = lost.collect();
        let gained = directory.partitions().filter_map(|(partition, _)| {
            let is_served = self.partitions.contains_key(&partition) && !lost.contains(&partition);
            let (generation, meta) = (!is_served).then(|| assigned(partition))??;
            Some((partition, generation, meta.clone()))
        });
        let gained: Vec<_> = gained.collect();
        for partition in lost {
            self.drop_partition(cx, partition);
        }
        for (partition, generation, meta) in gained {
            let mut outputs = PartitionOutputs::new();
            let server = PartitionServer::new(
                Arc::clone(&self.serving),
                partition,
                generation,
                meta.creation,
                hint(&meta),
                &mut outputs,
            );
            self.partitions.insert(partition, Box::new(server));
            self.hear_partition(cx, partition, outputs);
        }
    }

    /// Tells a partition's server what the cluster metadata says of it.
    pub(super) fn pass_instructions(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let directory = self.agent.directory();
        let Some(hint) = directory.partition(partition).map(hint) else {
            return;
        };
        let archives = self.config.archives
            && !directory.terms().is_exempt(partition.log())
            && !self.config.planted.has(NodeBug::TrimBeforeArchive);
        let mut settings = directory
            .logs()
            .get(partition.log())
            .map(|log| log.settings.clone())
            .unwrap_or_default();
        settings.retain_bytes = settings.retain_bytes.or(self.share_bytes);
        let mut kept_for =
            directory.kept_for(partition, archives.then(|| directory.terms().archive_hold()));
        kept_for.extend(self.entity_trim_limit(partition));
        let hold = directory.terms().archive_hold();
        let archived = directory.consumed(partition).find(|(name, _)| *name == hold);
        let archived = (archives && !self.config.planted.has(NodeBug::RecoverWithoutArchive))
            .then_some(archived.map_or(Mark::NONE, |(_, mark)| mark));
        let instructions = Instructions {
            archived,
            fork: hint.version.fork(),
            forks: directory.terms().forks(partition).cloned().unwrap_or_default(),
            descent: directory.descent(partition).cloned(),
            is_copy: directory.source().is_some() || directory.is_staging(partition.log()),
            is_sealed: directory.is_sealed()
                && !self.config.planted.has(NodeBug::AppendWhileSealed),
            is_being_deleted: directory.terms().is_being_deleted(partition.log()),
            target: directory.target(partition).cloned(),
            measured: kept_for.iter().copied().chain(directory.group_marks(partition)).collect(),
            kept_for,
            names: self.name_hold(partition),
            settings,
        };
        self.with_partition(cx, partition, |server, cx, out| {
            server.on_instructions(cx, hint, instructions, out);
        });
    }

    /// Keeps a connection to every node that may be asked as a replica, and to every server that this
    /// one may have to take over from; to no other.
    fn connect_replicas(&mut self, cx: &mut Context<'_>) {
        let directory = self.agent.directory();
        let replicas = directory.partitions().flat_map(|(_, meta)| meta.replicas.nodes());
        let served = self.partitions.values().flat_map(|server| server.nodes());
        let servers = directory.nodes().filter(|(_, node)| node.server && self.config.roles.server);
        let servers = servers.map(|(node, _)| node);
        let all = replicas.chain(served).chain(self.quorum.nodes()).chain(servers);
        let peers: BTreeSet<_> = all.filter(|node| !self.is_here(*node)).collect();
        let known = |node| directory.address(node).or(self.quorum.address(node));
        let address = |node: &NodeId| Some((*node, known(*node)?.clone()));
        let addresses: Vec<_> = peers.iter().filter_map(address).collect();
        let is_met = |seed: &Address| addresses.iter().any(|(_, address)| address == seed);
        let seeds = self.quorum.seeds_to_greet();
        let seeds: BTreeMap<_, _> = seeds
            .filter(|(_, seed)| !is_met(seed))
            .map(|(index, seed)| (index, seed.clone()))
            .collect();
        for (node, address) in addresses {
            self.want_node(cx, node, &address);
        }
        for (index, address) in &seeds {
            self.want(cx, Peer::Seed(*index), address);
        }
        let is_seeking = self.quorum.is_seeking();
        let has_duplicate = self.agent.namesake().is_some();
        self.with_links(|links, events| {
            links.keep(
                cx,
                |peer| match peer {
                    Peer::Coordinator => is_seeking,
                    Peer::DuplicateId => has_duplicate,
                    Peer::Seed(index) => seeds.contains_key(&index),
                    Peer::Node(node) => peers.contains(&node),
                },
                events,
            );
        });
    }

    /// Connects to a node that a partition's server wants to reach, or says that it is reached.
    pub(super) fn reach(&mut self, cx: &mut Context<'_>, partition: PartitionId, node: NodeId) {
        if self.is_reachable(node) {
            self.with_partition(cx, partition, |server, cx, out| {
                server.on_link(cx, node, true, out);
            });
        } else if let Some(address) = self.agent.directory().address(node).cloned() {
            self.want_node(cx, node, &address);
        }
    }

    /// Has the coordinator know a newer replica set, for as long as that takes.
    pub(super) fn record_set(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        change: SetChange,
    ) {
        let Some(meta) = self.agent.directory().partition(partition) else {
            return;
        };
        let creation = meta.creation;
        let version = change.version;
        let replicas = change.replicas;
        let edit = Edit::Committed { partition, creation, version, replicas };
        if let Err(refusal) = self.agent.edit(edit, None) {
            cx.report(Level::Warning, Some(partition), refusal.to_string());
        }
    }

    /// Has the coordinator know where a partition's log forked, for as long as that takes.
    pub(super) fn record_fork(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        point: ForkPoint,
    ) {
        if let Err(refusal) = self.agent.edit(Edit::Fork { partition, point }, None) {
            cx.report(Level::Warning, Some(partition), refusal.to_string());
        }
    }

    /// Says loudly when a replica's node has come back with another disk: what the replica had
    /// promised and stored is gone.
    fn watch_disks(&mut self, cx: &mut Context<'_>) {
        let directory = self.agent.directory();
        let served = self
            .partitions
            .keys()
            .filter_map(|partition| Some((*partition, directory.partition(*partition)?)));
        let gone = served.flat_map(|(partition, meta)| {
            let members = meta.replicas.0.iter().map(move |member| (partition, *member));
            members.filter(|(_, member)| directory.is_replaced(*member))
        });
        let gone: BTreeSet<_> = gone.collect();
        for (partition, member) in gone.difference(&self.replaced) {
            let text = format!(
                "{node} has come back with another disk: its replica is lost and does not \
                 count towards a quorum until it is rebuilt. The cluster rebuilds it \
                 automatically if a majority of the replicas is available; otherwise put the \
                 old disk back",
                node = member.node
            );
            cx.report(Level::Error, Some(*partition), text);
        }
        self.replaced = gone;
    }

    /// Serves a partition no more.
    pub(super) fn drop_partition(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let Some(mut server) = self.partitions.remove(&partition) else {
            return;
        };
        let mut outputs = PartitionOutputs::new();
        server.stop(MountRefusal::NotOwner, &mut outputs);
        self.timers.set(Alarm::Partition(partition), None);
        self.hear_partition(cx, partition, outputs);
    }
}

/// The replica set to ask first.
pub(super) fn hint(meta: &PartitionMeta) -> SetChange {
    SetChange::initial(meta.version, meta.replicas.clone())
}
