//! A node's handling of named logs: notifies clients of changes, passes deletions and quotas to the storage, and
//! updates the on-disk copy of the metadata.

use std::collections::BTreeMap;

use waltz_io::Context;
use waltz_protocol::cluster::{LogRefusal, Scope};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::{Message, ServerReply};

use super::Body;
use super::directory::hint;

impl Body {
    /// Tells clients how the cluster is, if what they see of it has changed, and those whose log was
    /// deleted, or renamed where they insist on the name, that it was.
    pub(super) fn tell_clients(&mut self, cx: &mut Context<'_>) {
        self.leave_renamed(cx);
        let mut clients: BTreeMap<Scope, Vec<ConnectionId>> = BTreeMap::new();
        for conn in &self.watchers {
            clients.entry(self.links.scope(*conn)).or_default().push(*conn);
        }
        self.told.retain(|scope, _| clients.contains_key(scope));
        for (scope, clients) in clients {
            let directory = self.agent.directory();
            if let Scope::Log(log) = scope
                && directory.logs().is_deleted(log)
            {
                for conn in clients {
                    self.refuse_log(cx, conn, LogRefusal::Deleted);
                }
                continue;
            }
            let view = directory.view(scope);
            if self.told.get(&scope) != Some(&view) {
                let message = Message::Server(ServerReply::Cluster(view.clone()));
                for conn in clients {
                    self.links.send(cx, conn, &message);
                }
                self.told.insert(scope, view);
            }
        }
    }

    /// Notes on the disk which logs there are, should the metadata be lost.
    pub(super) fn remember_logs(&mut self, cx: &mut Context<'_>) {
        let known = self.quorum.recollection();
        if known.is_some_and(|known| self.agent.repeat_lost_renames(known)) {
            return;
        }
        if let Some(copy) = self.agent.recollection(known) {
            self.quorum.remember(cx, copy);
        }
    }

    /// Gives up what this node's disk has of deleted logs, and goes by the quotas of the others.
    pub(super) fn tell_storage_of_logs(&mut self, cx: &mut Context<'_>) {
        let logs = self.agent.directory().logs();
        if logs.has_deleted() {
            self.storage.discard(cx, |partition| logs.is_deleted(partition.log()));
        }
        let quotas = logs.iter().filter_map(|(id, log)| Some((id, log.settings.quota_bytes?)));
        // A copy has to take whatever its original has committed. Quotas apply once it takes appends.
        let is_copy = self.agent.directory().source().is_some();
        let quotas = quotas.filter(|_| !is_copy);
        let mut replies = Vec::new();
        self.storage.set_quotas(cx, quotas.collect(), &mut replies);
        self.answer(cx, replies);
        self.compare_sets(cx);
    }

    /// Tells the storage which partitions the metadata has on other disks.
    fn compare_sets(&mut self, cx: &Context<'_>) {
        let Some(member) = self.storage.identity() else { return };
        let directory = self.agent.directory();
        self.storage.compare_sets(cx.now, |partition| {
            let meta = directory.partition(partition)?;
            let target = directory.target(partition).map(|target| &target.members);
            let is_here =
                target.into_iter().chain([&meta.replicas]).any(|set| set.contains(member));
            (!is_here).then(|| (meta.creation, hint(meta)))
        });
    }
}
