//! The progress reports of a rebuild, or of a client that catches up, for Python and Java.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::Mutex;
use waltz_client::{CatchUp, Rebuild, RebuildProgress};

use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

pub(crate) enum Source {
    Rebuild(Rebuild),
    Replay(Rebuild),
    CatchUp(CatchUp),
}

/// Its call `next` waits for a report, on the client's thread.
pub(crate) struct Reports {
    source: Mutex<Source>,
    engine: Handle,
}

impl Reports {
    pub(crate) fn new(source: Source, engine: &Handle) -> Arc<Self> {
        Arc::new(Self { source: Mutex::new(source), engine: engine.clone() })
    }
}

impl Target for Reports {
    fn call(self: Arc<Self>, name: &str, _: Arguments) -> Result<Call, Fault> {
        if name != "next" {
            return Err(Fault::unknown(name));
        }
        let engine = self.engine.clone();
        Ok(Call::spawned(engine.spawn(async move {
            let progress = match &mut *self.source.lock().await {
                Source::Rebuild(rebuild) => rebuild.progress().await?,
                Source::Replay(replay) => match replay.progress().await? {
                    failed if failed.has_failed => {
                        return Err(Fault::refused(format!("the replay has failed: {failed}")));
                    }
                    progress => progress,
                },
                Source::CatchUp(catch_up) => catch_up.next().await?,
            };
            Ok(progress.into())
        })))
    }
}

/// Its fields in their order, with the time left in microseconds, and then its text.
impl From<RebuildProgress> for Value {
    fn from(progress: RebuildProgress) -> Self {
        let text = progress.to_string();
        let RebuildProgress { applied, total, per_second, is_caught_up, .. } = progress;
        let left = progress.time_left.and_then(|left| i64::try_from(left.as_micros()).ok());
        let left = left.map(Self::Number);
        list![applied, total, per_second, left, is_caught_up, progress.problem, text]
    }
}
