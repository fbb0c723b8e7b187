//! Ends the requests that would outlast a node's shutdown: long polls, feeds, and changes that get no outcome.

use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use futures_util::{StreamExt, stream};
use tokio::time::sleep;

use super::refusal::Refusal;
use crate::endpoint::{SHUTDOWN_TIME, Shutdown};

/// How long a change may still take. The rest of the node's wait is for sending the answer.
const CHANGE_TIME: Duration = SHUTDOWN_TIME.saturating_sub(Duration::from_secs(1));
const STOPPING: &str = "this node is stopping";

impl Shutdown {
    /// Runs a wait that changes nothing, and refuses it as soon as the node is stopping.
    pub(super) async fn cut_wait<T>(
        &self,
        wait: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        tokio::select! {
            biased;
            answer = wait => answer,
            () = self.clone().begun() => Err(Refusal::later(format_args!("{STOPPING}; ask another node"))),
        }
    }

    /// Runs a change. If it has no outcome shortly before the node stops, the caller is told so.
    pub(super) async fn bound_change<T>(
        &self,
        change: impl Future<Output = T>,
    ) -> Result<T, Refusal> {
        let deadline = async {
            self.clone().begun().await;
            sleep(CHANGE_TIME).await;
        };
        tokio::select! {
            biased;
            answer = change => Ok(answer),
            () = deadline => Err(Refusal::new(
                StatusCode::GATEWAY_TIMEOUT,
                format_args!(
                    "{STOPPING}, and it is not known whether the request has taken effect; check that on another \
                     node before you retry. An append with a request name can be sent again as it is"
                ),
            )),
        }
    }

    /// Breaks a streamed body off when the node is stopping, so that its reader reconnects.
    pub(super) fn cut_stream(&self, body: Body) -> Body {
        if body.size_hint().exact().is_some() {
            return body;
        }
        let mut chunks = body.into_data_stream();
        let mut begun = Box::pin(self.clone().begun());
        Body::from_stream(stream::poll_fn(move |cx| match begun.as_mut().poll(cx) {
            // The server polls no body after its error.
            Poll::Ready(()) => Poll::Ready(Some(Err(axum::Error::new(STOPPING)))),
            Poll::Pending => chunks.poll_next_unpin(cx),
        }))
    }
}
