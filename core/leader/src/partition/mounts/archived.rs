//! Serves feeds and fetches of trimmed records from the archive, if there is one. Clients can then read before the
//! log's start, as far back as the archive reaches.

use waltz_protocol::id::{ClientId, Mark};
use waltz_protocol::wire::{FetchRefusal, MountRefusal};

use super::mount::Source;
use super::reads::{Keeper, MountReadPurpose};
use super::{Mounts, MountsOutputs};

impl Mounts {
    /// Whether there is an archive.
    pub(in crate::partition) fn has_archive(&self) -> bool {
        self.config.archive_reads > 0
    }

    /// The archive read in flight for a client's mount, if it begins after this mark. The client's next mount takes it
    /// over. Clients mount again when a feed is silent, so they would never get the result of a slow read otherwise.
    pub(super) fn archive_read_after(&self, client: ClientId, after: Mark) -> Option<Source> {
        let source @ Source::Reading { request, from } = self.mounts.get(&client)?.source else {
            return None;
        };
        (Keeper::asked(request) == Keeper::Archive && from == after.next()).then_some(source)
    }

    /// Moves queued storage reads of trimmed records to the archive's queue.
    pub(super) fn look_in_archive(&mut self) {
        let mounts = &self.mounts;
        self.reads.trimmed(self.start, |client| mounts.get(&client).map(|mount| mount.next));
    }

    /// Handles an archive read that has found no record up to the log's start.
    pub fn not_archived(&mut self, request: u64, out: &mut MountsOutputs) {
        self.gap_in_archive(request, self.start, out);
    }

    /// Handles an archive read whose records are missing up to `start`. Its feed or fetch is refused as trimmed up to
    /// there, so that a reader which resumes at that mark passes over no record that exists.
    pub(in crate::partition) fn gap_in_archive(
        &mut self,
        request: u64,
        start: Mark,
        out: &mut MountsOutputs,
    ) {
        match self.reads.end(request) {
            Some(MountReadPurpose::Feed(client)) => self.end_behind(client, request, start, out),
            Some(MountReadPurpose::Fetch(fetch)) => {
                self.refuse_call(fetch.conn, fetch.call, FetchRefusal::Trimmed { start }, out);
            }
            Some(MountReadPurpose::Nobody) | None => {}
        }
        self.begin_reads(out);
    }

    fn end_behind(&mut self, client: ClientId, request: u64, start: Mark, out: &mut MountsOutputs) {
        let awaiting = self.mounts.get(&client).filter(|mount| mount.awaits(request));
        let Some((conn, id)) = awaiting.map(|mount| (mount.conn, mount.id)) else {
            return;
        };
        self.remove(client);
        self.refuse_mount(conn, id, MountRefusal::Trimmed { start }, out);
    }

    /// Whether a feed waits for [`retry_archive`](Self::retry_archive).
    pub fn needs_archive_retry(&self) -> bool {
        !self.unarchived.is_empty()
    }

    /// Retries the feeds whose archive reads failed.
    pub fn retry_archive(&mut self, out: &mut MountsOutputs) {
        for client in std::mem::take(&mut self.unarchived) {
            self.feed_again(client, out);
        }
    }

    /// Whether a fetch must be retried in the archive, because its record was trimmed during the storage read.
    pub(super) fn moved_to_archive(&self, fetch: super::reads::Fetch, request: u64) -> bool {
        self.has_archive()
            && Keeper::asked(request) == Keeper::Storage
            && Keeper::of(fetch.id, self.start) == Keeper::Archive
    }
}
