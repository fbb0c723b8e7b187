//! Computes the metadata entries that an agent should write for its own node: its registration and, in an election, the
//! controller key. Also detects a lost registration.

use waltz_io::Context;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

use super::Agent;
use crate::agent::AgentConfig;
use crate::controller::Control;
use crate::health::Cause;
use crate::metadata::{MetadataEntry, Name, NodeRecord, StorageRecord};
use crate::planted::ClusterBug;

impl Agent {
    /// Notices when this life's registration is made or lost. Only the metadata tells: the answer to a request can get
    /// lost with its coordinator.
    pub(super) fn watch_registration(&mut self, cx: &mut Context<'_>) {
        let node = self.config.node;
        let holder = self.mirror.holder(node);
        let stands = holder == Some(self.lease);
        self.was_registered |= stands;
        if !std::mem::replace(&mut self.registered, stands) || stands {
            return;
        }
        self.out_since = cx.now;
        self.health.on_fault(cx.now, Cause::Outage, self.planted);
        let text = match holder {
            None => {
                format!("the lease of {node} ended while the node was running; it registers again")
            }
            Some(_) => {
                // Registering at once would only make the two take turns faster.
                self.paused.insert(Name::Node(node), cx.now + self.config.lease_ttl);
                let address =
                    self.mirror.directory.address(node).map(|address| format!(", at {address}"));
                let address = address.unwrap_or_default();
                format!(
                    "another process has registered as {node}{address}: every node needs its \
                     own id"
                )
            }
        };
        cx.report(Level::Warning, None, text);
    }

    pub(super) fn wanted_registration(&self) -> Vec<MetadataEntry> {
        let AgentConfig { node, address, storage, used, server, preferred, locality, .. } =
            &self.config;
        let directory = &self.mirror.directory;
        let mut wanted = Vec::new();
        if self.namesake().is_some() || self.stays_away() {
            return wanted;
        }
        let address = address.clone();
        let preferred = preferred.clone();
        // The node before its disk: whoever counts disks then knows the node as well.
        let record =
            NodeRecord { address: address.clone(), storage: *storage, server: *server, preferred };
        if self.mirror.holder(*node) != Some(self.lease) || directory.entries.nodes[node] != record
        {
            wanted.push(MetadataEntry::Node(*node, record));
        }
        wanted.extend(self.wanted_broker());
        if directory.locality(*node) != Some(locality) {
            wanted.push(MetadataEntry::Locality(*node, locality.clone()));
        }
        if let Some(storage) = *storage {
            let record = StorageRecord { storage, address, used: *used };
            if directory.entries.storages.get(node) != Some(&record) {
                wanted.push(MetadataEntry::Storage(*node, record));
            }
        }
        wanted
    }

    /// Another node was heard last at this time.
    pub fn on_heard(&mut self, at: Time) {
        let was_away = self.stays_away();
        self.heard_at = at;
        self.is_stirred |= was_away && !self.stays_away();
    }

    /// Whether others have taken it for lost with reason, as far as is known: it has heard none of them since. If
    /// it reaches the coordinator alone, it would get partitions back that it can do nothing for.
    fn stays_away(&self) -> bool {
        let node = self.config.node;
        let is_out = self.was_registered && self.mirror.holder(node).is_none();
        let has_others = self.mirror.directory.entries.nodes.keys().any(|other| *other != node);
        let is_alone = self.heard_at <= self.out_since;
        is_out && is_alone && has_others && !self.planted.has(ClusterBug::ReturnAlone)
    }

    /// The controller's key while nobody holds it. A node that is not registered does not stand,
    /// nor one that could do nothing: there is no cluster, and it was not told to make one.
    pub(super) fn wanted_control(&self) -> Option<MetadataEntry> {
        let Control::Elected { bootstrap } = self.config.control else { return None };
        let stands = (bootstrap.is_some() || self.mirror.revision(Name::Cluster).is_some())
            && self.mirror.holder(self.config.node) == Some(self.lease)
            && self.mirror.revision(Name::Controller).is_none();
        stands.then_some(MetadataEntry::Controller(self.config.node))
    }
}
