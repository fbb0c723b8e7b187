//! Runs a client process of the self-checking load, and restarts it after it has stopped.

use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, bail};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use waltz_admin::command::exit::Multiline;

use crate::checked::Progress;
use crate::trial::{CLIENT_TIMEOUT, STOP_TIMEOUT};

/// What clients run: a program that does what [`crate::checked::client`] says.
#[derive(Debug, Clone)]
pub struct ClientProgram {
    pub file: PathBuf,
    /// What comes before the arguments that all clients have.
    pub arguments: Vec<String>,
}

/// The process of one client.
pub(super) struct ClientProcess {
    program: ClientProgram,
    directory: PathBuf,
    servers: String,
    pub(super) number: u32,
    life: u32,
    /// And the task that hears what it says.
    running: Option<(Child, JoinHandle<()>)>,
    /// What it said last, in this life.
    progress: Arc<Mutex<Progress>>,
    /// What it said last in its earlier lives, added up.
    earlier: Progress,
}

impl fmt::Debug for ClientProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, life, .. } = self;
        f.debug_struct("ClientProcess").field("number", number).field("life", life).finish()
    }
}

impl ClientProcess {
    /// One that is not running yet.
    pub(super) fn new(
        program: ClientProgram,
        directory: &Path,
        servers: &[String],
        number: u32,
    ) -> Self {
        Self {
            program,
            directory: directory.to_owned(),
            servers: servers.join(","),
            number,
            life: 0,
            running: None,
            progress: Arc::default(),
            earlier: Progress::default(),
        }
    }

    pub(super) fn start(&mut self) -> anyhow::Result<()> {
        self.earlier = self.total();
        self.life += 1;
        let log = File::options().create(true).append(true).open(self.log())?;
        let mut child = Command::new(&self.program.file)
            .args(&self.program.arguments)
            .args(["--server", &self.servers])
            .arg(format!("--timeout={}s", CLIENT_TIMEOUT.as_secs()))
            .arg(format!("--directory={}", self.directory.display()))
            .arg(format!("--client={}", self.number))
            .arg(format!("--life={}", self.life))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("could not start client {}", self.number))?;
        let stdout = child.stdout.take().expect("standard output is piped");
        self.progress = Arc::default();
        let progress = self.progress.clone();
        let hearing = tokio::spawn(async move {
            let mut lines = BufReader::new(stdout).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                // A line that a kill has cut short says nothing.
                if let Ok(said) = serde_json::from_str(&line) {
                    *progress.lock().unwrap_or_else(PoisonError::into_inner) = said;
                }
            }
        });
        self.running = Some((child, hearing));
        Ok(())
    }

    fn log(&self) -> PathBuf {
        self.directory.join(format!("client-{}.log", self.number))
    }

    /// An error that says what happened to the client, followed by all that it has written to standard error.
    fn failure(&self, what: std::fmt::Arguments<'_>) -> Multiline {
        let said = std::fs::read_to_string(self.log()).unwrap_or_else(|error| error.to_string());
        Multiline(format!("client {} {what}:\n{said}", self.number))
    }

    /// This life and those before.
    pub(super) fn total(&self) -> Progress {
        let now = self.progress.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let earlier = &self.earlier;
        Progress {
            written: earlier.written + now.written,
            retries: earlier.retries + now.retries,
            failed: earlier.failed + now.failed,
            longest_pause_ms: now.longest_pause_ms,
            read: if now.read.is_empty() { earlier.read.clone() } else { now.read },
            stopped: now.stopped,
            finished: now.finished,
        }
    }

    pub(super) fn check(&mut self) -> anyhow::Result<()> {
        let Some((child, _)) = &mut self.running else { return Ok(()) };
        match child.try_wait()? {
            None => Ok(()),
            Some(status) => {
                bail!(self.failure(format_args!("ended by itself, {status}")))
            }
        }
    }

    pub(super) async fn tell_to_stop(&mut self) -> anyhow::Result<()> {
        let stdin = self.running.as_mut().and_then(|(child, _)| child.stdin.as_mut());
        let stdin = stdin.with_context(|| format!("client {} is not running", self.number))?;
        let written = stdin.write_all(b"stop\n").await;
        written.with_context(|| format!("could not tell client {} to stop", self.number))
    }

    pub(super) fn ask_to_end(&mut self) {
        drop(self.running.as_mut().and_then(|(child, _)| child.stdin.take()));
    }

    pub(super) async fn ended(&mut self) -> anyhow::Result<()> {
        let Some((mut child, hearing)) = self.running.take() else { return Ok(()) };
        let ended = timeout(STOP_TIMEOUT, child.wait()).await;
        let status = ended
            .with_context(|| self.failure(format_args!("did not stop, at {:?}", self.total())))??;
        if !status.success() {
            bail!(self.failure(format_args!("failed, {status}")));
        }
        Ok(hearing.await?)
    }

    pub(super) async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some((mut child, _)) = self.running.take() {
            child.kill().await?;
        }
        Ok(())
    }
}
