//! Reloads certificates, tokens, access rules and the log filter on SIGHUP, without closing connections. Invalid files
//! are reported, and the previous settings stay in effect. A reload never turns access control off, because the
//! configuration file may have been truncated.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::task::{Context, Poll};

use anyhow::{Context as _, ensure};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::spawn_blocking;
use waltz_core::access::AccessConfig;
use waltz_runtime::AccessPort;
use waltz_runtime_tokio::Tls;

use super::security;
use crate::config::{Flags, Settings, environment, load};

/// Where settings come from, and who goes by them.
#[derive(Debug)]
pub(super) struct Rereading {
    /// To each shard.
    pub(super) rules: Vec<UnboundedSender<AccessConfig>>,
    pub(super) config: Option<PathBuf>,
    pub(super) flags: Flags,
    /// Those in force.
    pub(super) settings: Settings,
    pub(super) listen: SocketAddr,
    /// That of the node, and that of its HTTP interface if it has another one.
    pub(super) certificates: Vec<Tls>,
}

/// Rules on their way to a shard's loop.
#[derive(Debug)]
pub(super) struct NewRules(UnboundedReceiver<AccessConfig>);

impl NewRules {
    /// The way to one shard.
    pub(super) fn way() -> (UnboundedSender<AccessConfig>, Self) {
        let (rules, new_rules) = unbounded_channel();
        (rules, Self(new_rules))
    }
}

impl AccessPort for NewRules {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<AccessConfig> {
        match self.0.poll_recv(cx) {
            Poll::Ready(Some(rules)) => Poll::Ready(rules),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}

/// Has SIGHUP no longer end the process, which it would do while the journal is read back.
///
/// # Errors
/// When signals can't be heard.
pub(super) fn outlive_hangups() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    let heard =
        runtime.and_then(|runtime| runtime.block_on(async { signal(SignalKind::hangup()) }));
    heard.map(drop).context("could not listen for signals")
}

impl Rereading {
    /// Reads everything again at each SIGHUP, from now on.
    ///
    /// # Errors
    /// When signals can't be heard.
    pub(super) fn start(mut self) -> anyhow::Result<()> {
        let mut hangups = signal(SignalKind::hangup()).context("could not listen for signals")?;
        tokio::spawn(async move {
            while hangups.recv().await.is_some() {
                let read = spawn_blocking(move || {
                    self.read();
                    self
                });
                match read.await {
                    Ok(read) => self = read,
                    Err(_) => return, // The runtime is being shut down.
                }
            }
        });
        Ok(())
    }

    fn read(&mut self) {
        match load(self.config.as_deref(), environment(), &self.flags) {
            Ok(loaded) => self.adopt(loaded.settings),
            Err(problems) => {
                tracing::error!(
                    "could not reload the configuration, keeping the previous one: {problems}"
                );
            }
        }
        waltz_admin::command::logging::filter_by(&self.settings.log.filter.0);
        for error in self.certificates.iter().filter_map(|tls| tls.reload().err()) {
            let error = error.in_one_line();
            tracing::error!("could not reload certificates, keeping the previous ones: {error}");
        }
        match security::access(&self.settings) {
            // A loop that has ended goes by no rules.
            Ok(access) => self.rules.iter().for_each(|rules| drop(rules.send(access.clone()))),
            Err(error) => {
                tracing::error!(
                    "could not reload access rules, keeping the previous ones: {error:#}"
                );
            }
        }
        tracing::info!(
            "reloaded certificates, tokens and access rules; the log filter is {}",
            self.settings.log.filter.0
        );
    }

    /// Takes the sections that can change without a restart. The others stay as they are in force,
    /// because the new access rules are checked against them.
    fn adopt(&mut self, read: Settings) {
        self.settings.log = read.log;
        let proposed = Settings { access: read.access, ..self.settings.clone() };
        match self.check(&proposed) {
            Ok(()) => self.settings = proposed,
            Err(error) => {
                tracing::error!(
                    "could not reload access rules, keeping the previous ones: {error}"
                );
            }
        }
    }

    fn check(&self, proposed: &Settings) -> anyhow::Result<()> {
        ensure!(
            security::has_rules(&proposed.access) || !security::has_rules(&self.settings.access),
            "the configuration has no access rule left, which would make every caller an admin; \
             restart the node to turn access control off"
        );
        Ok(security::check(proposed, self.listen)?)
    }
}
