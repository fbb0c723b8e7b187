//! Keeps the transactions of upcoming jobs, so that most jobs start without a fetch.
//!
//! Transactions leave oldest first. Neighbours can therefore share the buffer of a history page, and a parked job does
//! not keep that buffer alive for ever.

use std::collections::VecDeque;

use waltz_protocol::id::TransactionId;

use crate::record::Record;

const MOST_BYTES: usize = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct Cache {
    /// Ascending by id.
    transactions: VecDeque<Record>,
    bytes: usize,
}

impl Cache {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, id: TransactionId) -> Option<Record> {
        let index = self.transactions.binary_search_by_key(&id, Record::id).ok()?;
        Some(self.transactions[index].clone())
    }

    /// A full cache makes room only if most of it belongs to finished jobs. The oldest unfinished jobs run first, so
    /// replacing them with newer ones would make every job a miss.
    pub(super) fn insert(&mut self, transaction: Record, unfinished: usize) {
        while self.bytes >= MOST_BYTES && self.transactions.len() > 2 * unfinished {
            self.pop();
        }
        if self.bytes < MOST_BYTES {
            self.bytes += transaction.bytes();
            let is_older = |other: &Record| other.id() < transaction.id();
            match self.transactions.back().is_none_or(is_older) {
                true => self.transactions.push_back(transaction),
                false => self
                    .transactions
                    .insert(self.transactions.partition_point(is_older), transaction),
            }
        }
    }

    /// Drops everything before the oldest unfinished job.
    pub(super) fn trim(&mut self, oldest: Option<TransactionId>) {
        while self
            .transactions
            .front()
            .is_some_and(|first| oldest.is_none_or(|oldest| first.id() < oldest))
        {
            self.pop();
        }
    }

    fn pop(&mut self) {
        self.bytes -= self.transactions.pop_front().map_or(0, |first| first.bytes());
    }
}
