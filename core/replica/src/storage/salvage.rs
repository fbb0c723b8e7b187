//! Salvages the valid records from the corrupt body of a journal entry.
//!
//! Records after the first corrupt one are trusted only if the length fields still form a chain up to the exact end of
//! the body. Otherwise application data that looks like a record could be mistaken for one. A corrupt bundle is lost as
//! a whole, and so is a group with a corrupt member.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_protocol::id::{IdRange, SessionId, TransactionId};
use waltz_protocol::record::{Run, said_extent};

use super::index::StoredRun;

/// Selects the part of some valid records that counts as readable.
type Keep = fn(&Run) -> Option<Run>;

/// The result of verifying a body: its valid and its lost records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Contents {
    /// The valid records, in id order.
    pub(super) intact: Vec<Run>,
    /// The unreadable ids, in order.
    pub(super) lost: Vec<IdRange>,
    /// A human-readable description of the first fault.
    pub(super) fault: Option<String>,
}

impl Contents {
    /// A body that can't be read at all.
    pub(super) fn unreadable(run: StoredRun, error: &str) -> Self {
        let last = TransactionId(run.first.0 + u64::from(run.count) - 1);
        let lost = vec![IdRange { first: run.first, last }];
        Self { intact: Vec::new(), lost, fault: Some(error.to_owned()) }
    }

    /// Verifies a body that was read from the disk. `session` is the session that wrote its records.
    pub(super) fn of(session: SessionId, run: StoredRun, body: &Bytes) -> Self {
        Self::keeping(Run::whole_groups, session, run, body)
    }

    /// Like [`Self::of`], for a part of a body, which may begin or end inside a group.
    pub(super) fn of_part(session: SessionId, run: StoredRun, bytes: &Bytes) -> Self {
        Self::keeping(|valid| Some(valid.clone()), session, run, bytes)
    }

    fn keeping(keep: Keep, session: SessionId, run: StoredRun, body: &Bytes) -> Self {
        match Run::verify(session, run.first, run.count, body.clone()) {
            Ok(run) => Self { intact: vec![run], lost: Vec::new(), fault: None },
            Err(error) => {
                let mut contents = Self::unreadable(run, &error.to_string());
                contents.salvage(keep, session, run, body);
                contents
            }
        }
    }

    /// The valid run that contains all of `ids`, if there is one.
    pub(super) fn holding(&self, ids: IdRange) -> Option<&Run> {
        self.intact.iter().find(|run| run.first <= ids.first && run.last().includes(ids.last))
    }

    fn salvage(&mut self, keep: Keep, session: SessionId, run: StoredRun, body: &Bytes) {
        let whole = std::mem::take(&mut self.lost);
        let mut next = run.first;
        for stretch in intact_stretches(session, run, body) {
            let Stretch { first, start, end } = stretch;
            let valid = Run::of_verified(session, first, body.slice(start..end));
            if let Some(whole) = keep(&valid) {
                self.lose(next, whole.first);
                next = whole.last().next();
                self.intact.push(whole);
            }
        }
        self.lose(next, whole[0].last.next());
    }

    fn lose(&mut self, first: TransactionId, next: TransactionId) {
        if first < next {
            self.lost.push(IdRange { first, last: TransactionId(next.0 - 1) });
        }
    }
}

/// Consecutive valid records, in bytes `start..end` of the body.
struct Stretch {
    first: TransactionId,
    start: usize,
    end: usize,
}

fn intact_stretches(session: SessionId, run: StoredRun, body: &Bytes) -> Vec<Stretch> {
    let mut stretches: Vec<Stretch> = Vec::new();
    let mut start = 0;
    let mut first_bad = None;
    let mut held = 0;
    while let Some((length, count)) = said_extent(&body[start..]).filter(|_| held < run.count) {
        let first = TransactionId(run.first.0 + u64::from(held));
        let end = start + length;
        let is_intact = Run::verify(session, first, count, body.slice(start..end)).is_ok();
        match stretches.last_mut() {
            _ if !is_intact => {
                first_bad.get_or_insert(stretches.len());
            }
            Some(stretch) if stretch.end == start => stretch.end = end,
            _ => stretches.push(Stretch { first, start, end }),
        }
        start = end;
        held = held.saturating_add(count);
    }
    let led_to_the_end = start == body.len() && held == run.count;
    if !led_to_the_end {
        stretches.truncate(first_bad.unwrap_or(usize::MAX));
    }
    stretches
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use waltz_io::journal::Place;
    use waltz_protocol::record::Encoding;
    use waltz_protocol::record::testing::groups;

    use super::*;
    use crate::storage::testing::{run, session};

    const RUN: StoredRun = StoredRun {
        first: TransactionId(3),
        count: 6,
        place: Place { segment: 1, offset: 0, length: 1 },
    };

    fn contents(body: BytesMut) -> Contents {
        Contents::of(session(1), RUN, &body.freeze())
    }

    /// Where records 3 to 8 start, and where the last one ends.
    fn starts(body: &[u8]) -> Vec<usize> {
        let mut starts = vec![0];
        while let Some((length, _)) = said_extent(&body[*starts.last().unwrap()..]) {
            starts.push(starts.last().unwrap() + length);
        }
        starts
    }

    #[test]
    fn a_corrupt_member_loses_its_whole_group() {
        let whole = groups(Encoding::Plain, &[2, 3, 2]).bytes;
        let mut body = BytesMut::from(&whole[..]);
        body[starts(&whole)[3] + 20] ^= 1;
        let contents = Contents::of(
            session(1),
            StoredRun { first: TransactionId(0), count: 7, ..RUN },
            &body.freeze(),
        );
        assert_eq!(contents.lost, [IdRange { first: TransactionId(2), last: TransactionId(4) }]);
        assert!(contents.intact.iter().map(|run| (run.first.0, run.count)).eq([(0, 2), (5, 2)]));
    }

    #[test]
    fn one_flipped_bit_loses_one_record_or_what_follows_a_bad_length() {
        let whole = run(1, 3, 6);
        let starts = starts(&whole);
        for bit in 0..whole.len() * 8 {
            let mut body = BytesMut::from(&whole[..]);
            body[bit / 8] ^= 1 << (bit % 8);
            let index = starts.partition_point(|start| *start <= bit / 8) - 1;
            let hit = TransactionId(3 + index as u64);
            let Contents { intact, lost, fault } = contents(body);
            assert!(fault.is_some());
            assert_eq!(lost[0].first, hit, "bit {bit}");
            let in_length = bit / 8 - starts[index] < 4;
            assert!(lost.len() == 1 && (lost[0].last == hit || in_length), "bit {bit}: {lost:?}");
            for run in &intact {
                assert_eq!(*run, self::intact(run.first.0, run.count));
            }
            let ids: u64 = intact.iter().map(|run| u64::from(run.count)).sum();
            assert_eq!(ids + lost[0].last.0 - lost[0].first.0 + 1, 6);
        }
    }

    fn intact(first: u64, count: u32) -> Run {
        let bytes = run(1, first, count.into());
        Run::verify(session(1), TransactionId(first), count, bytes).unwrap()
    }

    #[test]
    fn records_after_a_corrupt_one_are_lost_unless_the_lengths_add_up_to_the_body() {
        let whole = run(1, 3, 6);
        let mut body = BytesMut::from(&whole[..whole.len() - 1]);
        body[70] ^= 1;
        let contents = contents(body);
        assert_eq!(contents.intact, []);
        let all = IdRange { first: TransactionId(3), last: TransactionId(8) };
        assert_eq!(contents.lost, [all]);
    }

    #[test]
    fn valid_records_with_unexpected_ids_are_rejected() {
        let other = contents(BytesMut::from(&run(1, 4, 6)[..]));
        assert_eq!(other.intact, []);
        assert_eq!(contents(BytesMut::new()).intact, []);
    }
}
