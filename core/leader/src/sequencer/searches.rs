//! Routes each search to a joined replica that stores the whole range, preferring the local replica and trying another
//! on failure. The other replicas also maintain a search index, so that a failover does not have to wait for one.

use bytes::Bytes;
use waltz_protocol::id::NodeId;
use waltz_protocol::search::{Page, Search};
use waltz_protocol::time::Time;
use waltz_protocol::wire::{FetchRefusal, ReplicaRequest};

use super::{ReadPurpose, Sequencer, SequencerOutput, SequencerOutputs, Stage};

impl Sequencer {
    /// Asks a replica for the first page of a search over committed, untrimmed records. `Searched` follows.
    pub fn search(&mut self, asked: u64, search: Search, outputs: &mut SequencerOutputs) {
        assert!(search.upto <= self.committed(), "only committed records are shown");
        for node in self.joined() {
            let progress = self.progress(node);
            if !std::mem::replace(&mut progress.keeps_index, true) {
                self.ask(node, ReplicaRequest::Index, Bytes::new(), outputs);
            }
        }
        let request = self.reads.begin_search(asked, search);
        if self.assign_read(request, outputs) {
            return;
        }
        self.reads.end(request);
        // A replica will have the records shortly. `NotOwner` makes the client retry.
        outputs.push(SequencerOutput::Searched { asked, result: Err(FetchRefusal::NotOwner) });
    }

    /// Whether a replica's node can answer a search.
    pub(super) fn can_search(&self, node: NodeId, search: &Search) -> bool {
        let progress = &self.replicas[&node];
        progress.stage == Stage::Joined && progress.last >= search.upto
    }

    /// A replica has found a page.
    pub(super) fn on_found(
        &mut self,
        now: Time,
        (node, request): (NodeId, u64),
        page: Page,
        outputs: &mut SequencerOutputs,
    ) {
        let Some(read) = self.reads.asked_of(request, node) else { return };
        let (ReadPurpose::Search(asked), Some(search)) = (read.purpose, &read.search) else {
            return;
        };
        // A page from the local replica needs no verification: it has just matched these same bytes against the query.
        let is_own = node == self.session.server;
        match if is_own { Ok(()) } else { search.verify(self.partition, &page) } {
            Ok(()) => {
                self.keep_source(now, request, node);
                self.reads.end(request);
                outputs.push(SequencerOutput::Searched { asked, result: Ok(page) });
            }
            Err(reason) => self.on_records(now, node, request, Err(reason), true, outputs),
        }
    }
}
