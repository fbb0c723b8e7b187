//! Parses and tracks the position from which an HTTP feed resumes.
//!
//! For one partition it is the id of the last transaction. For several it is a list such as `0:17,1:none`. Each mark
//! may include its log's id, as in `0:17@00000000000000c5`.

use std::collections::BTreeMap;
use std::fmt::Write;

use axum::http::{HeaderMap, HeaderName};
use waltz_admin::values::log_mark::{AmbiguousMark, LogMark};
use waltz_client::{Feed, Mark, PartitionId, Transaction};

use super::MOST_PARTITIONS;
use crate::http::bounds::{MARK_LIST_BYTES, REPEATS};
use crate::http::callers::Caller;
use crate::http::history::read_marks;
use crate::http::parse;
use crate::http::query::Query;
use crate::http::refusal::Refusal;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Where feeds begin that want nothing old.
const NEWEST: &str = "newest";

/// Where each partition's feed begins; without a mark, after what is newest now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct After {
    marks: BTreeMap<PartitionId, Option<LogMark>>,
    is_list: bool,
    /// Whether marks are to name their log.
    is_named: bool,
}

impl After {
    /// Reads where the feed of one partition begins: where the reader has come to, else where the address
    /// says, else at the log's beginning.
    pub(super) fn of_one(
        partition: PartitionId,
        query: &mut Query<'_>,
        headers: &HeaderMap,
    ) -> Result<Self, Refusal> {
        let given = query.one("after", start)?;
        let mark = come_to(headers)?.map(start).transpose().map_err(Refusal::wrong)?;
        let mark = mark.or(given).unwrap_or(Some(Mark::NONE.into()));
        Self::new([(partition, mark)].into(), false, query)
    }

    /// The same for those partitions that the address names. A mark that is a list counts for those in it.
    pub(super) fn of_several(query: &mut Query<'_>, headers: &HeaderMap) -> Result<Self, Refusal> {
        let partitions = query.all("partition", REPEATS, MARK_LIST_BYTES)?;
        let after = query.text("after", MARK_LIST_BYTES, str::parse::<String>)?;
        let mut marks = BTreeMap::new();
        for text in partitions.iter().flat_map(|text| text.split(',')) {
            marks.insert(parse::partition(text)?, Some(Mark::NONE.into()));
        }
        if marks.is_empty() || marks.len() > MOST_PARTITIONS {
            return Err(Refusal::wrong(format_args!(
                "name 1 to {MOST_PARTITIONS} partitions, as in ?partition=0,1"
            )));
        }
        match after.as_deref() {
            Some(NEWEST) => marks.values_mut().for_each(|mark| *mark = None),
            Some(text) => put(text, &mut marks)?,
            None => {}
        }
        if let Some(text) = come_to(headers)? {
            put(text, &mut marks)?;
        }
        Self::new(marks, true, query)
    }

    /// Whoever sends marks that name their log gets such marks back.
    fn new(
        marks: BTreeMap<PartitionId, Option<LogMark>>,
        is_list: bool,
        query: &mut Query<'_>,
    ) -> Result<Self, Refusal> {
        let is_asked = query.one("marks", read_marks)?.unwrap_or_default();
        let is_sent = marks.values().flatten().any(|mark| mark.log.is_some());
        Ok(Self { marks, is_list, is_named: is_asked || is_sent })
    }

    pub(super) fn len(&self) -> usize {
        self.marks.len()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.marks.keys().copied()
    }

    /// A mark that may be one of a log that had the name before.
    pub(super) fn ambiguous(&self, caller: &Caller) -> Option<(PartitionId, Mark, AmbiguousMark)> {
        self.marks.iter().find_map(|(partition, mark)| {
            let mark = (*mark)?;
            Some((*partition, mark.mark, caller.certain(mark).err()?))
        })
    }

    /// Finds out what is newest now, and which log each partition has if marks are to name it.
    pub(super) async fn resolve(self, caller: &Caller) -> Result<Marks, Refusal> {
        let is_named = self.is_named || caller.had_others;
        let mut marks = BTreeMap::new();
        for (partition, mark) in self.marks {
            let log = match mark.and_then(|mark| mark.log) {
                None if is_named => Some(caller.log_of(partition).await?),
                log => log,
            };
            let mark = match mark {
                Some(given) => given.mark,
                None => caller.end_of(partition).await?,
            };
            marks.insert(partition, LogMark { mark, log });
        }
        let mut marks = Marks { marks, is_list: self.is_list, is_named, text: String::new() };
        marks.rewrite();
        Ok(marks)
    }
}

/// A mark, or none for what is newest.
fn start(text: &str) -> Result<Option<LogMark>, String> {
    match text {
        NEWEST => Ok(None),
        text => text.parse().map(Some),
    }
}

/// What the reader has had already, as browsers say it.
fn come_to(headers: &HeaderMap) -> Result<Option<&str>, Refusal> {
    let Some(value) = headers.get(LAST_EVENT_ID) else { return Ok(None) };
    match value.to_str() {
        Ok("") => Ok(None),
        Ok(text) => {
            parse::check_length("Last-Event-ID", text, MARK_LIST_BYTES).map(|()| Some(text))
        }
        Err(_) => Err(Refusal::wrong("Last-Event-ID is not an event id of this feed")),
    }
}

/// Puts a list of marks over those that are there.
fn put(text: &str, marks: &mut BTreeMap<PartitionId, Option<LogMark>>) -> Result<(), Refusal> {
    for one in text.split(',') {
        let read = one.split_once(':').and_then(|(partition, mark)| {
            Some((PartitionId(partition.parse().ok()?), mark.parse().ok()?))
        });
        let Some((partition, mark)) = read else {
            return Err(Refusal::wrong(format_args!(
                "{text:?} is not a list of partition marks such as 0:17,1:none"
            )));
        };
        match marks.get_mut(&partition) {
            Some(known) => *known = Some(mark),
            None => {
                return Err(Refusal::wrong(format_args!(
                    "the mark {text:?} includes partition {}, which is not part of this feed",
                    partition.0
                )));
            }
        }
    }
    Ok(())
}

/// How far a feed has come.
#[derive(Debug, Clone)]
pub(super) struct Marks {
    marks: BTreeMap<PartitionId, LogMark>,
    is_list: bool,
    is_named: bool,
    text: String,
}

impl Marks {
    pub(super) fn iter(&self) -> impl Iterator<Item = (PartitionId, LogMark)> {
        self.marks.iter().map(|(partition, mark)| (*partition, *mark))
    }

    pub(super) fn of(&self, partition: PartitionId) -> LogMark {
        self.marks[&partition]
    }

    pub(super) fn advance(&mut self, transaction: &Transaction) {
        if let Some(place) = self.marks.get_mut(&transaction.partition()) {
            place.mark = transaction.id().mark();
        }
        self.rewrite();
    }

    /// Goes on after what a feed has left out by itself.
    pub(super) fn pass(&mut self, feed: &Feed) {
        let place = self.marks.get_mut(&feed.partition());
        if let Some((place, mark)) = place.zip(feed.mark()).filter(|(at, mark)| at.mark < *mark) {
            place.mark = mark;
            self.rewrite();
        }
    }

    /// Notes the log that has answered a feed, if one has: nothing of another one may follow.
    pub(super) fn learn(&mut self, feed: &Feed) {
        if let Some(place) = self.marks.get_mut(&feed.partition()) {
            place.log = feed.log().or(place.log);
        }
    }

    /// As the reader gives it back to go on from here.
    pub(super) fn as_text(&self) -> &str {
        &self.text
    }

    fn rewrite(&mut self) {
        let Self { marks, is_list, is_named, text } = self;
        text.clear();
        for (partition, place) in marks {
            let mark = LogMark { log: place.log.filter(|_| *is_named), ..*place };
            let comma = if text.is_empty() { "" } else { "," };
            let written = match is_list {
                true => write!(text, "{comma}{}:{mark}", partition.0),
                false => write!(text, "{mark}"),
            };
            written.expect("a text takes everything");
        }
    }
}

#[cfg(test)]
mod tests {
    use waltz_client::{CreationId, TransactionId};

    use super::*;

    fn read(
        partition: Option<u32>,
        uri: &str,
        come_to: &str,
    ) -> Result<Vec<Option<LogMark>>, String> {
        let uri = uri.parse().unwrap();
        let mut query = Query::of(&uri);
        let headers = [(LAST_EVENT_ID, come_to.parse().unwrap())].into_iter().collect();
        let after = match partition {
            Some(partition) => After::of_one(PartitionId(partition), &mut query, &headers),
            None => After::of_several(&mut query, &headers),
        };
        after.map(|after| after.marks.into_values().collect()).map_err(|error| error.body.error)
    }

    fn at(id: u64) -> Option<LogMark> {
        Some(Mark::at(TransactionId(id)).into())
    }

    #[test]
    fn a_reader_goes_on_where_it_was_wherever_the_address_begins() {
        assert_eq!(read(Some(3), "/", ""), Ok(vec![Some(Mark::NONE.into())]));
        assert_eq!(read(Some(3), "/?after=17", ""), Ok(vec![at(17)]));
        assert_eq!(read(Some(3), "/?after=newest", ""), Ok(vec![None]));
        assert_eq!(read(Some(3), "/?after=newest", "18"), Ok(vec![at(18)]));
        assert!(read(Some(3), "/", "x").is_err());
    }

    #[test]
    fn several_partitions_have_a_mark_each() {
        let none = Some(Mark::NONE.into());
        assert_eq!(read(None, "/?partition=0,2&partition=1", ""), Ok(vec![none; 3]));
        let uri = "/?partition=0,1,2&after=0:4,1:5";
        assert_eq!(read(None, uri, ""), Ok(vec![at(4), at(5), none]));
        assert_eq!(read(None, uri, "1:7,2:none"), Ok(vec![at(4), at(7), none]));
        assert_eq!(read(None, "/?partition=0,1&after=newest", "0:1"), Ok(vec![at(1), None]));
        for uri in ["/", "/?partition=x", "/?partition=0&after=17", "/?partition=0&after=1:1"] {
            assert!(read(None, uri, "").is_err(), "{uri}");
        }
    }

    #[test]
    fn a_mark_is_read_as_it_is_written() {
        let log = Some(CreationId(0xc5));
        let [none, four] =
            [Mark::NONE, Mark::at(TransactionId(4))].map(|mark| LogMark { mark, log });
        let marks = [(PartitionId(0), none), (PartitionId(2), four)].into();
        let mut marks = Marks { marks, is_list: true, is_named: false, text: String::new() };
        marks.rewrite();
        assert_eq!(marks.as_text(), "0:none,2:4");
        let plain = read(None, "/?partition=0,2", marks.as_text());
        assert_eq!(plain, Ok(vec![Some(Mark::NONE.into()), at(4)]));
        marks.is_named = true;
        marks.rewrite();
        assert_eq!(marks.as_text(), "0:none@00000000000000c5,2:4@00000000000000c5");
        let named = read(None, "/?partition=0,2", marks.as_text());
        assert_eq!(named, Ok(vec![Some(none), Some(four)]));
    }
}
