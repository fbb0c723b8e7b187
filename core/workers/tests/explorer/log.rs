//! The model of one partition: a list of records with the server's conflict check, and the reads that a driver makes.

use bytes::BytesMut;
use waltz_protocol::id::{ClientId, Generation, Mark, PartitionId, ReqId, TransactionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::record::{Draft, GroupPosition, NewRecord, RecordView, append_with_id};
use waltz_protocol::time::WallTime;
use waltz_workers::queue::checkpoint::Checkpoint;
use waltz_workers::queue::format::{Control, MESSAGE, Name, Step};
use waltz_workers::queue::{Queue, Scan};
use waltz_workers::{Append, AppendOutcome, Page, Record};

pub(crate) const WORKER: &str = "w";
/// Few events fit in memory, and checkpoints are frequent.
const WINDOW: usize = 16;
/// The log refuses a record with this label as too large. It accepts such a message, but not its delivery.
pub(crate) const OVERSIZED: &str = "oversized";

#[derive(Debug, Clone)]
pub(crate) struct Log {
    partition: PartitionId,
    records: Vec<Record>,
}

impl Log {
    pub(crate) fn new(partition: PartitionId) -> Self {
        Self { partition, records: Vec::new() }
    }

    pub(crate) fn end(&self) -> Mark {
        Mark::before(TransactionId(self.records.len() as u64))
    }

    pub(crate) fn get(&self, id: TransactionId) -> &Record {
        &self.records[id.0 as usize]
    }

    pub(crate) fn after(&self, mark: Mark) -> &[Record] {
        &self.records[(mark.count() as usize).min(self.records.len())..]
    }

    /// The newest record up to a mark that matches.
    pub(crate) fn newest(&self, query: &Query, upto: Mark) -> Option<&Record> {
        self.records[..upto.count() as usize].iter().rfind(|it| query.matches(&it.view(), false))
    }

    /// Commits a group, unless it is too large or has a conflict.
    pub(crate) fn append(&mut self, append: &Append, time: WallTime) -> AppendOutcome {
        let draft = &append.request.draft;
        let is_oversized =
            |it: &Draft| it.labels.get(OVERSIZED).is_some() && it.labels.event() != Some(MESSAGE);
        if draft.members().any(is_oversized) {
            return AppendOutcome::Unfit("the record is too large".to_owned());
        }
        let locks = draft.checked_locks().map(|lock| Query::new().lock(lock));
        let conflicting = locks.fold(append.unless.clone(), Query::or);
        match self.after(append.at).iter().find(|it| conflicting.matches(&it.view(), false)) {
            Some(rival) => AppendOutcome::Conflict(rival.id()),
            None => AppendOutcome::Committed(self.commit(draft, time)),
        }
    }

    /// Commits a group without any check, and returns its last id.
    pub(crate) fn commit(&mut self, draft: &Draft, time: WallTime) -> TransactionId {
        let length = draft.members().count() as u32;
        for (index, Draft { header, locks, labels, data }) in (0..).zip(draft.members()) {
            let id = self.end().next();
            let req_id = ReqId {
                client: ClientId(1),
                generation: Generation(0),
                partition: self.partition,
                sequence: id.0,
            };
            let in_group = (length > 1).then(|| labels.in_group(GroupPosition { index, length }));
            let labels = in_group.as_ref().unwrap_or(labels);
            let mut sent = BytesMut::new();
            NewRecord { req_id, header: *header, computed_at: Mark::NONE, locks, labels, data }
                .encode(&Limits::WIDEST, &mut sent)
                .unwrap();
            let mut committed = BytesMut::new();
            append_with_id(&RecordView::parse(&sent).unwrap().0, id, Some(time), &mut committed);
            self.records.push(Record::copy_of(&RecordView::parse(&committed).unwrap().0));
        }
        self.end().id().expect("a group has a record")
    }

    /// The records after a mark, encoded as a feed brings them.
    pub(crate) fn feed(&self, after: Mark) -> Vec<u8> {
        self.after(after).iter().flat_map(|record| record.view().to_plain()).collect()
    }

    pub(crate) fn search(&self, Scan { query, after, upto, limit }: &Scan) -> Page {
        let range = self.after(*after).iter().take_while(|it| upto.includes(it.id()));
        let found = range.filter(|it| query.matches(&it.view(), false));
        let records: Vec<_> = found.take(*limit as usize).cloned().collect();
        let last_of_full_page = records.last().filter(|_| records.len() as u64 == *limit);
        Page { upto: last_of_full_page.map_or(*upto, |last| last.id().mark()), records }
    }

    pub(crate) fn control_page(&self, name: &Name, after: Mark) -> Page {
        self.search(&Scan { query: name.query(), after, upto: self.end(), limit: u64::MAX })
    }

    pub(crate) fn replay(&self, name: &Name, checkpoint: Checkpoint, planted: Planted) -> Queue {
        let mut queue = Queue::new(name.clone(), checkpoint, WINDOW, planted);
        let page = self.control_page(name, queue.mark);
        queue.apply_page(&page.records, page.upto).unwrap();
        queue
    }

    /// Reads the worker's state from its newest checkpoint, if it has one.
    pub(crate) fn load(&self, name: &Name, planted: Planted) -> Option<Queue> {
        let published = self.newest(&Query::new().lock(name.checkpoint_lock()), self.end())?;
        let Ok(Some(Control::Progress(progress, _))) = name.control(&published.view()) else {
            panic!("a checkpoint is published by a progress record");
        };
        let [Step::Checkpoint(head)] = &progress.steps[..] else {
            panic!("{progress:?} has no head")
        };
        let bytes: Vec<u8> = head.parts.iter().flat_map(|part| self.get(*part).data()).collect();
        Some(self.replay(name, Checkpoint::decode(&bytes).unwrap(), planted))
    }
}
