//! Waits until an entity's state meets a condition. The condition is a decision without changes, which runs again
//! whenever the client's feed shows a change of the entity.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use waltz_entities::RESULT_DELAY;

use super::engine::{CallOptions, Engine, Target};
use super::error::EntityError;
use super::model::{Called, Decision, Proposal, State};
use super::staging::Staging;
use super::subject::Subject;
use crate::connection::watches::Watch;

/// Notes whether the latest run of a condition wants to wait.
struct Condition {
    decision: Arc<dyn Decision>,
    waits: AtomicBool,
}

impl Decision for Condition {
    fn run<'a>(&'a self, states: &'a [&'a State], subject: &'a Subject) -> Called<'a, Proposal> {
        Box::pin(async {
            let Proposal { waits, .. } = self.decision.run(states, subject).await?;
            self.waits.store(waits, Ordering::Relaxed);
            Ok(Proposal::default())
        })
    }
}

impl Target<'_> {
    /// Runs a decision on the entity's latest state, and after each change, until it no longer [waits](Proposal::waits).
    /// With `staging`, the job's result depends on the state that has met the condition.
    ///
    /// # Errors
    /// See [`Entities::wait_until`](crate::Entities::wait_until).
    pub async fn wait_until(
        self,
        decision: Arc<dyn Decision>,
        timeout: Duration,
        staging: Option<Arc<Staging>>,
    ) -> Result<(), EntityError> {
        let kind = self.engine.kind();
        let (client, partition) = (&kind.client, self.partition());
        let condition = Arc::new(Condition { decision, waits: AtomicBool::new(false) });
        if let Some(staging) = &staging {
            staging.admit(kind.owner.id(), partition, self.key)?;
        }
        let is_met = |staging| {
            let condition = condition.clone();
            async move {
                let options = CallOptions {
                    staging,
                    timeout: Some(timeout.saturating_add(RESULT_DELAY)),
                    ..Default::default()
                };
                Engine::decide(&[self], condition.clone(), options).await?;
                Ok::<_, EntityError>(!condition.waits.load(Ordering::Relaxed))
            }
        };
        let waiting = async {
            loop {
                // The watch precedes the read, so that no change falls in between.
                let watch = Watch::new(client, (partition, kind.name(self.key).lock()));
                let beginnings = client.shared.watches.place(partition).beginnings;
                // A job must not depend on the states that it only waits through.
                if is_met(None).await? && (staging.is_none() || is_met(staging.clone()).await?) {
                    return Ok(());
                }
                watch.changed(beginnings).await;
            }
        };
        match client.within(timeout, waiting).await.map_err(|_| EntityError::Closed)? {
            Some(result) => result,
            None if condition.waits.load(Ordering::Relaxed) => {
                Err(EntityError::Unmet(self.key.to_owned()))
            }
            None => Err(EntityError::TimedOut(partition)),
        }
    }
}
