//! Polls the TLS files to reload certificates without a restart, and warns before the certificate in use expires.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::runtime::Handle;
use tokio::time::MissedTickBehavior;

use super::validity::Left;
use super::{Tls, TlsError};

/// How often the files are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(3);

impl Tls {
    /// Looks at the files every few seconds, for as long as anyone else holds this, and logs what
    /// came of it.
    pub fn keep_watch(&self, runtime: &Handle) {
        let shared = Arc::downgrade(&self.shared);
        let blocking = runtime.clone();
        runtime.spawn(async move {
            let mut looks = tokio::time::interval(LOOK_EVERY);
            looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut complaint = None;
            let mut left = Left::Enough;
            loop {
                looks.tick().await;
                let Some(shared) = shared.upgrade() else { return };
                let tls = Self { shared };
                left = tls.remind(left);
                let Ok(looked) = blocking.spawn_blocking(move || tls.reload()).await else {
                    return; // The runtime is being shut down.
                };
                complaint = tell(looked, complaint);
            }
        });
    }

    /// Logs that the certificate has little time left, or none, unless that was logged before. How much
    /// is left now.
    fn remind(&self, before: Left) -> Left {
        let (Some(validity), Some(path)) = (self.validity(), self.certificate()) else {
            return Left::Enough;
        };
        let left = validity.left(SystemTime::now());
        let path = path.display();
        match left {
            _ if left == before => {}
            Left::Enough => {}
            Left::Little => {
                let hours = validity.until.duration_since(SystemTime::now()).unwrap_or_default();
                let hours = hours.as_secs() / 3600;
                tracing::warn!(
                    "the certificate in {path} expires in {} days and {} hours: renew the file, which is reloaded \
                     without a restart",
                    hours / 24,
                    hours % 24
                );
            }
            Left::Nothing => tracing::error!(
                "the certificate in {path} has expired, and peers refuse it: renew the file, which is reloaded \
                 without a restart"
            ),
        }
        left
    }
}

/// Logs what a look has shown, unless that was logged before; the complaint that still stands.
fn tell(looked: Result<bool, TlsError>, complaint: Option<String>) -> Option<String> {
    match looked {
        Ok(false) => None,
        Ok(true) => {
            tracing::info!("new certificates are in use");
            None
        }
        Err(error) => {
            let text = error.in_one_line();
            if complaint.as_ref() != Some(&text) {
                tracing::error!(
                    "new certificates can't be used, the previous ones stay in use: {text}"
                );
            }
            Some(text)
        }
    }
}
