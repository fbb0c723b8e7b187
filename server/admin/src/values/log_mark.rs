//! Parses marks with an optional log id (`17@00000000000000c5`), and checks that they belong to the current log.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;
use waltz_client::errors::{ClientError, FeedError};
use waltz_client::{
    Client, CreationId, Feed, FeedOptions, LogFork, Mark, PartitionId, TransactionId,
};

/// A mark, `17` or `none`, or the same with the id of its log: `17@00000000000000c5`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogMark {
    /// The mark.
    pub mark: Mark,
    /// The log that it is of, if that was written.
    pub log: Option<CreationId>,
}

/// The error for a mark without a log id, when an earlier log had the same name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "another log was called {name:?} before, and {mark} may be a mark of that one: write it with the id of \
     its log, as in {mark}@00000000000000c5; if you don't have that, begin with `none`"
)]
pub struct AmbiguousMark {
    mark: Mark,
    name: String,
}

/// The error of a feed. Its message names the fork, if the feed's mark is beyond one.
#[derive(Debug, Error)]
pub struct FeedFailure {
    /// The error.
    pub error: FeedError,
    /// The fork.
    pub fork: Option<LogFork>,
}

impl FeedFailure {
    /// The failure of a feed that has ended with this error.
    pub fn of(feed: &Feed, error: FeedError) -> Self {
        Self { error, fork: feed.fork() }
    }
}

impl fmt::Display for FeedFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (FeedError::OtherLog { partition, .. }, Some(LogFork { former, log, shared })) =
            (&self.error, self.fork)
        else {
            return self.error.fmt(f);
        };
        write!(
            f,
            "partition {partition}: log {former} forked after {shared}, when it was recovered by \
             force or restored, and continues as log {log}. The mark is beyond the fork, so it may \
             include lost transactions: read the log again after {shared}@{log}"
        )
    }
}

impl LogMark {
    /// Makes sure that it is known which log it is of. `others`: another log had the name before.
    ///
    /// # Errors
    /// When a former log of the name may be meant.
    pub fn certain(self, name: &str, others: bool) -> Result<Self, AmbiguousMark> {
        match self.log.is_some() || self.mark == Mark::NONE || !others {
            true => Ok(self),
            false => Err(AmbiguousMark { mark: self.mark, name: name.to_owned() }),
        }
    }
}

impl From<Mark> for LogMark {
    fn from(mark: Mark) -> Self {
        Self { mark, log: None }
    }
}

impl fmt::Display for LogMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.log {
            Some(log) => write!(f, "{}@{log}", self.mark),
            None => write!(f, "{}", self.mark),
        }
    }
}

impl FromStr for LogMark {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((mark, log)) = text.split_once('@') else {
            return parse_mark(text).map(Self::from);
        };
        let is_id = log.len() == 16 && log.bytes().all(|digit| digit.is_ascii_hexdigit());
        match u64::from_str_radix(log, 16) {
            Ok(log) if is_id => Ok(Self { mark: parse_mark(mark)?, log: Some(CreationId(log)) }),
            _ => Err(format!("{log:?} is not a log id; expected 16 hexadecimal digits")),
        }
    }
}

/// Reads a mark without a log: the id that was seen last, or `none`.
///
/// # Errors
/// When it is neither.
pub fn parse_mark(text: &str) -> Result<Mark, String> {
    if text == "none" {
        return Ok(Mark::NONE);
    }
    match text.parse() {
        Ok(u64::MAX) | Err(_) => Err("write a transaction id, or `none`".into()),
        Ok(id) => Ok(Mark::at(TransactionId(id))),
    }
}

/// Whether another log may have had the name before by which a client uses its log.
///
/// # Errors
/// When nobody answers.
pub async fn had_others(client: &Client, name: &str) -> Result<bool, ClientError> {
    let Some(log) = client.log_number() else { return Ok(false) };
    Ok(client.terms().await?.is_ambiguous(name, log))
}

/// Makes sure that a partition has the log that a mark is of, and that it goes as far. What most replicas
/// confirm counts: a new server may not know yet how far that is. Returns the log's identity, which is another
/// one if the log has forked after the mark.
///
/// # Errors
/// When it is another one, or ends before, or nobody can tell.
pub async fn reach(
    client: &Client,
    partition: PartitionId,
    LogMark { mark, log }: LogMark,
) -> Result<Option<CreationId>, FeedFailure> {
    let options = FeedOptions::new().headers_only().until_now();
    let options = match log {
        Some(log) => options.log(log),
        None => options,
    };
    let mut feed = client.feed_with(partition, mark, options);
    match feed.next().await {
        Some(Err(error)) => Err(FeedFailure::of(&feed, error)),
        Some(Ok(_)) | None => Ok(feed.log()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_an_id_or_none() {
        assert_eq!(parse_mark("none"), Ok(Mark::NONE));
        assert_eq!(parse_mark("0"), Ok(Mark::at(TransactionId(0))));
        assert!(parse_mark("18446744073709551615").is_err());
        assert!(parse_mark("-1").is_err());
    }

    #[test]
    fn a_mark_is_read_as_it_is_written() {
        let at = Mark::at(TransactionId(17));
        for (text, mark, log) in [
            ("17", at, None),
            ("17@00000000000000c5", at, Some(CreationId(0xc5))),
            ("none@ffffffffffffffff", Mark::NONE, Some(CreationId(u64::MAX))),
        ] {
            let read = LogMark { mark, log };
            assert_eq!((text.parse(), read.to_string().as_str()), (Ok(read), text));
        }
        for text in ["17@", "17@c5", "@00000000000000c5", "17@+0000000000000c5", "17@l1"] {
            assert!(text.parse::<LogMark>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_plain_mark_is_certain_unless_another_log_had_the_name() {
        let mark = |text: &str| text.parse::<LogMark>().unwrap();
        assert!(mark("17").certain("orders", false).is_ok());
        assert!(mark("17").certain("orders", true).is_err());
        for text in ["none", "17@00000000000000c5"] {
            assert!(mark(text).certain("orders", true).is_ok(), "{text}");
        }
    }
}
