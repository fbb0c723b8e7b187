//! The records with which applications set and cancel timers, and send messages.

use std::time::Duration;

use bytes::Bytes;
use waltz_protocol::id::PartitionId;
use waltz_protocol::time::WallTime;

use super::format::{
    CANCELLATION, LockText, MESSAGE, TIMER, hashed, micros, timer_lock_text, worker_lock_text,
};
use crate::record::Request;

/// A timer, cancellation or message without its data.
#[derive(Debug)]
pub struct Envelope {
    pub event: &'static str,
    pub labels: Vec<(&'static str, String)>,
    pub write_locks: Vec<LockText>,
    pub append_locks: Vec<LockText>,
}

impl Envelope {
    /// A timer whose deadline is `delay` after its own commit time.
    pub fn timer_after(worker: &str, key: &str, delay: Duration) -> Self {
        Self::timer(worker, key, ("after", micros(delay).to_string()))
    }

    pub fn timer_at(worker: &str, key: &str, deadline: WallTime) -> Self {
        Self::timer(worker, key, ("at", deadline.0.to_string()))
    }

    fn timer(worker: &str, key: &str, deadline_label: (&'static str, String)) -> Self {
        Self {
            event: TIMER,
            labels: vec![("worker", worker.to_owned()), ("key", key.to_owned()), deadline_label],
            write_locks: Vec::new(),
            append_locks: vec![worker_lock_text(worker), timer_lock_text(worker, key)],
        }
    }

    /// The timer's lock is a write lock here, so that a cancellation conflicts with the timer's completion.
    pub fn cancellation(worker: &str, key: &str) -> Self {
        Self {
            event: CANCELLATION,
            labels: vec![("key", key.to_owned())],
            write_locks: vec![timer_lock_text(worker, key)],
            append_locks: vec![worker_lock_text(worker)],
        }
    }

    pub fn message(worker: &str, to: PartitionId, key: String) -> Self {
        Self {
            event: MESSAGE,
            labels: vec![("worker", worker.to_owned()), ("key", key), ("to", to.0.to_string())],
            write_locks: Vec::new(),
            append_locks: vec![worker_lock_text(worker)],
        }
    }

    pub fn with_data(self, data: impl Into<Bytes>) -> Request {
        let mut request = Request::new(data).event(self.event);
        request = self.labels.into_iter().fold(request, |it, (name, text)| it.label(name, text));
        request = self.append_locks.into_iter().map(hashed).fold(request, Request::append_lock);
        self.write_locks.into_iter().map(hashed).fold(request, Request::write_lock)
    }
}
