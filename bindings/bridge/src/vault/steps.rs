//! Work whose steps the caller's thread performs. `next` returns either a step or `["done", result]`, and `answer` or
//! `fail` takes the step's outcome.

use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};

use futures_util::future::{Either, FutureExt, select};
use tokio::sync::{mpsc, oneshot};

use crate::engine::locked;
use crate::value::call::{Call, Ended};
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

/// The arguments of `answer`, or those of `fail`.
type Reply = Result<Arguments, Arguments>;
type Step = (Value, oneshot::Sender<Reply>);
type Work = Pin<Box<dyn Future<Output = Ended> + Send>>;

/// Passes steps from the work to its caller.
pub(super) struct Caller(mpsc::Sender<Step>);

impl Caller {
    pub(super) async fn ask(&self, step: Value) -> Result<Reply, Fault> {
        let (sender, reply) = oneshot::channel();
        self.0.send((step, sender)).await.map_err(|_| Fault::closed())?;
        reply.await.map_err(|_| Fault::closed())
    }
}

struct Steps {
    work: tokio::sync::Mutex<(Work, mpsc::Receiver<Step>)>,
    asked: Mutex<Option<oneshot::Sender<Reply>>>,
}

/// Returns the object that yields the work's steps.
pub(super) fn start<F>(work: impl FnOnce(Caller) -> F) -> Call
where
    F: Future<Output = Ended> + Send + 'static,
{
    let (sender, steps) = mpsc::channel(1);
    let work: Work = Box::pin(work(Caller(sender)).fuse());
    Call::answer(Arc::new(Steps { work: (work, steps).into(), asked: Mutex::default() }))
}

impl Target for Steps {
    fn call(self: Arc<Self>, name: &str, given: Arguments) -> Result<Call, Fault> {
        let reply = match name {
            "next" => {
                return Ok(Call::polled(async move {
                    let (work, steps) = &mut *self.work.lock().await;
                    match select(work, pin!(steps.recv())).await {
                        Either::Left((result, _)) => Ok(list!["done", result?]),
                        Either::Right((step, _)) => {
                            let (step, asked) = step.ok_or_else(Fault::closed)?;
                            *locked(&self.asked) = Some(asked);
                            Ok(step)
                        }
                    }
                }));
            }
            "answer" => Ok(given),
            "fail" => Err(given),
            _ => return Err(Fault::unknown(name)),
        };
        // The work holds the receiver until it has the reply.
        let _ = locked(&self.asked).take().map(|asked| asked.send(reply));
        Ok(Call::answer(()))
    }
}
