//! Group commit for entities: a round runs all queued decisions on the same keys in order, and appends their changes as
//! one transaction.
//!
//! ```text
//!   catch up ─▶ run all ─▶ changes? ── yes ─▶ append ── committed ─▶ tell the callers
//!      ▲                      │ no              │ conflict                 ▲
//!      ├──────────────────────┼─────────────────┘                          │
//!      └── behind the log ── ask for the log's end ── the state is current ┘
//! ```
//!
//! Invariants: decisions see the state at the client's high-water mark, and their transaction carries that mark. The
//! client's handling of forked or replaced logs therefore covers entities too. No caller gets a result before the
//! changes that its decision has seen are committed.
//!
//! An instance that appends continuously would starve one that has to catch up first. After a few conflicts an instance
//! therefore appends a claim, and other instances wait briefly for its changes.

use std::borrow::Cow;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use waltz_core::id::{Mark, PartitionId};
use waltz_core::query::Query;
use waltz_core::wire::AppendRefusal;

use super::cache::{Jobs, Queue};
use super::job::Encoded;
use super::known::{Known, Source};
use super::{Entities, Entity, EntityError, format};
use crate::batch::Batch;
use crate::error::{AppendError, RefusedAppend};
use crate::history::HistoryOptions;
use crate::watches::FeedPlace;

/// A transaction takes no further decision once its changes would be longer than this.
const BATCH_BYTES: usize = 256 << 10;
/// What a change takes in a batch beside its data.
const CHANGE_BYTES: usize = 8;
/// After so many conflicts in a row the entities are claimed.
const CONFLICTS: u32 = 3;
/// How long another instance's claim is respected, and a busy server left alone.
const MOMENT: Duration = Duration::from_millis(20);
/// How long a feed may stand still before decisions fail.
const PATIENCE: Duration = Duration::from_secs(30);

/// Works a queue off, round by round.
pub(super) async fn work<E: Entity>(
    entities: Entities<E>,
    partition: PartitionId,
    mut queue: Queue<E>,
) {
    let source = Source { client: &entities.client, partition, snapshots: entities.snapshots };
    while queue.goes_on() {
        let mut seats = queue.take_seats().await;
        // The slots stay empty during the round, so a panic or a failed read leaves no partly updated state cached.
        let taken = seats.iter_mut().zip(&*queue.keys);
        let known =
            taken.map(|(seat, key)| seat.take().unwrap_or_else(|| Known::new(&source, key)));
        let mut round =
            Round { source: &source, keys: &queue.keys, known: known.collect(), end: None };
        let mut jobs = queue.take_jobs();
        let result = round.decide(&mut jobs, &queue).await;
        if matches!(result, Ok(()) | Err(EntityError::Append(_))) {
            seats.iter_mut().zip(round.known).for_each(|(seat, known)| **seat = Some(known));
        }
        drop(seats);
        jobs.into_iter().for_each(|job| job.end(result.clone()));
    }
}

/// What the decisions of a round have changed.
struct Changes<E> {
    batch: Batch,
    bytes: usize,
    /// The state after them, of each entity that they changed.
    states: Vec<Option<E>>,
}

struct Round<'a, E> {
    source: &'a Source<'a, E>,
    keys: &'a [String],
    known: Vec<Known<E>>,
    /// The log's end at some time after the round's decisions were called.
    end: Option<Mark>,
}

impl<E: Entity> Round<'_, E> {
    /// Runs decisions until they count. Those that don't fit in the transaction go back to the queue.
    async fn decide(&mut self, jobs: &mut Jobs<E>, queue: &Queue<E>) -> Result<(), EntityError> {
        let Source { client, partition, .. } = *self.source;
        let (mut needed, mut conflicts) = (Mark::NONE, 0);
        loop {
            let mut at = self.catch_up(needed).await?;
            if conflicts < CONFLICTS && self.known.iter().any(|known| known.is_claimed) {
                at = self.give_way(at).await?;
            }
            jobs.retain(|job| job.is_wanted());
            let Changes { batch, bytes, states } = self.run(jobs, queue);
            if bytes == 0 {
                needed = self.log_end().await?;
                if at >= needed {
                    return Ok(());
                }
                continue;
            }
            let request = format::changing::<E>(self.keys, batch).at(at).retries(u32::MAX);
            match client.append(partition, request).await {
                Ok(id) => {
                    self.commit(id.mark(), bytes, states);
                    return Ok(());
                }
                Err(AppendError::Conflict { id, .. }) => {
                    (needed, conflicts) = (id.mark(), conflicts + 1);
                    if conflicts.is_multiple_of(CONFLICTS) {
                        // It only saves time: the next append tells whatever is wrong.
                        let claim =
                            client.append(partition, format::claiming::<E>(self.keys)).await;
                        needed = claim.map_or(needed, |id| id.mark());
                    }
                }
                Err(AppendError::Refused(
                    RefusedAppend::Server(AppendRefusal::Busy) | RefusedAppend::TooManyPending(1..),
                )) => client.pause(MOMENT).await.map_err(|_| EntityError::Closed)?,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Runs the decisions in their order, each on what the former ones changed.
    fn run(&self, jobs: &mut Jobs<E>, queue: &Queue<E>) -> Changes<E> {
        let mut states: Vec<_> = self.known.iter().map(|one| Cow::Borrowed(&one.state)).collect();
        let (mut batch, mut bytes) = (Batch::new(), 0);
        for index in 0..jobs.len() {
            let changes = jobs[index].run(&states);
            let more: usize = changes.iter().map(|one| CHANGE_BYTES + one.data.len()).sum();
            if bytes > 0 && bytes + more > BATCH_BYTES {
                queue.give_back(jobs.split_off(index));
                break;
            }
            bytes += more;
            for Encoded { place, change, data } in changes {
                states[place].to_mut().apply(&change);
                batch.push(place as u32, data);
            }
        }
        let changed = |state| if let Cow::Owned(state) = state { Some(state) } else { None };
        Changes { batch, bytes, states: states.into_iter().map(changed).collect() }
    }

    fn commit(&mut self, mark: Mark, bytes: usize, states: Vec<Option<E>>) {
        for ((known, state), key) in self.known.iter_mut().zip(states).zip(self.keys) {
            if let Some(state) = state {
                known.state = state;
            }
            known.changed(mark, bytes);
            known.save(self.source, key);
        }
    }

    /// Brings all entities to what the client has applied, which is no less than a mark; returns that.
    async fn catch_up(&mut self, needed: Mark) -> Result<Mark, EntityError> {
        let Source { client, partition, .. } = *self.source;
        loop {
            let needed = self.known.iter().map(|known| known.changed_at).fold(needed, Mark::max);
            let before = client.shared.watches.place(partition);
            let is_other = |feed: FeedPlace| self.known.iter().any(|one| one.lacks_history(feed));
            let is_far = |feed: FeedPlace| {
                feed.log.is_some() && feed.applied.is_some_and(|at| at >= needed || is_other(feed))
            };
            if !is_far(before) {
                match self.feed_moves(before, PATIENCE).await? {
                    true => continue,
                    false => return Err(EntityError::NotFed(partition)),
                }
            }
            for (known, key) in self.known.iter_mut().zip(self.keys) {
                if known.lacks_history(before) {
                    let end = known.read(self.source, key, before).await?;
                    self.end.get_or_insert(end);
                }
            }
            let watches = self.known.iter().map(|known| &known.watch);
            let (feed, changed) = client.shared.watches.take(partition, watches);
            for (known, changed) in self.known.iter_mut().zip(changed) {
                known.follow(changed, feed)?;
            }
            let is_at = |at: &Mark| {
                let fits = |known: &Known<E>| !known.lacks_history(feed) && known.changed_at <= *at;
                *at >= needed && self.known.iter().all(fits)
            };
            if let Some(at) = feed.applied.filter(is_at) {
                return Ok(at);
            }
        }
    }

    /// Waits a moment for the changes of an instance that has claimed an entity.
    async fn give_way(&mut self, mut at: Mark) -> Result<Mark, EntityError> {
        let Source { client, partition, .. } = *self.source;
        let mut moment = pin!(client.pause(MOMENT));
        while self.known.iter().any(|known| known.is_claimed) {
            let moved = client.shared.watches.moved();
            let has_moved = client.shared.watches.place(partition).applied != Some(at);
            if !has_moved && !first(moved, moment.as_mut()).await {
                break;
            }
            at = self.catch_up(at).await?;
        }
        self.known.iter_mut().for_each(|known| known.is_claimed = false);
        Ok(at)
    }

    /// Whether the feed leaves a place within some time.
    async fn feed_moves(&self, place: FeedPlace, time: Duration) -> Result<bool, EntityError> {
        let Source { client, partition, .. } = *self.source;
        let (watches, mut patience) = (&client.shared.watches, pin!(client.pause(time)));
        loop {
            let moved = watches.moved();
            if client.calls.is_closed() {
                return Err(EntityError::Closed);
            }
            if watches.place(partition) != place {
                return Ok(true);
            }
            if !first(moved, patience.as_mut()).await {
                return Ok(false);
            }
        }
    }

    /// A mark that includes all that was committed before the round's decisions were called.
    async fn log_end(&mut self) -> Result<Mark, EntityError> {
        if let Some(end) = self.end {
            return Ok(end);
        }
        let (Source { client, partition, .. }, none) =
            (self.source, HistoryOptions::new().limit(0));
        let history = client.history_with(*partition, &Query::new(), none).await?;
        Ok(*self.end.insert(history.newest))
    }
}

/// Waits for one of two futures. Whether it is the first one.
async fn first(one: impl Future, other: impl Future) -> bool {
    let (mut one, mut other) = (pin!(one), pin!(other));
    poll_fn(|cx| match other.as_mut().poll(cx) {
        Poll::Ready(_) => Poll::Ready(false),
        Poll::Pending => one.as_mut().poll(cx).map(|_| true),
    })
    .await
}
