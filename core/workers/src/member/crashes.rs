//! Finds a job that kills its process, by keeping [claims](crate::queue::claims) for suspicious attempts in the log.

use std::time::Duration;

use waltz_protocol::id::{Mark, TransactionId};

use super::attempts::{MOST_ATTEMPTS, Phase};
use super::{Demand, Member};
use crate::planted::WorkerBug;
use crate::queue::claims::{Claim, Note, Watch};

/// An attempt is claimed once it has run for this time.
pub(crate) const LONG_ATTEMPT: Duration = Duration::from_secs(1);

/// Most attempts have no claim, so the log does not say which jobs an evicted member was running. They were among the
/// oldest jobs of its slots, and there were at most [`MOST_ATTEMPTS`]. So that many jobs are suspected after an eviction.
#[derive(Debug, Default)]
pub(super) struct CrashWatch {
    eviction: Mark,
    suspects_left: usize,
}

impl CrashWatch {
    /// Counts a new attempt, and returns whether the last eviction may have interrupted its job.
    fn may_be_interrupted(&mut self, job: TransactionId, last_eviction: Mark) -> bool {
        if self.eviction != last_eviction {
            *self = Self { eviction: last_eviction, suspects_left: MOST_ATTEMPTS };
        }
        let is_suspect = self.suspects_left > 0 && self.eviction.includes(job);
        self.suspects_left = self.suspects_left.saturating_sub(1);
        is_suspect
    }
}

/// The job's previous attempt ran alone, and its process has died.
#[derive(Debug)]
pub(super) struct KilledProcess;

impl Member {
    /// Decides how closely a new attempt is watched. Each interrupted claim raises the level by one.
    pub(super) fn watch_for(&mut self, job: TransactionId) -> Result<Option<Watch>, KilledProcess> {
        let may_be_interrupted = self.crashes.may_be_interrupted(job, self.queue.last_eviction);
        if self.config.has_remote_handlers || self.has_bug(WorkerBug::IgnoreCrashes) {
            return Ok(None);
        }
        let is_own = |member| member == self.identity.id || member == self.identity.former_id;
        match self.queue.claims.get(&job) {
            None => Ok(may_be_interrupted.then_some(Watch::Announced)),
            Some(&Claim { member: Some(member), watch }) if is_own(member) => Ok(Some(watch)),
            Some(Claim { watch: Watch::Running, .. }) => Ok(Some(Watch::Announced)),
            Some(Claim { watch: Watch::Announced, .. }) => Ok(Some(Watch::Alone)),
            Some(Claim { watch: Watch::Alone, .. }) => Err(KilledProcess),
        }
    }

    /// The notes that make this member's claims in the log match its attempts.
    pub(super) fn claim_notes(&self, demand: Demand) -> Vec<Note> {
        let claims = &self.queue.claims;
        let member = Some(self.identity.id);
        // A closing process may be killed before its jobs end, which says nothing about them. So it lowers its claims.
        let is_closing = demand == Demand::Closing && !self.has_bug(WorkerBug::CloseIsCrash);
        let submitted = is_closing.then(|| self.uncommitted().filter(|it| it.output.is_submitted));
        let submitted = submitted.into_iter().flatten().map(|it| &it.attempt);
        let attempts = self.attempts.running.values().chain(submitted);
        let started = attempts.filter(|it| it.phase != Phase::Taken).filter_map(|it| {
            let watch = it.watch.map(|watch| if is_closing { Watch::Running } else { watch })?;
            let is_new =
                claims.get(&it.job) != Some(&Claim { member, watch }) && self.queue.may_run(it.job);
            is_new.then_some(Note::Started(it.job, watch))
        });
        let ended = claims
            .iter()
            .filter(|(job, claim)| claim.member == member && !self.attempts.active.contains(job));
        started.chain(ended.map(|(job, _)| Note::Released(*job))).collect()
    }
}
