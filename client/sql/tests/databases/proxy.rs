//! A proxy between an instance and its database server, which breaks a connection around its `COMMIT`.

use std::future::ready;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use waltz_test_proxy::{Connection, Direction, Proxy, Verdict};

/// When the next commit's connection breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cut {
    BeforeCommit,
    /// The server has committed, and its client does not hear of it.
    BeforeAnswer,
}

/// The cut that the next commit on any connection gets.
type NextCut = Arc<Mutex<Option<Cut>>>;

pub(crate) struct CommitCutter {
    proxy: Proxy,
    next_cut: NextCut,
}

impl CommitCutter {
    /// Starts a proxy in front of the Unix socket `server`.
    pub(crate) fn start(server: PathBuf) -> Self {
        let next_cut = NextCut::default();
        let shared = next_cut.clone();
        let handler = move |connection| forward(connection, server.clone(), shared.clone());
        Self { proxy: Proxy::start_with(handler), next_cut }
    }

    pub(crate) fn port(&self) -> u16 {
        self.proxy.port()
    }

    pub(crate) fn cut_next(&self, cut: Cut) {
        *self.next_cut.lock().unwrap() = Some(cut);
    }

    /// Whether the cut that was asked for has yet to happen.
    pub(crate) fn is_armed(&self) -> bool {
        self.next_cut.lock().unwrap().is_some()
    }
}

async fn forward(mut connection: Connection, server: PathBuf, next_cut: NextCut) -> io::Result<()> {
    let loses_answer = AtomicBool::new(false);
    let judge = |direction: Direction, bytes: &[u8]| match direction {
        Direction::ToServer if bytes.windows(6).any(|window| window == b"COMMIT") => {
            let cut = next_cut.lock().unwrap().take();
            loses_answer.store(cut == Some(Cut::BeforeAnswer), Ordering::Relaxed);
            if cut == Some(Cut::BeforeCommit) { Verdict::Abort } else { Verdict::Forward }
        }
        Direction::ToClient if loses_answer.load(Ordering::Relaxed) => Verdict::Abort,
        Direction::ToServer | Direction::ToClient => Verdict::Forward,
    };
    connection.forward_with(server, |direction, bytes| ready(judge(direction, bytes))).await
}
