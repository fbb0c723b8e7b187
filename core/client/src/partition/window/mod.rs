//! The window, which tracks the pending appends and contexts of one partition through these states:
//!
//! ```text
//!   submit ──▶ waiting ──▶ executing ──▶ outstanding ──▶ committed (the feed says so)
//!   append ──▶ waiting ───────────────▶      │
//!                 ▲                          ├─ conflict ──▶ blocked, until applied ─┐
//!                 │                          ├─ busy ──────▶ paused, for a moment ───┤
//!                 └────────────────────────────┴─ lost ────────────────────────────────┘
//! ```
//!
//! A plain append is retried only if it was lost and the application has allowed retries. The same record is then sent
//! to the next server, ahead of all unsent records.
//!
//! An executed context that needs a lock which another context of this client is changing is held until its
//! [turn](turns), and then returns to `waiting`.
//!
//! Invariants: every call is in exactly one state, and completes exactly once. `outstanding` is sorted by sequence and
//! belongs to one mount, because a newer mount sends nothing before its `Ready`, which resolves all older attempts.
//! Only an outstanding attempt can be in the log without this client knowing. If the application gives one up, the call
//! completes but the attempt stays outstanding until it is decided.
//!
//! Client ids are random, but can still collide if a process was cloned or the random source is broken. Each mount
//! therefore draws a new range of sequence numbers when it becomes ready. A clone that is created later has no
//! connection on which it could append through that mount.

mod deciding;
mod doubts;
mod framing;
mod giving_up;
mod invariants;
mod turns;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use doubts::Doubts;
use turns::{Needs, Turns};
use waltz_protocol::codec::by_number::ByNumber;
use waltz_protocol::id::{Generation, Mark, MountId, PartitionId, SessionId, TransactionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::planted::PlantedBug;
use waltz_protocol::record::{Encoding, RunWriter};
use waltz_protocol::time::Time;
use waltz_protocol::wire::Version;

use crate::base::Base;
use crate::call::{CallId, CallLimits, Draft, Ending, Executed, Failure};
use crate::io::ClientEffect;
use crate::partition::QUIET;

/// How many bits of a sequence count attempts; those above are drawn for each mount.
const COUNT_BITS: u32 = 32;
/// For how long others of this client wait for a context that is executed.
const SLOW: Duration = Duration::from_secs(1);

/// A mount that takes appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gate {
    pub(super) conn: ConnectionId,
    pub(super) mount: MountId,
    pub(super) session: SessionId,
    pub(super) generation: Generation,
    /// What its server speaks.
    pub(super) version: Version,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Window {
    partition: PartitionId,
    /// Where the client's feed started: the mark of appends that name none.
    start: Mark,
    /// Own ReqIds were looked for in the log up to here.
    seen: Mark,
    next_sequence: u64,
    waiting: VecDeque<Waiting>,
    /// With the mark of what was applied before. None: the application's database has gone back since, so
    /// that the context may have read what is no more.
    executing: BTreeMap<CallId, (Attempt, Option<Mark>)>,
    outstanding: VecDeque<Outstanding>,
    /// What those appends have sent that may be sent again, and the marks that they were computed at.
    sent: ByNumber<CallId, (Draft, Mark)>,
    blocked: BTreeMap<(TransactionId, CallId), Attempt>,
    paused: VecDeque<(Time, Attempt)>,
    deadlines: BTreeSet<(Time, CallId)>,
    turns: Turns,
    doubts: Doubts,
    /// Records to be sent at the end of the turn.
    frame: RunWriter,
    /// The size of the last frame, which is preallocated for the next one.
    last_frame_bytes: usize,
    /// When one of them was last decided, or the first one sent.
    progress: Time,
}

/// One call with its deadline and remaining retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Attempt {
    call: CallId,
    kind: Kind,
    deadline: Option<Time>,
    retries: Option<u32>,
    /// Since when it waits for the mount, or is executed.
    since: Time,
    /// The context has read an older state than the client has applied.
    is_behind: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Sent, and again only where the application wants that.
    Append,
    /// Executed until it commits.
    Context,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Waiting {
    Execute(Attempt),
    Send(Attempt, Draft, Option<Mark>),
}

impl Waiting {
    fn attempt(&self) -> &Attempt {
        match self {
            Self::Execute(attempt) | Self::Send(attempt, ..) => attempt,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Outstanding {
    sequence: u64,
    generation: Generation,
    attempt: Attempt,
    /// Its call has ended in doubt.
    given_up: bool,
}

impl Window {
    pub(super) fn new(partition: PartitionId, next_sequence: u64) -> Self {
        Self {
            partition,
            start: Mark::NONE,
            seen: Mark::NONE,
            next_sequence,
            waiting: VecDeque::new(),
            executing: BTreeMap::new(),
            outstanding: VecDeque::new(),
            sent: ByNumber::default(),
            blocked: BTreeMap::new(),
            paused: VecDeque::new(),
            deadlines: BTreeSet::new(),
            turns: Turns::default(),
            doubts: Doubts::default(),
            frame: RunWriter::new(Encoding::default()),
            last_frame_bytes: 0,
            progress: Time::ZERO,
        }
    }

    /// Sequences count on under a number that is drawn now.
    fn draw_sequences(&mut self, base: &mut Base) {
        // Clients of one id may have one seed, too; but not mounts that are ready in one nanosecond.
        base.random.stir(base.now);
        let counted = (1 << COUNT_BITS) - 1;
        // The uppermost bit stays free, for a count that outgrows its bits.
        let drawn = base.random.bits() >> 1 & !counted;
        self.next_sequence = drawn | self.next_sequence & counted;
    }

    /// The sequence of the next record; never used again.
    pub(super) fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// It is known where the feed starts. If that is further on than it had come, nobody can tell whether
    /// what is outstanding or asked about is among what it leaves out.
    pub(super) fn start(&mut self, base: &mut Base, mark: Mark) {
        if mark > self.seen {
            self.doubt(base);
            self.doubts.start(base, mark);
        }
        self.start = mark;
        self.seen = mark;
        self.turns.applied(mark);
    }

    /// The feed has come up to here, and was looked through for own ReqIds. `ready`: whether its
    /// mount is.
    pub(super) fn seen(&mut self, base: &Base, mark: Mark, ready: bool) {
        self.seen = mark;
        if !ready {
            self.doubts.came_nearer(base);
        }
    }

    /// Like [`Self::seen`], by receipts. A backlog has none, so it may hide an attempt that is asked about.
    pub(super) fn skipped(&mut self, base: &mut Base, mark: Mark, ready: bool) {
        self.seen = mark;
        if !ready {
            self.doubts.start(base, mark);
        }
    }

    /// Whether no sent append is undecided.
    pub(super) fn is_settled(&self) -> bool {
        self.outstanding.is_empty()
    }

    pub(super) fn submit(&mut self, base: &mut Base, call: CallId, patience: CallLimits) {
        if patience.is_over() {
            return base.end(call, Ending::Failed(Failure::Deadline));
        }
        let attempt = self.attempt(base, call, Kind::Context, patience);
        self.waiting.push_back(Waiting::Execute(attempt));
    }

    /// Sends a record, or lets it wait if it can't go yet.
    pub(super) fn append(
        &mut self,
        base: &mut Base,
        gate: Option<&Gate>,
        call: CallId,
        draft: Draft,
        at: Option<Mark>,
        patience: CallLimits,
    ) {
        if patience.is_over() {
            return base.end(call, Ending::Failed(Failure::Deadline));
        }
        let attempt = self.attempt(base, call, Kind::Append, patience);
        match gate {
            Some(gate) if !self.waits() && self.has_room(base) => {
                self.send_draft(base, gate, attempt, draft, at);
            }
            _ => self.waiting.push_back(Waiting::Send(attempt, draft, at)),
        }
    }

    /// Whether somebody waits to be sent or executed.
    pub(super) fn waits(&self) -> bool {
        !self.waiting.is_empty() || self.turns.is_anyone_held()
    }

    fn has_room(&self, base: &Base) -> bool {
        self.outstanding.len() + self.executing.len() < base.config.max_outstanding
    }

    #[inline(always)]
    fn send_draft(
        &mut self,
        base: &mut Base,
        gate: &Gate,
        attempt: Attempt,
        draft: Draft,
        at: Option<Mark>,
    ) {
        let at = at.unwrap_or(self.start);
        let goes = self.encode(base, gate, attempt, &draft, at);
        if goes && attempt.retries > Some(0) {
            self.sent.insert(attempt.call, (draft, at));
        }
    }

    fn attempt(
        &mut self,
        base: &mut Base,
        call: CallId,
        kind: Kind,
        patience: CallLimits,
    ) -> Attempt {
        let since = base.now;
        let deadline = patience.timeout.map(|timeout| base.now + timeout);
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, call));
            base.wake_by(deadline);
        }
        Attempt { call, kind, deadline, retries: patience.retries, since, is_behind: false }
    }

    /// Sends or executes waiting calls, up to the limits. Nothing starts without a ready mount (`gate`).
    pub(super) fn pump(&mut self, base: &mut Base, gate: Option<&Gate>, applied: Mark) {
        let free: Vec<_> = std::iter::from_fn(|| self.turns.next()).collect();
        self.wait_again(base, free);
        let Some(gate) = gate else {
            if self.has_pending() {
                base.wake_by(base.now + base.config.mount_timeout);
            }
            return;
        };
        while self.has_room(base) {
            match self.waiting.pop_front() {
                None => break,
                Some(Waiting::Send(attempt, draft, at)) => {
                    self.send_draft(base, gate, attempt, draft, at);
                }
                Some(Waiting::Execute(mut attempt)) => {
                    if self.executing.len() >= base.config.max_executing {
                        self.waiting.push_front(Waiting::Execute(attempt));
                        break;
                    }
                    let (call, partition) = (attempt.call, self.partition);
                    attempt.since = base.now;
                    if self.turns.is_anyone_held() {
                        base.wake_by(base.now + SLOW);
                    }
                    self.executing.insert(call, (attempt, Some(applied)));
                    base.push(ClientEffect::Execute { call, partition, at: applied });
                }
            }
        }
    }

    /// A context was executed. One that has ended meanwhile is not known any more. If it is the first to find
    /// that the application's database went back, why it says so.
    pub(super) fn executed(
        &mut self,
        base: &mut Base,
        gate: Option<&Gate>,
        call: CallId,
        result: Executed,
    ) -> Option<String> {
        let (attempt, applied) = self.executing.remove(&call)?;
        match (result, applied) {
            (Executed::Failed, _) => self.fail(base, &attempt, Failure::Context),
            (Executed::WentBack(why), applied) => {
                self.wait_again(base, [attempt]);
                return applied.map(|_| why);
            }
            (_, None) => self.wait_again(base, [attempt]),
            (Executed::Ignored, Some(_)) => self.end(base, &attempt, Ending::Ignored),
            // A context that blocks the client's thread returns before the timer can fire.
            (Executed::Append { .. }, _) if attempt.deadline.is_some_and(|it| it < base.now) => {
                self.fail(base, &attempt, Failure::Deadline);
            }
            (Executed::Append { draft, at }, Some(applied)) => {
                let at = at.map_or(applied, |at| at.min(applied));
                let attempt = Attempt { is_behind: at < applied, ..attempt };
                self.computed(base, gate, attempt, draft, at);
            }
        }
        None
    }

    /// A context has computed its transaction from the state at a mark.
    fn computed(
        &mut self,
        base: &mut Base,
        gate: Option<&Gate>,
        mut attempt: Attempt,
        draft: Draft,
        at: Mark,
    ) {
        if !self.turns.set_out(attempt, Needs::of(&draft)) {
            return base.wake_by(base.now + SLOW);
        }
        if let Some(gate) = gate {
            self.encode(base, gate, attempt, &draft, at);
        } else {
            attempt.since = base.now;
            self.waiting.push_front(Waiting::Send(attempt, draft, Some(at)));
        }
    }

    /// The application's database went back: contexts that have read there and are not sent are to be
    /// executed again.
    pub(super) fn went_back(&mut self) {
        for (_, applied) in self.executing.values_mut() {
            *applied = None;
        }
        for waiting in &mut self.waiting {
            if let Waiting::Send(attempt @ Attempt { kind: Kind::Context, .. }, ..) = waiting {
                *waiting = Waiting::Execute(*attempt);
            }
        }
    }

    /// Whether it is sent; it has ended if not.
    fn encode(
        &mut self,
        base: &mut Base,
        gate: &Gate,
        attempt: Attempt,
        draft: &Draft,
        at: Mark,
    ) -> bool {
        if let Err(failure) = self.add_to_frame(base, gate, draft, at) {
            self.fail(base, &attempt, failure);
            return false;
        }
        // A group is tracked by its last record.
        let sequence = self.next_sequence - 1;
        if self.outstanding.is_empty() {
            self.progress = base.now;
            base.wake_by(base.now + base.config.nudge_interval.min(QUIET));
        }
        let (generation, given_up) = (gate.generation, false);
        self.outstanding.push_back(Outstanding { sequence, generation, attempt, given_up });
        true
    }

    /// The mount is gone: what was not sent yet goes the way of what got lost.
    pub(super) fn closed(&mut self, base: &Base) {
        self.frame = RunWriter::new(Encoding::default());
        if base.config.planted.has(PlantedBug::DuplicateRequest) {
            let undecided = self.outstanding.front().map(|one| one.sequence);
            self.next_sequence = undecided.unwrap_or(self.next_sequence);
        }
    }

    fn fail(&mut self, base: &mut Base, attempt: &Attempt, failure: Failure) {
        self.end(base, attempt, Ending::Failed(failure));
    }

    fn end(&mut self, base: &mut Base, attempt: &Attempt, ending: Ending) {
        self.turns.leave(attempt.call);
        self.sent.remove(&attempt.call);
        self.forget_deadline(attempt);
        base.end(attempt.call, ending);
    }

    fn forget_deadline(&mut self, attempt: &Attempt) {
        if let Some(deadline) = attempt.deadline {
            self.deadlines.remove(&(deadline, attempt.call));
        }
    }

    /// Since when something is outstanding and nothing was decided.
    pub(super) fn stuck_since(&self) -> Option<Time> {
        (!self.outstanding.is_empty()).then_some(self.progress)
    }

    /// Whether there is a call that ends when no mount comes.
    fn has_pending(&self) -> bool {
        !self.waiting.is_empty()
            || self.turns.is_anyone_held()
            || !self.blocked.is_empty()
            || self.outstanding.iter().any(|one| !one.given_up)
    }

    /// Whether a call made before `before` has not been decided.
    pub(super) fn has_older(&self, before: CallId) -> bool {
        let older = |attempt: &Attempt| attempt.call < before;
        self.waiting.iter().any(|one| older(one.attempt()))
            || self.executing.keys().any(|call| *call < before)
            || self.outstanding.iter().any(|one| older(&one.attempt))
            || self.blocked.values().any(older)
            || self.turns.held().any(older)
            || self.paused.iter().any(|(_, attempt)| older(attempt))
    }
}
