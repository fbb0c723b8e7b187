//! Closes a worker in order. Its members finish or give up their attempts, and then leave their rosters.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::Worker;
use super::engine::{Loaded, StopOnDrop};
use super::member::PAUSE;
use super::options::YEAR;
use crate::connection::taps::locked;

/// How long a worker that has given up its jobs waits for the cluster to record that.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

impl Worker {
    /// Stops taking jobs, and hands over the slots in which none runs. From then on, the end of the process does not
    /// count as a crash of its jobs. To close several workers, stop all of them first.
    pub fn stop(&self) {
        self.engine().begin_to_close();
    }

    /// Stops taking jobs, waits until the running ones are committed, and hands this process's share to the others.
    /// Once the handlers, their final decisions and the trials of their results have ended or timed out, it waits at most
    /// one lease for the cluster.
    pub async fn close(&self) {
        let _stop = StopOnDrop(self.engine().clone());
        self.drain().await;
    }

    /// Like [`Self::close`], but gives up the jobs that still run after `timeout`, and then waits at most 1 s for the
    /// cluster. Other processes run those jobs again at once, and no attempt is counted. Returns `false` if it has
    /// given up any job, or if a result was discarded or left in doubt, so that its job may run again.
    pub async fn close_within(&self, timeout: Duration) -> bool {
        let engine = self.engine();
        let client = &self.engine().client;
        let _stop = StopOnDrop(engine.clone());
        if let Either::Left(_) =
            select(pin!(self.drain()), pin!(client.pause(timeout.min(YEAR)))).await
        {
            return !self.loses_results();
        }
        let mut had_jobs = false;
        let now = client.clock().now();
        engine.change(|state| {
            state.partitions.values_mut().for_each(|it| had_jobs |= it.member.give_up_running(now));
            state.wake_tasks();
        });
        // During an outage, only the first of a client's workers waits.
        let timed_out_at = &engine.registry.leave_timed_out_at;
        let last = *locked(timed_out_at);
        if last.is_none_or(|then| client.clock().now().since(then) >= LEAVE_TIMEOUT)
            && let Either::Right(_) =
                select(pin!(self.drain()), pin!(client.pause(LEAVE_TIMEOUT))).await
        {
            *locked(timed_out_at) = Some(client.clock().now());
        }
        !had_jobs && !self.loses_results()
    }

    /// Whether the closing worker has discarded a result, or would do so if it stopped now.
    fn loses_results(&self) -> bool {
        let loses = |Loaded { member, .. }: &Loaded| {
            member.has_unconfirmed_results()
                || member.discarded.iter().any(|(_, why)| why.is_loss())
        };
        let state = self.engine().state();
        state.has_discarded_while_closing || state.partitions.values().any(loses)
    }

    async fn drain(&self) {
        let engine = self.engine();
        engine.begin_to_close();
        let left = engine.wait_for(|state| state.tasks.is_empty().then_some(()));
        let give_up = async {
            let is_busy = |it: &Loaded| it.member.is_busy(engine.client.clock().now());
            while engine.state().partitions.values().any(is_busy) {
                engine.client.pause(PAUSE).await?;
            }
            engine.client.pause(engine.options.lease).await
        };
        select(pin!(left), pin!(give_up)).await;
    }
}
