//! A process of an instance of a service: a JVM, a gunicorn master with its workers, or a Django command.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::TIMEOUT;

/// How many lines of its output a failed test shows.
const TAIL_LINES: usize = 60;

/// Dropping it kills the process and its children.
pub(super) struct Process {
    command: Command,
    child: Child,
    log: PathBuf,
}

impl Process {
    pub(super) fn start(mut command: Command, log: PathBuf) -> anyhow::Result<Self> {
        let output = File::options().create(true).append(true).open(&log)?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).kill_on_drop(true);
        let child = command.spawn().with_context(|| format!("could not start {command:?}"))?;
        Ok(Self { command, child, log })
    }

    pub(super) async fn kill_and_restart(&mut self) -> anyhow::Result<()> {
        self.ensure_running()?;
        self.child.kill().await?;
        self.restart()
    }

    /// Starts the process again after it has ended.
    pub(super) fn restart(&mut self) -> anyhow::Result<()> {
        self.child = self.command.spawn()?;
        Ok(())
    }

    /// Kills at least one of its children, and at most `limit`.
    pub(super) fn kill_children(&self, limit: usize) -> anyhow::Result<()> {
        let children = self.children()?;
        ensure!(!children.is_empty(), "the master has no workers");
        for child in children.into_iter().take(limit) {
            kill_process(child, Signal::KILL)?;
        }
        Ok(())
    }

    pub(super) fn ensure_running(&mut self) -> anyhow::Result<()> {
        match self.child.try_wait()? {
            Some(status) => bail!("the process has ended by itself, with {status}"),
            None => Ok(()),
        }
    }

    pub(super) fn send_sigterm(&mut self) -> anyhow::Result<()> {
        self.ensure_running()?;
        Ok(kill_process(self.pid()?, Signal::TERM)?)
    }

    /// Expects an orderly exit after `SIGTERM`.
    pub(super) async fn wait_for_exit(&mut self) -> anyhow::Result<()> {
        let status = timeout(TIMEOUT, self.child.wait()).await.context("it ignores SIGTERM")??;
        // A JVM that has run its shutdown hooks exits with 128 plus the number of the signal.
        ensure!(matches!(status.code(), Some(0 | 143)), "it ended on SIGTERM with {status}");
        Ok(())
    }

    pub(super) fn log_tail(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    fn pid(&self) -> anyhow::Result<Pid> {
        let id = self.child.id().context("the process has ended")?;
        Pid::from_raw(id.try_into()?).context("the process id is 0")
    }

    fn children(&self) -> anyhow::Result<Vec<Pid>> {
        let pid = self.pid()?.as_raw_nonzero();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
        Ok(children.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?)).collect())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A stopped master can't replace its workers before `kill_on_drop` ends it.
        if self.pid().is_ok_and(|pid| kill_process(pid, Signal::STOP).is_ok()) {
            // Only gunicorn has children.
            let _ = self.kill_children(usize::MAX);
        }
    }
}
