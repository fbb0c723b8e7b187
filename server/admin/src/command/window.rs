//! A queue of in-flight calls that yields their results in submission order.
//!
//! A command that waited for each append before sending the next would be limited by the round trip. With this queue it
//! keeps many in flight, and still prints their results in the order of its input.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

/// In-flight calls, each with a tag. A partition completes its appends in order, so only the oldest call is polled.
#[derive(Debug)]
pub struct Window<T, C> {
    pending: VecDeque<(T, C)>,
}

impl<T, C: Future + Unpin> Window<T, C> {
    /// Creates an empty window.
    pub fn new() -> Self {
        Self { pending: VecDeque::new() }
    }

    /// Adds a call that was just made.
    pub fn push(&mut self, note: T, call: C) {
        self.pending.push_back((note, call));
    }

    /// How many calls are in flight.
    pub fn len(&self) -> usize {
        self.pending.len()
    }

    /// Whether no call is in flight.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Waits for the oldest call. If the window is empty, this waits for ever. It is cancel-safe, so it suits `select!`.
    pub async fn next(&mut self) -> (T, C::Output) {
        let answer = poll_fn(|cx| match self.pending.front_mut() {
            Some((_, call)) => Pin::new(call).poll(cx),
            None => Poll::Pending,
        })
        .await;
        self.take(answer)
    }

    /// Returns the oldest call if it has ended, without waiting.
    pub async fn next_ready(&mut self) -> Option<(T, C::Output)> {
        let (_, call) = self.pending.front_mut()?;
        let answer = poll_fn(|cx| match Pin::new(&mut *call).poll(cx) {
            Poll::Ready(answer) => Poll::Ready(Some(answer)),
            Poll::Pending => Poll::Ready(None),
        })
        .await?;
        Some(self.take(answer))
    }

    fn take(&mut self, answer: C::Output) -> (T, C::Output) {
        let (note, _) = self.pending.pop_front().expect("the oldest has just ended");
        (note, answer)
    }
}

impl<T, C: Future + Unpin> Default for Window<T, C> {
    fn default() -> Self {
        Self::new()
    }
}
