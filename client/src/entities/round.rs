//! Group commit for entities: a round runs the decisions that `queue.rs` has chosen, each on the results of the earlier
//! ones, and appends all their changes atomically.
//!
//! ```text
//!   catch up ─▶ run all ─▶ changes? ── yes ─▶ append ── committed ─▶ tell the callers
//!      ▲                      │ no              │ conflict                 ▲
//!      ├──────────────────────┼─────────────────┘                          │
//!      └── behind the log ── ask for the log's end ── the state is current ┘
//! ```
//!
//! Invariants: decisions see the state at the client's high-water mark, and their append carries that mark. The
//! client's handling of forked or replaced logs therefore covers entities too. No caller gets a result before the
//! changes that its decision has seen are committed.
//!
//! A decision that attaches something, or that belongs to a job, has a round of its own. So its conflicts and its size
//! affect no other caller, and no other caller's changes depend on its condition or its job. If a round of decisions on
//! different keys fails, each runs again without the others, so that a blocked entity fails only the calls that name it.
//!
//! Two rules keep a round from starving. After a conflict on an entity that its first decision does not name, the round
//! leaves the decisions that depend on that entity to a later one. After a few other conflicts, it appends a claim of the
//! first decision's entities, and other instances wait briefly for its changes.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::task::Poll;
use std::thread;
use std::time::Duration;

use futures_util::future::join_all;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::locks::LockId;

use super::attachments::{Attachments, Subject};
use super::cache::Taken;
use super::changes::Changes;
use super::engine::{BACKOFF, Engine, end_of, is_busy};
use super::known::Known;
use super::model::{Change, Model, Proposal, try_out};
use super::queue::{Queued, Turn};
use super::{EntityError, format};
use crate::connection::channel::call::Call;
use crate::connection::watches::FeedPlace;
use crate::values::context::AppendRequest;
use crate::values::error::{AppendError, FeedError};
use crate::values::planted::ClientBug;

/// After so many conflicts in a row the entities are claimed.
const CONFLICTS: u32 = 3;
/// How long a feed may stand still before decisions fail.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a task for a round.
pub(super) fn start<M: Model>(
    engine: &Engine<M>,
    partition: PartitionId,
    turn: Turn<M>,
) -> Result<(), EntityError> {
    match engine.model.try_spawn(Box::pin(work(engine.clone(), partition, turn))) {
        Some(task) => engine.client.calls.send(Call::Spawn(task)).map_err(|_| EntityError::Closed),
        None => Ok(()),
    }
}

/// Runs a round, and then one of the rounds that have waited for it, and so on. The others get tasks of their own.
async fn work<M: Model>(engine: Engine<M>, partition: PartitionId, turn: Turn<M>) {
    let mut turns = vec![turn];
    while let Some(turn) = turns.pop() {
        let mut round = Round::new(&engine, partition, turn);
        match catching_panic(round.decide()).await {
            Ok(result) => turns.extend(round.finish(result)),
            // The decisions that wait may not name the entity whose code has panicked.
            Err(panic) => {
                turns.extend(round.finish(Err(EntityError::Abandoned)));
                turns.into_iter().for_each(|turn| _ = start(&engine, partition, turn));
                resume_unwind(panic);
            }
        }
        // A closed client starts no task, so this one has to tell all callers.
        while turns.len() > 1 && !engine.client.calls.is_closed() {
            // If the client closes right now, the decisions are abandoned.
            let _ = start(&engine, partition, turns.swap_remove(0));
        }
    }
}

/// Whether an error would be the same for a decision on other keys.
fn concerns_all(error: &EntityError) -> bool {
    matches!(
        error,
        EntityError::Closed
            | EntityError::NotFed(_)
            | EntityError::Layout { .. }
            | EntityError::Hold(..)
            | EntityError::Read(FeedError::TimedOut(_))
            | EntityError::Append(AppendError::TimedOut { .. })
    )
}

struct Round<'a, M: Model> {
    engine: &'a Engine<M>,
    partition: PartitionId,
    /// The slot of each key. They stay empty during the round, so a panic leaves no partly updated state cached.
    slots: Vec<Taken<M>>,
    /// The entity of each key.
    known: Vec<Known<M>>,
    turn: Turn<M>,
    /// The log's end at some time after the round's decisions were called.
    end: Option<Mark>,
    /// How many conflicts the first decision's entities have caused.
    conflicts: u32,
    /// Whether the log may have the round's changes, which forbids running its decisions again.
    may_be_committed: bool,
}

impl<'a, M: Model> Round<'a, M> {
    fn new(engine: &'a Engine<M>, partition: PartitionId, turn: Turn<M>) -> Self {
        Self {
            engine,
            partition,
            slots: Vec::new(),
            known: Vec::new(),
            turn,
            end: None,
            conflicts: 0,
            may_be_committed: false,
        }
    }

    /// Answers or defers all decisions. Returns the rounds that can start now.
    fn finish(mut self, result: Result<(), EntityError>) -> Vec<Turn<M>> {
        let may_succeed_apart = result.as_ref().is_err_and(|error| !concerns_all(error));
        if may_succeed_apart && !self.may_be_committed && self.turn.is_mixed() {
            self.release();
            self.turn.jobs.iter_mut().for_each(|queued| queued.is_isolated = true);
            self.turn.defer_from(0);
        }
        let Self { slots, known, mut turn, .. } = self;
        // After another error, a state may be partly updated. `catch_up` has already reset those that it can't read.
        let are_states_valid = matches!(
            result,
            Ok(())
                | Err(EntityError::Append(_)
                    | EntityError::Invalid(_)
                    | EntityError::Unreadable { .. })
        );
        for (mut slot, known) in slots.into_iter().zip(known) {
            *slot = Some(known).filter(|known| are_states_valid && known.state.is_some());
        }
        let jobs = std::mem::take(&mut turn.jobs);
        let successors = turn.finish();
        jobs.into_iter().for_each(|queued| queued.end(result.clone()));
        successors
    }

    /// Adds the decisions that have arrived meanwhile, and takes the entities of all new keys out of the cache.
    async fn gather(&mut self) -> bool {
        let has_grown = self.turn.gather();
        if has_grown {
            self.end = None;
        }
        for key in &self.turn.keys[self.known.len()..] {
            let mut slot = self.engine.cache.take_slot(key).await;
            let known = slot.take().unwrap_or_else(|| Known::new(self.engine, self.partition, key));
            self.known.push(known);
            self.slots.push(slot);
        }
        has_grown
    }

    /// Runs the decisions until their results are final. Decisions that do not fit in the append are deferred.
    async fn decide(&mut self) -> Result<(), EntityError> {
        let engine = self.engine;
        let client = &engine.client;
        let mut needed = Mark::NONE;
        self.gather().await;
        // Reads alone must not gather again, or new callers could keep them from ever reaching the log's end.
        let mut may_gather = true;
        loop {
            let at = self.prepare(needed, std::mem::take(&mut may_gather)).await?;
            let mut changes = self.run(at).await?;
            let Some(first) = self.turn.jobs.front() else { return Ok(()) };
            let subject = self.subject(first, at);
            let staging = first.job.staging.clone();
            let unless = changes.attachments.as_ref().and_then(Attachments::condition);
            let Some(request) = changes.take_request(engine, &self.turn.jobs, &subject) else {
                needed = self.log_end().await?;
                if at >= needed || engine.planted.has(ClientBug::EntityReadsStale) {
                    return staging.map_or(Ok(()), |it| it.add(&subject, None, false, unless));
                }
                continue;
            };
            if let Some(registration) = &engine.registration {
                let place = (self.partition, self.known[0].cursor.log);
                registration.before_write(engine, place, &subject.keys[0]).await?;
            }
            if let Some(staging) = staging {
                // The cache learns of these changes from the log, like those of another instance.
                self.save().await;
                if !self.reserve() {
                    continue;
                }
                return staging.add(&subject, Some(request), !changes.is_empty(), unless);
            }
            if !self.reserve() {
                continue;
            }
            let followers = request.draft.labels.preceding.len() as u64;
            let request =
                self.with_latest_deadline(request.at(at).retries(u32::MAX).accepting_inexact());
            self.may_be_committed = true;
            let appended = client.append(self.partition, request).await.map_err(EntityError::from);
            self.may_be_committed = appended.as_ref().err().is_none_or(EntityError::is_in_doubt);
            match appended {
                Ok(_) if changes.is_empty() => return Ok(()),
                Ok(TransactionId(last)) => {
                    self.commit(TransactionId(last - followers), changes).await;
                    return Ok(());
                }
                Err(EntityError::Append(AppendError::Conflict { id, lock, .. })) => {
                    self.release();
                    needed = self.avoid_starving(lock).await.unwrap_or(id).mark();
                }
                Err(EntityError::Append(error)) if is_busy(&error) => {
                    self.release();
                    client.pause(BACKOFF).await.map_err(|_| EntityError::Closed)?
                }
                Err(error) => return Err(error),
            }
            may_gather = true;
        }
    }

    /// Gets the entities and the decisions ready for a run at a mark, which is no less than `needed`. Returns that mark.
    async fn prepare(&mut self, needed: Mark, may_gather: bool) -> Result<Mark, EntityError> {
        let mut at = self.catch_up(needed).await?;
        let has_claimed = self.conflicts >= CONFLICTS;
        if !has_claimed && self.known.iter().any(|known| known.cursor.is_claimed) {
            at = self.give_way(at).await?;
        }
        if may_gather && self.gather().await {
            at = self.catch_up(needed).await?;
        }
        if let Some(registration) = &self.engine.registration {
            let place = (self.partition, self.known[0].cursor.log);
            registration.before_read(self.engine, place).await?;
        }
        for (known, key) in self.known.iter_mut().zip(&self.turn.keys) {
            known.replace_ignored_snapshot(self.engine, key).await;
        }
        self.drop_unwanted();
        Ok(at)
    }

    /// Makes the next append more likely to succeed, after a conflict on `lock`. Returns the id of a claim, if it has
    /// appended one.
    async fn avoid_starving(&mut self, lock: LockId) -> Option<TransactionId> {
        let engine = self.engine;
        let names_lock =
            |queued: &Queued<M>| queued.job.keys.iter().any(|key| engine.name(key).lock() == lock);
        if let Some(index @ 1..) = self.turn.jobs.iter().position(names_lock) {
            self.turn.defer_from(index);
            return None;
        }
        self.conflicts += 1;
        if !self.conflicts.is_multiple_of(CONFLICTS) {
            return None;
        }
        let claim = format::claiming(engine.model.kind(), &self.turn.jobs.front()?.job.keys);
        // It only saves time: the next append tells whatever is wrong.
        engine.client.append(self.partition, claim).await.ok()
    }

    fn subject(&self, queued: &Queued<M>, at: Mark) -> Subject {
        let kind = self.engine.model.kind().to_owned();
        Subject { partition: self.partition, at, kind, keys: queued.job.keys.clone() }
    }

    /// Removes the decisions that were cancelled, and fails those whose timeout has passed.
    fn drop_unwanted(&mut self) {
        for queued in std::mem::take(&mut self.turn.jobs) {
            let deadline = queued.job.deadline.as_ref();
            if deadline.is_some_and(|it| it.at <= self.engine.client.clock.now()) {
                queued.end(Err(EntityError::TimedOut(self.partition)));
            } else if !queued.job.caller.is_closed() {
                self.turn.jobs.push_back(queued);
            }
        }
    }

    /// Keeps the callers from withdrawing their decisions. Returns `false` if one has done so already. The others may
    /// depend on its changes, and have to run again.
    fn reserve(&mut self) -> bool {
        let is_reserved =
            self.turn.jobs.iter().flat_map(|it| &it.job.deadline).all(|it| it.reserve());
        if !is_reserved {
            self.release();
        }
        is_reserved
    }

    /// Notes that the decisions are not in the log.
    fn release(&mut self) {
        self.turn.jobs.iter().flat_map(|it| &it.job.deadline).for_each(|it| it.release());
        self.drop_unwanted();
    }

    fn with_latest_deadline(&self, request: AppendRequest) -> AppendRequest {
        let deadlines: Option<Vec<_>> =
            self.turn.jobs.iter().map(|it| Some(it.job.deadline.as_ref()?.at)).collect();
        match deadlines.into_iter().flatten().max() {
            Some(latest) => request.timeout(latest.since(self.engine.client.clock.now())),
            None => request,
        }
    }

    /// Runs the decisions in their order, each on what the earlier ones have changed.
    async fn run(&mut self, at: Mark) -> Result<Changes<M>, EntityError> {
        let engine = self.engine;
        let mut all = Changes::<M>::none(self.known.len());
        let mut index = 0;
        while let Some(queued) = self.turn.jobs.get(index) {
            let subject = &self.subject(queued, at);
            let state_of = |entity: &usize| {
                all.states[*entity].as_ref().unwrap_or(self.known[*entity].current())
            };
            let states: Vec<_> = queued.entities.iter().map(state_of).collect();
            let Proposal { changes, mut builder } = match &queued.job.decision {
                Some(decision) => engine.model.decide(decision, &states, subject).await?,
                None => Proposal::default(),
            };
            builder.take_if(|_| index > 0 && engine.planted.has(ClientBug::EntityDropsAttachments));
            let attachments = builder.map_or(Ok(None), |it| Attachments::of(it, subject));
            let is_alone = queued.job.staging.is_some() || !matches!(attachments, Ok(None));
            if index > 0 && (is_alone || !all.has_room_for(&subject.keys, &changes)) {
                self.turn.defer_from(index);
                break;
            }
            if index > 0 && changes.is_empty() && engine.planted.has(ClientBug::EntityAnswersEarly)
            {
                self.turn.jobs.remove(index).expect("it has just run").end(Ok(()));
                continue;
            }
            let refusal = match attachments {
                Ok(Some(attachments)) => {
                    all.attachments.insert(attachments).check(&engine.client, subject).await.err()
                }
                other => other.err(),
            };
            let refusal = match refusal {
                None => self.apply(&mut all.states, &queued.entities, &changes).await?,
                refusal => refusal,
            };
            if let Some(error) = refusal {
                match all.is_empty() {
                    true => self.turn.jobs.remove(index).expect("it has just run").end(Err(error)),
                    // The cause may be an uncommitted change, so the decision runs again once that is settled.
                    false => self.turn.defer_from(index),
                }
                // The states may have some of its changes, so the other decisions start over.
                all = Changes::none(self.known.len());
                index = 0;
                continue;
            }
            all.push(queued, &changes);
            index += 1;
            if is_alone {
                self.turn.defer_from(index);
            }
        }
        Ok(all)
    }

    /// Applies a decision's changes to copies of its entities' states. Returns why they must not be appended, if so.
    async fn apply(
        &self,
        states: &mut [Option<M::State>],
        entities: &[usize],
        changes: &[Change],
    ) -> Result<Option<EntityError>, EntityError> {
        let model = &self.engine.model;
        for (header, &entity) in entities.iter().enumerate() {
            let own: Vec<_> = changes
                .iter()
                .filter(|(of, _)| *of == header)
                .map(|(_, data)| data.clone())
                .collect();
            if own.is_empty() {
                continue;
            }
            let state = &mut states[entity];
            if state.is_none() {
                *state = Some(model.copy(self.known[entity].current()).await?);
            }
            if let Some(error) = try_out(model, state.as_mut(), &own).await? {
                return Ok(Some(error));
            }
        }
        Ok(None)
    }

    /// Makes committed changes the cached states. Their transactions begin at `first`.
    async fn commit(&mut self, first: TransactionId, changes: Changes<M>) {
        for (entity, mark, bytes) in changes.committed(first) {
            self.known[entity].cursor.changed(mark, bytes);
        }
        for (known, state) in self.known.iter_mut().zip(changes.states) {
            if state.is_some() {
                known.state = state;
            }
        }
        self.save().await;
    }

    /// Appends the snapshots that are due.
    async fn save(&mut self) {
        for (known, key) in self.known.iter_mut().zip(&self.turn.keys) {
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
            self.read_histories(before).await?;
            let feed = self.follow_watches().await?;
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

    /// Reads the missing histories concurrently. An entity that fails loses its state, and the others stay valid.
    async fn read_histories(&mut self, feed: FeedPlace) -> Result<(), EntityError> {
        let engine = self.engine;
        let mut reads = Vec::new();
        for (known, key) in self.known.iter_mut().zip(&self.turn.keys) {
            if known.cursor.lacks_history(feed) {
                reads.push(async move {
                    let read = known.read(engine, key, feed).await;
                    read.inspect_err(|_| known.state = None)
                });
            }
        }
        for end in join_all(reads).await {
            self.end.get_or_insert(end?);
        }
        Ok(())
    }

    /// Applies what the watches have collected. An entity that fails loses its state, and the others stay valid.
    async fn follow_watches(&mut self) -> Result<FeedPlace, EntityError> {
        let watches = self.known.iter().map(|known| &known.watch);
        let (feed, changed) = self.engine.client.shared.watches.take(self.partition, watches);
        let mut result = Ok(feed);
        for ((known, changed), key) in self.known.iter_mut().zip(changed).zip(&self.turn.keys) {
            if let Err(error) = known.follow(self.engine, key, changed, feed).await {
                known.state = None;
                result = result.and(Err(error));
            }
        }
        result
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

async fn catching_panic<T>(work: impl Future<Output = T>) -> thread::Result<T> {
    let mut work = pin!(work);
    poll_fn(|cx| catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx)))?.map(Ok)).await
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
