//! Serves clients that only append. They get *receipts* for their own records, and no records.
//!
//! A receipt replaces the record as the acknowledgement, and as the proof that the mount's earlier appends are lost. So
//! a range is skipped only if all of the client's records in it are reported. The server knows that in three cases: the
//! range has just been committed; the mount is ready and its last record was fed; or the client has said that it awaits
//! nothing from earlier mounts. Until then the mount has an ordinary feed.

use std::collections::BTreeMap;

use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{ClientId, Mark, PartitionId};
use waltz_protocol::record::Run;
use waltz_protocol::wire::{Receipt, ServerReply, Skip};

use super::mount::{Mount, MountStatus, Source};
use super::{MountName, Mounts, MountsOutputs};

/// The most receipts in one message, so that it fits the head of a frame.
const RECEIPTS: usize = 256;

/// The receipts for a run, by client.
pub(super) fn of_run(run: &Run) -> BTreeMap<ClientId, Vec<Receipt>> {
    let mut all = Vec::<(ClientId, Receipt)>::new();
    for record in run.records() {
        let client = record.req_id().client;
        let sequence = record.req_id().sequence;
        match all.last_mut() {
            Some((its, last))
                if *its == client && last.sequence.wrapping_add(last.count.into()) == sequence =>
            {
                last.count += 1
            }
            _ => all.push((client, Receipt { sequence, first: record.id(), count: 1 })),
        }
    }
    let mut by_client = BTreeMap::<_, Vec<_>>::new();
    all.into_iter()
        .for_each(|(client, receipt)| by_client.entry(client).or_default().push(receipt));
    by_client
}

impl Mounts {
    /// A client says which records it does not need.
    pub fn skip(&mut self, name: MountName, skip: Skip, out: &mut MountsOutputs) {
        let Some(mount) = self.mount_named(name) else { return };
        mount.skip = skip;
        self.has_receipts |= skip != Skip::Nothing;
        self.feed(name.client, out);
    }
}

impl Mount {
    /// Skips to the committed mark if that is safe, and notes whether later commits are reported by receipts.
    pub(super) fn skip_ahead(
        &mut self,
        partition: PartitionId,
        committed: Mark,
        out: &mut MountsOutputs,
    ) {
        let awaits_nothing = match (self.skip, self.status) {
            (Skip::Nothing, _) | (_, MountStatus::Unconfirmed { .. }) => false,
            (skip, MountStatus::Confirmed { .. }) => skip == Skip::OthersAndBacklog,
            (_, MountStatus::Ready) => self.numbered.min(committed) <= self.fed(),
        };
        if self.gets_receipts || awaits_nothing && self.source == Source::Any {
            self.send_receipts(partition, committed, Vec::new(), out);
            self.gets_receipts = self.skip != Skip::Nothing;
            // A client that wants records again must not keep its place in the slow queue.
            self.is_queued &= self.gets_receipts;
        }
    }

    /// Reports everything up to a mark. `own` has all of the client's records that were not reported yet.
    pub(super) fn send_receipts(
        &mut self,
        partition: PartitionId,
        committed: Mark,
        mut own: Vec<Receipt>,
        out: &mut MountsOutputs,
    ) {
        while self.fed() < committed {
            let rest = own.split_off(own.len().min(RECEIPTS));
            let upto = rest.first().map_or(committed, |next| Mark::before(next.first));
            let reply =
                ServerReply::Skipped { partition, mount: self.id, after: self.fed(), upto, own };
            out.send(OutboundMessage::reply(self.conn, reply));
            self.next = upto.next();
            own = rest;
        }
    }
}
