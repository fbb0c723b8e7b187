//! Checks that a request's marks belong to the partition's current log, and formats the marks of the response.
//!
//! A mark may include a log id, as in `17@00000000000000c5`. Marks in the response include it if the request's marks
//! did, if the caller asks for it, or if an earlier log had the same name.

use waltz_admin::values::log_mark::{LogMark, reach};
use waltz_client::{CreationId, Mark, PartitionId};

use super::callers::Caller;
use super::refusal::Refusal;

/// Reads the parameter `marks`: whether marks are to name their log.
pub(super) fn read_marks(text: &str) -> Result<bool, &'static str> {
    match text {
        "plain" => Ok(false),
        "log" => Ok(true),
        _ => Err("write plain or log"),
    }
}

/// The log of a partition, as a request meets it.
#[derive(Debug)]
pub(super) struct PartitionReader<'a> {
    caller: &'a Caller,
    partition: PartitionId,
    log: CreationId,
    /// Whether marks of the answer name it.
    is_named: bool,
}

impl<'a> PartitionReader<'a> {
    /// `is_named`: whether marks that name their log were asked for.
    pub(super) fn new(
        caller: &'a Caller,
        partition: PartitionId,
        log: CreationId,
        is_named: bool,
    ) -> Self {
        Self { caller, partition, log, is_named: is_named || caller.had_others }
    }

    /// The mark of a request, if it is one of this log.
    ///
    /// # Errors
    /// When it is another log's, or may be.
    pub(super) async fn take(&mut self, given: LogMark) -> Result<Mark, Refusal> {
        self.compare(self.caller.certain(given)?).await
    }

    /// As [`Self::take`], for people who say which transaction they see: a plain mark is taken at its word.
    ///
    /// # Errors
    /// When it says that it is another log's.
    pub(super) async fn compare(&mut self, given: LogMark) -> Result<Mark, Refusal> {
        if given.log.is_some_and(|log| log != self.log) {
            // Its server knows how far a log that forked is the former one.
            reach(&self.caller.client, self.partition, given).await?;
        }
        self.is_named |= given.log.is_some();
        Ok(given.mark)
    }

    /// A mark of the answer.
    pub(super) fn write(&self, mark: Mark) -> String {
        LogMark { mark, log: self.is_named.then_some(self.log) }.to_string()
    }

    /// The log's id.
    pub(super) fn log(&self) -> String {
        self.log.to_string()
    }
}
