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
//! A decision that attaches something, or that belongs to a job, has a round of its own. So its conflicts and its size
//! affect no other caller, and no other caller's changes depend on its condition or its job.
//!
//! An instance that appends continuously would starve one that has to catch up first. After a few conflicts an instance
//! therefore appends a claim, and other instances wait briefly for its changes.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use waltz_protocol::id::{Mark, PartitionId, TransactionId};

use super::attachments::{Attachments, Subject};
use super::cache::{Jobs, Queue};
use super::engine::{BACKOFF, Engine, end_of, is_busy};
use super::known::Known;
use super::model::{Change, Model, Proposal, try_out};
use super::{EntityError, format};
use crate::connection::watches::FeedPlace;
use crate::values::batch::Batch;
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, FeedError};
use crate::values::planted::ClientBug;

/// A transaction takes no further decision once its changes would be longer than this.
const BATCH_BYTES: usize = 256 << 10;
/// What a change takes in a batch beside its data.
const CHANGE_BYTES: usize = 8;
/// After so many conflicts in a row the entities are claimed.
const CONFLICTS: u32 = 3;
/// How long a feed may stand still before decisions fail.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Works a queue off, round by round.
pub(super) async fn work<M: Model>(engine: Engine<M>, partition: PartitionId, mut queue: Queue<M>) {
    while queue.goes_on() {
        let mut slots = queue.take_slots().await;
        // The slots stay empty during the round, so a panic or a failed read leaves no partly updated state cached.
        let taken = slots.iter_mut().zip(&*queue.keys);
        let known = taken
            .map(|(slot, key)| slot.take().unwrap_or_else(|| Known::new(&engine, partition, key)));
        let mut round = Round {
            engine: &engine,
            partition,
            keys: &queue.keys,
            known: known.collect(),
            end: None,
        };
        let mut jobs = queue.take_jobs();
        let result = round.decide(&mut jobs, &queue).await;
        if matches!(result, Ok(()) | Err(EntityError::Append(_) | EntityError::Invalid(_))) {
            slots.iter_mut().zip(round.known).for_each(|(slot, known)| **slot = Some(known));
        }
        drop(slots);
        jobs.into_iter().for_each(|job| job.end(result.clone()));
    }
}

/// What the decisions of a round have changed.
struct Changes<M: Model> {
    batch: Batch,
    bytes: usize,
    /// The state after them, of each entity that they changed.
    states: Vec<Option<M::State>>,
    /// Set only if the round has a single decision.
    attachments: Option<Attachments>,
}

impl<M: Model> Changes<M> {
    fn none(entities: usize) -> Self {
        let states = (0..entities).map(|_| None).collect();
        Self { batch: Batch::new(), bytes: 0, states, attachments: None }
    }
}

struct Round<'a, M: Model> {
    engine: &'a Engine<M>,
    partition: PartitionId,
    keys: &'a [String],
    known: Vec<Known<M>>,
    /// The log's end at some time after the round's decisions were called.
    end: Option<Mark>,
}

impl<M: Model> Round<'_, M> {
    /// Runs decisions until they count. Those that don't fit in the transaction go back to the queue.
    async fn decide(&mut self, jobs: &mut Jobs<M>, queue: &Queue<M>) -> Result<(), EntityError> {
        let client = &self.engine.client;
        let partition = self.partition;
        let mut needed = Mark::NONE;
        let mut conflicts = 0;
        loop {
            let mut at = self.catch_up(needed).await?;
            if conflicts < CONFLICTS && self.known.iter().any(|known| known.cursor.is_claimed) {
                at = self.give_way(at).await?;
            }
            let registration = self.engine.registration.as_ref();
            let place = (partition, self.known[0].cursor.log);
            if let Some(registration) = registration {
                registration.before_read(self.engine, place).await?;
            }
            for (known, key) in self.known.iter_mut().zip(self.keys) {
                known.replace_ignored_snapshot(self.engine, key).await;
            }
            self.drop_unwanted(jobs);
            if jobs.is_empty() {
                return Ok(());
            }
            let kind = self.engine.model.kind();
            let subject =
                Subject { partition, at, kind: kind.to_owned(), keys: queue.keys.clone() };
            let Changes { batch, bytes, states, attachments } =
                self.run(jobs, queue, &subject).await?;
            let staging = jobs.front().and_then(|job| job.staging.clone());
            let unless = attachments.as_ref().and_then(Attachments::condition);
            let changes = (bytes > 0).then_some(batch);
            let request = match attachments {
                Some(attachments) => attachments.into_request(changes, &subject),
                None => changes.map(|changes| format::changing(kind, self.keys, changes)),
            };
            let Some(request) = request else {
                needed = self.log_end().await?;
                if at >= needed || self.engine.planted.has(ClientBug::EntityReadsStale) {
                    return staging.map_or(Ok(()), |it| it.add(&subject, None, false, unless));
                }
                continue;
            };
            if let Some(registration) = registration {
                registration.before_write(self.engine, place, &self.keys[0]).await?;
            }
            if let Some(staging) = staging {
                // The cache learns of these changes from the log, like those of another instance.
                self.save().await;
                if !self.reserve(jobs) {
                    continue;
                }
                return staging.add(&subject, Some(request), bytes > 0, unless);
            }
            if !self.reserve(jobs) {
                continue;
            }
            let followers = request.draft.labels.preceding.len() as u64;
            let request = self.with_latest_deadline(request.at(at).retries(u32::MAX), jobs);
            match client.append(partition, request).await {
                Ok(_) if bytes == 0 => return Ok(()),
                Ok(TransactionId(last)) => {
                    self.commit(TransactionId(last - followers).mark(), bytes, states).await;
                    return Ok(());
                }
                Err(AppendError::Conflict { id, .. }) => {
                    self.release(jobs);
                    needed = id.mark();
                    conflicts += 1;
                    if conflicts.is_multiple_of(CONFLICTS) {
                        // It only saves time: the next append tells whatever is wrong.
                        let claim =
                            client.append(partition, format::claiming(kind, self.keys)).await;
                        needed = claim.map_or(needed, |id| id.mark());
                    }
                }
                Err(error) if is_busy(&error) => {
                    self.release(jobs);
                    client.pause(BACKOFF).await.map_err(|_| EntityError::Closed)?
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Removes the decisions that were cancelled, and fails those whose timeout has passed.
    fn drop_unwanted(&self, jobs: &mut Jobs<M>) {
        for job in std::mem::take(jobs) {
            let is_late =
                job.deadline.as_ref().is_some_and(|it| it.at <= self.engine.client.clock.now());
            if is_late {
                job.end(Err(EntityError::TimedOut(self.partition)));
            } else if !job.caller.is_closed() {
                jobs.push_back(job);
            }
        }
    }

    /// Keeps the callers from withdrawing their decisions. Returns `false` if one has done so already. The others may
    /// depend on its changes, and have to run again.
    fn reserve(&self, jobs: &mut Jobs<M>) -> bool {
        let is_reserved = jobs.iter().flat_map(|job| &job.deadline).all(|it| it.reserve());
        if !is_reserved {
            self.release(jobs);
        }
        is_reserved
    }

    /// Notes that the decisions are not in the log.
    fn release(&self, jobs: &mut Jobs<M>) {
        jobs.iter().flat_map(|job| &job.deadline).for_each(|it| it.release());
        self.drop_unwanted(jobs);
    }

    fn with_latest_deadline(&self, request: AppendRequest, jobs: &Jobs<M>) -> AppendRequest {
        let deadlines: Option<Vec<_>> =
            jobs.iter().map(|job| Some(job.deadline.as_ref()?.at)).collect();
        match deadlines.into_iter().flatten().max() {
            Some(latest) => request.timeout(latest.since(self.engine.client.clock.now())),
            None => request,
        }
    }

    /// Runs the decisions in their order, each on what the former ones changed.
    async fn run(
        &self,
        jobs: &mut Jobs<M>,
        queue: &Queue<M>,
        subject: &Subject,
    ) -> Result<Changes<M>, EntityError> {
        let mut all = Changes::<M>::none(self.known.len());
        let mut index = 0;
        while let Some(job) = jobs.get(index) {
            let states = all.states.iter().zip(&self.known);
            let states: Vec<_> = states
                .map(|(changed, known)| changed.as_ref().unwrap_or(known.current()))
                .collect();
            let Proposal { changes, mut builder } = match &job.decision {
                Some(decision) => self.engine.model.decide(decision, &states, subject).await?,
                None => Proposal::default(),
            };
            builder.take_if(|_| {
                index > 0 && self.engine.planted.has(ClientBug::EntityDropsAttachments)
            });
            let attachments = builder.map_or(Ok(None), |it| Attachments::of(it, subject));
            let is_alone = job.staging.is_some() || !matches!(attachments, Ok(None));
            let more: usize = changes.iter().map(|(_, data)| CHANGE_BYTES + data.len()).sum();
            if index > 0 && (is_alone || all.bytes + more > BATCH_BYTES) {
                queue.give_back(jobs.split_off(index));
                break;
            }
            let refusal = match attachments {
                Ok(Some(attachments)) => all
                    .attachments
                    .insert(attachments)
                    .check(&self.engine.client, subject)
                    .await
                    .err(),
                other => other.err(),
            };
            let refusal = match refusal {
                None => self.apply(&mut all.states, &changes).await?,
                refusal => refusal,
            };
            if let Some(error) = refusal {
                // The states may have some of its changes, so the other decisions start over.
                jobs.remove(index).expect("it has just run").end(Err(error));
                all = Changes::none(self.known.len());
                index = 0;
                continue;
            }
            changes.iter().for_each(|(entity, data)| _ = all.batch.push(*entity as u32, data));
            all.bytes += more;
            index += 1;
            if is_alone {
                queue.give_back(jobs.split_off(index));
            }
        }
        Ok(all)
    }

    /// Applies a decision's changes to copies of the states. Returns why they must not be appended, if so.
    async fn apply(
        &self,
        states: &mut [Option<M::State>],
        changes: &[Change],
    ) -> Result<Option<EntityError>, EntityError> {
        let model = &self.engine.model;
        for (entity, (state, known)) in states.iter_mut().zip(&self.known).enumerate() {
            let own: Vec<_> = changes
                .iter()
                .filter(|(of, _)| *of == entity)
                .map(|(_, data)| data.clone())
                .collect();
            if own.is_empty() {
                continue;
            }
            if state.is_none() {
                *state = Some(model.copy(known.current()).await?);
            }
            if let Some(error) = try_out(model, state.as_mut(), &own).await? {
                return Ok(Some(error));
            }
        }
        Ok(None)
    }

    async fn commit(&mut self, mark: Mark, bytes: usize, states: Vec<Option<M::State>>) {
        for (known, state) in self.known.iter_mut().zip(states) {
            if state.is_some() {
                known.state = state;
            }
            known.cursor.changed(mark, bytes);
        }
        self.save().await;
    }

    /// Appends the snapshots that are due.
    async fn save(&mut self) {
        for (known, key) in self.known.iter_mut().zip(self.keys) {
            known.save(self.engine, key).await;
        }
    }

    /// Brings all entities to what the client has applied, which is no less than a mark; returns that.
    async fn catch_up(&mut self, needed: Mark) -> Result<Mark, EntityError> {
        let client = &self.engine.client;
        let partition = self.partition;
        loop {
            let needed =
                self.known.iter().map(|known| known.cursor.changed_at).fold(needed, Mark::max);
            let before = client.shared.watches.place(partition);
            let is_other =
                |feed: FeedPlace| self.known.iter().any(|one| one.cursor.lacks_history(feed));
            let is_far = |feed: FeedPlace| {
                feed.log.is_some() && feed.applied.is_some_and(|at| at >= needed || is_other(feed))
            };
            if !is_far(before) {
                match self.feed_moves(before, TIMEOUT).await? {
                    true => continue,
                    false => {
                        let denial = client.shared.denial(partition).map(FeedError::TimedOut);
                        return Err(denial.map_or(EntityError::NotFed(partition), Into::into));
                    }
                }
            }
            for (known, key) in self.known.iter_mut().zip(self.keys) {
                if known.cursor.lacks_history(before) {
                    let end = known.read(self.engine, key, before).await?;
                    self.end.get_or_insert(end);
                }
            }
            let watches = self.known.iter().map(|known| &known.watch);
            let (feed, changed) = client.shared.watches.take(partition, watches);
            for ((known, changed), key) in self.known.iter_mut().zip(changed).zip(self.keys) {
                known.follow(self.engine, key, changed, feed).await?;
            }
            let is_at = |at: &Mark| {
                let fits = |known: &Known<M>| {
                    !known.cursor.lacks_history(feed) && known.cursor.changed_at <= *at
                };
                *at >= needed && self.known.iter().all(fits)
            };
            if let Some(at) = feed.applied.filter(is_at) {
                return Ok(at);
            }
        }
    }

    /// Waits a moment for the changes of an instance that has claimed an entity.
    async fn give_way(&mut self, mut at: Mark) -> Result<Mark, EntityError> {
        let client = &self.engine.client;
        let partition = self.partition;
        let mut backoff = pin!(client.pause(BACKOFF));
        while self.known.iter().any(|known| known.cursor.is_claimed) {
            let moved = client.shared.watches.moved();
            let has_moved = client.shared.watches.place(partition).applied != Some(at);
            if !has_moved && !first(moved, backoff.as_mut()).await {
                break;
            }
            at = self.catch_up(at).await?;
        }
        self.known.iter_mut().for_each(|known| known.cursor.is_claimed = false);
        Ok(at)
    }

    /// Whether the feed leaves a place within some time.
    async fn feed_moves(&self, place: FeedPlace, time: Duration) -> Result<bool, EntityError> {
        let client = &self.engine.client;
        let partition = self.partition;
        let watches = &client.shared.watches;
        let mut timer = pin!(client.pause(time));
        loop {
            let moved = watches.moved();
            if client.calls.is_closed() {
                return Err(EntityError::Closed);
            }
            if watches.place(partition) != place {
                return Ok(true);
            }
            if !first(moved, timer.as_mut()).await {
                return Ok(false);
            }
        }
    }

    /// A mark that includes all that was committed before the round's decisions were called.
    async fn log_end(&mut self) -> Result<Mark, EntityError> {
        if let Some(end) = self.end {
            return Ok(end);
        }
        let end = end_of(&self.engine.client, self.partition).await?;
        Ok(*self.end.insert(end))
    }
}

/// Waits for one of two futures. Whether it is the first one.
async fn first(one: impl Future, other: impl Future) -> bool {
    let mut one = pin!(one);
    let mut other = pin!(other);
    poll_fn(|cx| match other.as_mut().poll(cx) {
        Poll::Ready(_) => Poll::Ready(false),
        Poll::Pending => one.as_mut().poll(cx).map(|_| true),
    })
    .await
}
