//! The channel through which the health endpoint requests measurements from the node's event loop, with a timeout.

use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use waltz_core::diagnostics::measure::Measurements;
use waltz_runtime::Observer;

/// The most questions on their way: those of a loop that hangs are refused at once then.
const QUESTIONS: usize = 16;

type Answer = oneshot::Sender<Measurements>;

/// Two ends: who is asked, and who asks and waits at most this long for an answer.
pub fn observer(timeout: Duration) -> (ObserverPort, Watcher) {
    let (ask, asked) = mpsc::channel(QUESTIONS);
    (ObserverPort { asked }, Watcher { ask, timeout })
}

/// The event loop's end of the channel.
#[derive(Debug)]
pub struct ObserverPort {
    asked: mpsc::Receiver<Answer>,
}

impl Observer for ObserverPort {
    fn poll(&mut self, cx: &mut Context<'_>, measure: &dyn Fn() -> Measurements) {
        while let Poll::Ready(Some(answer)) = self.asked.poll_recv(cx) {
            if !answer.is_closed() {
                // Whoever asked may have given up meanwhile.
                let _ = answer.send(measure());
            }
        }
    }
}

/// Why the event loop did not respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Silent {
    /// None came in time.
    #[error("the node's loop did not answer within {} ms", .0.as_millis())]
    Late(Duration),
    /// There is no loop any more.
    #[error("the node's loop has stopped")]
    Ended,
}

/// The health endpoint's end of the channel.
#[derive(Debug, Clone)]
pub struct Watcher {
    ask: mpsc::Sender<Answer>,
    timeout: Duration,
}

impl Watcher {
    /// What the node says of itself now.
    ///
    /// # Errors
    /// When its loop does not answer in time, or has ended.
    pub async fn measure(&self) -> Result<Measurements, Silent> {
        let (answer, answered) = oneshot::channel();
        match self.ask.try_send(answer) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => return Err(Silent::Late(self.timeout)),
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(Silent::Ended),
        }
        match tokio::time::timeout(self.timeout, answered).await {
            Ok(Ok(measurements)) => Ok(measurements),
            Ok(Err(_)) => Err(Silent::Ended),
            Err(_) => Err(Silent::Late(self.timeout)),
        }
    }
}
