//! Registers a carrier as a consumer, so that retention does not trim undelivered transactions and
//! `waltz consumer list` shows the carrier's lag.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use waltz_protocol::id::{CreationId, Mark};

use super::{Carrier, CarrierError, CarrierProgress, Recipient};
use crate::values::error::{ClientError, OperateError};

/// How often a carrier writes its mark to the cluster metadata, if the mark has changed.
const TELL_EVERY: Duration = Duration::from_secs(10);

impl<R: Recipient> Carrier<R> {
    /// Registers the carrier as a consumer of its source partition. Retention by age or size then keeps undelivered
    /// transactions, `waltz consumer list` shows the lag, and a restarted carrier resumes from the registered mark. Use
    /// the same name for all carriers of one recipient.
    ///
    /// The client needs the writer role in the source log.
    #[must_use]
    pub fn registered(self, name: impl Into<String>) -> Self {
        Self { consumer: Some(name.into()), ..self }
    }

    /// Returns the registered consumer's mark, with its log id if that differs from the current log's.
    pub(super) async fn registered_mark(&self) -> Result<(Mark, Option<CreationId>), ClientError> {
        let Some(name) = &self.consumer else { return Ok((Mark::NONE, None)) };
        let marks = self.sender.consumer_marks(name).await?;
        Ok((marks.mark(self.from), marks.log(self.from)))
    }

    /// Advances the registered consumer to the carrier's mark, at the start and then periodically.
    pub(super) async fn tell(&self) -> Result<Infallible, CarrierError> {
        let Some(name) = &self.consumer else { return pending().await };
        let mut progress = self.progress.subscribe();
        let mut told = None;
        loop {
            let has_advanced = |now: &CarrierProgress| now.log.is_some() && told != Some(now.mark);
            let changed = progress.wait_for(has_advanced).await.map(|now| (now.log, now.mark));
            let Ok((Some(log), mark)) = changed else {
                unreachable!("the carrier owns the sender, and the awaited progress has a log")
            };
            match self.sender.advance_consumer_of(self.from, log, name, mark).await {
                Ok(()) => told = Some(mark),
                Err(OperateError::Closed) => return Err(CarrierError::Closed),
                Err(error) => {
                    let partition = self.from;
                    tracing::warn!(%partition, name, %error, "a carrier could not be registered");
                }
            }
            self.client.pause(TELL_EVERY).await.map_err(|_| CarrierError::Closed)?;
        }
    }
}
