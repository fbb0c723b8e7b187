//! Reference model for the search simulation: the expected log, which is searched by a full scan.

use bytes::{Bytes, BytesMut};
use waltz_protocol::id::{ClientId, Generation, Mark, ReqId, SessionId, TransactionId};
use waltz_protocol::limits::Limits;
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::query::{Alternative, Query};
use waltz_protocol::record::{Encoding, Labels, NewRecord, RecordView, Run, RunWriter};
use waltz_protocol::search::{Order, Search};
use waltz_protocol::time::Random;
use waltz_replica::storage::testing::{PARTITION, Rig};

use crate::draw::Draw;

/// One record.
#[derive(Clone)]
struct Stored {
    session: SessionId,
    plain: Bytes,
    event: Option<String>,
    locks: Vec<(LockKind, LockId)>,
}

/// All records; their ids are their places.
pub(super) struct Log {
    records: Vec<Stored>,
    /// Every record that ever had an id.
    ever: Vec<(usize, Stored)>,
    /// How many locks and events there are.
    locks: usize,
    events: usize,
}

impl Log {
    pub(super) fn new(random: &mut Random) -> Self {
        let locks = [3, 30, 300][random.below(3)];
        let events = [2, 10, 100][random.below(3)];
        Self { records: Vec::new(), ever: Vec::new(), locks, events }
    }

    pub(super) fn last(&self) -> Mark {
        Mark::before(TransactionId(self.records.len() as u64))
    }

    pub(super) fn cut(&mut self, keep: Mark) {
        self.records.truncate(keep.count() as usize);
    }

    /// It is what a node has after a crash.
    pub(super) fn recover(&mut self, rig: &Rig) {
        let summary = rig.replica().expect("its creation is durable").summary();
        self.cut(summary.start);
        let is_kept = |(id, stored): &&(usize, Stored)| {
            let id = TransactionId(*id as u64);
            !summary.start.includes(id) && summary.session_at(id) == Some(stored.session)
        };
        self.records.extend(self.ever.iter().filter(is_kept).map(|(_, stored)| stored.clone()));
        assert_eq!(self.last(), summary.last, "each record was written once");
    }

    fn lock(&self, random: &mut Random) -> LockId {
        LockId(random.below(self.locks) as u64)
    }

    fn event(&self, random: &mut Random) -> String {
        format!("e{}", random.below(self.events))
    }

    pub(super) fn draw_query(&self, random: &mut Random) -> Query {
        let alternative = |_| Alternative {
            events: (0..random.below(3)).map(|_| self.event(random)).collect(),
            locks: (0..[0, 1, 1, 1, 2][random.below(5)]).map(|_| self.lock(random)).collect(),
        };
        (0..[1, 1, 2, 3][self.records.len() % 4]).map(alternative).collect()
    }

    /// Adds so many records whose data is shorter than `longest`; returns them as a run.
    pub(super) fn grow(
        &mut self,
        random: &mut Random,
        session: SessionId,
        count: usize,
        longest: usize,
    ) -> Bytes {
        let first = self.records.len();
        for id in first..first + count {
            let lock = |_| (LockKind::ALL[random.below(3)], self.lock(random));
            let locks: Vec<_> = (0..id % 4).map(lock).collect();
            let event = (!random.chance(4)).then(|| self.event(random));
            let mut labels = Labels::default();
            labels.set_event(event.clone().unwrap_or_default());
            let client = ClientId(session.epoch.0);
            let generation = Generation(1);
            let req_id = ReqId { client, generation, partition: PARTITION, sequence: id as u64 };
            let data = vec![b'x'; random.below(longest)];
            let header = 0;
            let computed_at = Mark::NONE;
            let new = NewRecord {
                req_id,
                header,
                computed_at,
                locks: &locks,
                labels: &labels,
                data: &data,
            };
            let mut plain = BytesMut::new();
            new.encode(&Limits::default(), &mut plain).expect("within the limits");
            let mut writer = RunWriter::new(Encoding::Plain);
            writer.push(&view(&plain), TransactionId(id as u64), None);
            let plain = writer.finish(session).expect("it has a record").bytes;
            let stored = Stored { session, plain, event, locks };
            self.ever.push((id, stored.clone()));
            self.records.push(stored);
        }
        run_of(&self.records[first..]).bytes
    }

    /// All records after a mark, in runs.
    pub(super) fn runs(&self, start: Mark) -> Vec<Run> {
        let kept = &self.records[start.count() as usize..];
        let of_sessions = kept.chunk_by(|one, next| one.session == next.session);
        of_sessions.flat_map(|records| records.chunks(100)).map(run_of).collect()
    }

    /// What a search has to find.
    pub(super) fn scan(&self, search: &Search) -> Vec<Bytes> {
        let matches = |stored: &&Stored| {
            let named =
                stored.locks.iter().filter(|(kind, _)| search.with_readers || kind.changes());
            search.query.alternatives().iter().any(|Alternative { events, locks }| {
                let has_event = stored.event.as_ref().is_some_and(|event| events.contains(event));
                let has_lock = |lock| named.clone().any(|(_, its)| its == lock);
                (has_event || events.is_empty()) && locks.iter().all(has_lock)
            })
        };
        let searched = &self.records[search.after.count() as usize..search.upto.count() as usize];
        let mut found: Vec<_> =
            searched.iter().filter(matches).map(|one| one.plain.clone()).collect();
        if search.order == Order::NewestFirst {
            found.reverse();
        }
        found.truncate(search.limit.try_into().unwrap_or(usize::MAX));
        found
    }
}

fn view(plain: &[u8]) -> RecordView<'_> {
    RecordView::parse(plain).expect("it is valid").0
}

/// Records of one session, in bundles.
fn run_of(records: &[Stored]) -> Run {
    let mut writer = RunWriter::new(Encoding::Bundled);
    for record in records.iter().map(|stored| view(&stored.plain)) {
        writer.push(&record, record.id(), None);
    }
    writer.finish(records[0].session).expect("it has a record")
}
