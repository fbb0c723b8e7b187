//! Searches that return one transaction at a time, so that a reader can stop anywhere and continue later.

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::query::Query;
use waltz_protocol::search::Order;

use crate::connection::client::Client;
use crate::entities::format::{Name, Rule};
use crate::entities::registration::read_rule;
use crate::reading::history::HistoryOptions;
use crate::values::error::FeedError;
use crate::values::transaction::Transaction;

/// The most transactions that one search asks for.
const LONGEST_STEP: usize = 1000;

/// A search of a range of committed transactions. It skips what neither the log nor its archive has.
pub(super) struct Walk<'a> {
    client: &'a Client,
    partition: PartitionId,
    query: Query,
    order: Order,
    /// The limit of the next request. It doubles, so a reader gets at most about twice what it uses.
    step: usize,
    /// The range that has not been requested yet.
    after: Mark,
    upto: Mark,
    found: std::vec::IntoIter<Transaction>,
    /// The end of the part that was skipped.
    pub(super) trimmed: Mark,
    rule: Option<Rule>,
}

impl<'a> Walk<'a> {
    /// `step` is how many transactions the reader expects to need.
    pub(super) fn new(
        client: &'a Client,
        partition: PartitionId,
        query: Query,
        (after, upto): (Mark, Mark),
        order: Order,
        step: usize,
    ) -> Self {
        let (found, trimmed) = (Vec::new().into_iter(), Mark::NONE);
        Self { client, partition, query, order, step, after, upto, found, trimmed, rule: None }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Transaction>, FeedError> {
        while self.found.as_slice().is_empty() && self.after < self.upto {
            let options = HistoryOptions::new().after(self.after).upto(self.upto).partial();
            let options = match self.order {
                Order::OldestFirst => options.limit(self.step as u64),
                Order::NewestFirst => options.limit(self.step as u64).newest_first(),
            };
            match self.client.history_with(self.partition, &self.query, options).await {
                Err(FeedError::Trimmed { start, .. }) if start > self.after => {
                    (self.after, self.trimmed) = (start, start);
                }
                page => {
                    let page = page?;
                    (self.after, self.upto) = match self.order {
                        Order::OldestFirst => (page.mark, page.newest.min(self.upto)),
                        Order::NewestFirst => (self.after, page.after),
                    };
                    self.found = page.transactions.into_iter();
                    self.step = LONGEST_STEP.min(2 * self.step);
                }
            }
        }
        Ok(self.found.next())
    }

    /// The range with the transactions that have not been returned. `None` if there can be none.
    pub(super) fn rest(&self) -> Option<(Mark, Mark)> {
        let (after, upto) = match (self.found.as_slice().first(), self.order) {
            (None, _) => (self.after, self.upto),
            (Some(next), Order::OldestFirst) => (Mark::before(next.id()), self.upto),
            (Some(next), Order::NewestFirst) => (self.after, next.id().mark()),
        };
        (after < upto).then_some((after, upto))
    }

    /// Returns a rule that is right for this transaction and those that were passed before. It searches at most once.
    pub(super) async fn rule_for(
        &mut self,
        name: Name<'_>,
        transaction: &Transaction,
    ) -> Result<Rule, FeedError> {
        if self.rule.is_none() && name.mention(transaction).is_some() {
            let options = HistoryOptions::new();
            self.rule = Some(read_rule(self.client, self.partition, name.kind, options).await?);
        }
        Ok(self.rule.unwrap_or_default())
    }
}
