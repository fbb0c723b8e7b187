//! The calls that close a worker. The machine decides how long they wait, and when they give up the running jobs.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use waltz_workers::{CloseId, Input, Reply};

use super::Worker;
use super::engine::StopOnDrop;
use crate::connection::taps::locked;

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
        self.close_with(None).await;
    }

    /// Like [`Self::close`], but gives up the jobs that still run after `timeout`, and then waits at most 1 s for the
    /// cluster. Other processes run those jobs again at once, and no attempt is counted. Returns `false` if it has
    /// given up any job, or if a result was discarded or left in doubt, so that its job may run again.
    pub async fn close_within(&self, timeout: Duration) -> bool {
        self.close_with(Some(timeout)).await
    }

    async fn close_with(&self, timeout: Option<Duration>) -> bool {
        let engine = self.engine();
        let client = &engine.client;
        // The worker stops also if this future is dropped.
        let _stop = StopOnDrop(engine.clone());
        engine.begin_to_close();
        let call = CloseId(client.shared.taps.next_number());
        let mut reply = engine.step(Input::Close { call, timeout });
        while let Some(Reply::Sleep(wait)) = reply {
            let left = engine
                .wait_for(|state| state.machine().mounted_partitions().is_empty().then_some(()));
            let is_client_closed = matches!(
                select(pin!(left), pin!(client.pause(wait))).await,
                Either::Right((Err(_), _))
            );
            let leave_timed_out_at = *locked(&engine.registry.leave_timed_out_at);
            reply = engine.step(Input::PollClose { call, is_client_closed, leave_timed_out_at });
        }
        let Some(Reply::Closed { is_clean, has_leave_timed_out }) = reply else {
            unreachable!("a close is not answered with {reply:?}")
        };
        if has_leave_timed_out {
            *locked(&engine.registry.leave_timed_out_at) = Some(client.clock().now());
        }
        is_clean
    }
}
