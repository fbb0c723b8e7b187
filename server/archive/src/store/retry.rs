//! Runs the requests to an object store with the timeouts of `deadline.rs`, and retries those that stall.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::GetResult;
use tokio::time::{Instant, sleep, timeout};

use crate::error::ArchiveError;
use crate::statistics::ArchiveStatistics;
use crate::store::deadline::{ATTEMPTS, Deadlines};

/// The pause before the first repetition of a write that has met a conflicting one. It doubles up to 800 ms.
const CONFLICT_PAUSE: Duration = Duration::from_millis(100);
/// How often a conditional write is tried while the store reports conflicts. Unlike a timeout, a conflict costs little.
pub(super) const CONFLICT_ATTEMPTS: u32 = 10;

/// An attempt was not answered within this time.
#[derive(Debug)]
pub(crate) struct Stalled(Duration);

/// Sends the requests to one store.
#[derive(Debug, Clone)]
pub(crate) struct Requests {
    /// `None` for a directory: a system call can't be cancelled, so a retry would only block another thread.
    pub(crate) deadlines: Option<Arc<Deadlines>>,
    pub(crate) statistics: Arc<ArchiveStatistics>,
}

impl Requests {
    /// Repeats an idempotent request until an attempt does not stall. Each stall is logged and counted.
    pub(crate) async fn send<'a, T, F: Future<Output = Result<T, Stalled>>>(
        &'a self,
        action: &'static str,
        object: String,
        request: impl Fn(Attempt<'a>) -> F,
    ) -> Result<T, ArchiveError> {
        for number in 0..ATTEMPTS {
            self.statistics.requested(action);
            let attempt = Attempt { deadlines: self.deadlines.as_deref(), number };
            let Stalled(waited) = match request(attempt).await {
                Ok(answer) => return Ok(answer),
                Err(stalled) => stalled,
            };
            self.statistics.stalled();
            tracing::warn!(
                "the store has not answered the request to {action} {object} within {waited:?} \
                 (attempt {} of {ATTEMPTS})",
                number + 1
            );
        }
        Err(ArchiveError::Stalled { action, object, attempts: ATTEMPTS })
    }

    /// Gives a conflicting write time to end. Only stores over the network have such conflicts.
    pub(crate) async fn back_off(&self, attempt: u32) {
        if self.deadlines.is_some() {
            sleep(CONFLICT_PAUSE * (1 << attempt.min(3))).await;
        }
    }
}

/// One attempt of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempt<'a> {
    deadlines: Option<&'a Deadlines>,
    number: u32,
}

impl Attempt<'_> {
    /// Waits for a step of the request that transfers up to this many bytes.
    pub(crate) async fn step<F: Future>(self, bytes: u64, step: F) -> Result<F::Output, Stalled> {
        within(self.deadlines.map(|deadlines| deadlines.timeout(self.number, bytes)), step).await
    }

    /// Waits for an upload, and measures the link by it.
    pub(crate) async fn upload<T, E>(
        self,
        bytes: u64,
        upload: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, Stalled> {
        let began = Instant::now();
        let answer = self.step(bytes, upload).await?;
        if let (Some(deadlines), Ok(_)) = (self.deadlines, &answer) {
            deadlines.uploaded(bytes, began.elapsed());
        }
        Ok(answer)
    }

    /// Reads the body of a response. Its progress is visible, so a pause is a stall whatever its size.
    pub(crate) async fn download(
        self,
        found: GetResult,
    ) -> Result<object_store::Result<Bytes>, Stalled> {
        let length = found.range.end - found.range.start;
        let mut body = found.into_stream();
        let mut chunks = Vec::new();
        let read = async {
            loop {
                match self.step(0, body.try_next()).await? {
                    Ok(Some(chunk)) => chunks.push(chunk),
                    Ok(None) => return Ok(Ok(chunks.concat().into())),
                    Err(error) => return Ok(Err(error)),
                }
            }
        };
        within(self.deadlines.map(|deadlines| deadlines.download_timeout(length)), read).await?
    }
}

async fn within<F: Future>(limit: Option<Duration>, future: F) -> Result<F::Output, Stalled> {
    match limit {
        Some(limit) => timeout(limit, future).await.map_err(|_| Stalled(limit)),
        None => Ok(future.await),
    }
}
