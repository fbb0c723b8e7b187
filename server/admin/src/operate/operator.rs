//! Sends admin requests for a command: handles dry runs and confirmation, retries temporary refusals, and prints the
//! results.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, bail};
use serde::Serialize;
use waltz_client::Client;
use waltz_client::operator::{OperateError, OperatorRefusal, OperatorRequest};
use waltz_client::tools::silence::unanswered;
use waltz_client::tools::survey::{Survey, describe, names};
use waltz_core::cluster::Cluster;
use waltz_core::text::escape::Escaped;
use waltz_core::text::lists::{LogNames, listed, number};

use super::polling::Polling;
use crate::command::exit::Exit;
use crate::command::output::Output;
use crate::logs::cluster_of;

/// A connected client, with the output and options of an admin command.
#[derive(Debug)]
pub struct Operator {
    pub client: Client,
    pub output: Output,
    /// Whether programs read the output.
    pub json: bool,
    /// How long to wait for what comes true by itself.
    pub timeout: Duration,
    /// Whether requests are only shown, and none is made.
    pub dry_run: bool,
    /// Whether nobody has to be asked for a confirmation.
    pub yes: bool,
    /// What logs are called, once that was asked.
    pub names: LogNames,
}

/// A request and what became of it, for programs.
#[derive(Debug, Serialize)]
struct Asked<'a> {
    /// `planned` in a dry run, `granted` or `refused`.
    outcome: &'static str,
    request: &'a OperatorRequest,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Operator {
    /// Makes sure that a person wants it: with `--yes`, or by asking at a terminal. In a dry run
    /// nobody is asked.
    ///
    /// # Errors
    /// When the person does not want it, or there is nobody to ask.
    pub fn confirm(&mut self, question: &str) -> anyhow::Result<()> {
        self.output.flush()?;
        require_confirmation(self.yes || self.dry_run, question)
    }

    /// Shows a request in a dry run, makes it otherwise. False: it was refused, which is told.
    ///
    /// # Errors
    /// When nothing can be printed.
    pub async fn ask(&mut self, request: OperatorRequest) -> anyhow::Result<bool> {
        if self.names == LogNames::default() {
            self.names = names(&self.client, &request.logs()).await;
        }
        if self.dry_run {
            self.tell("planned", &request, None)?;
            return Ok(true);
        }
        let result = self.operate(&request).await;
        self.report(request, result).await
    }

    /// As [`Self::ask`], but a dry run sends `check`, which the cluster answers as it would answer the request.
    pub(super) async fn ask_or_check(
        &mut self,
        request: OperatorRequest,
        check: OperatorRequest,
    ) -> anyhow::Result<bool> {
        if self.dry_run
            && let refused @ Err(_) = self.operate(&check).await
        {
            self.names = names(&self.client, &request.logs()).await;
            return self.report(request, refused).await;
        }
        self.ask(request).await
    }

    /// Prints the result of a request. Returns whether it was granted.
    pub(super) async fn report(
        &mut self,
        request: OperatorRequest,
        result: Result<(), OperateError>,
    ) -> anyhow::Result<bool> {
        match result {
            Ok(()) => self.tell("granted", &request, None)?,
            Err(error) => {
                let reason = match (&error, request.partition()) {
                    (OperateError::TimedOut(_), Some(partition)) => {
                        unanswered(&self.client, partition, self.timeout).await
                    }
                    _ => self.in_words(&error).await,
                };
                self.tell("refused", &request, Some(reason.clone()))?;
                if matches!(error, OperateError::Denied(_)) {
                    return Err(error.into());
                }
                let request = request.told(&self.names);
                match error {
                    OperateError::TimedOut(_)
                    | OperateError::Refused(OperatorRefusal::NoCoordinator) => tracing::error!(
                        "the request to {request} was not confirmed, and may still take effect: {reason}"
                    ),
                    _ => tracing::error!("could not {request}: {reason}"),
                }
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn polling(&self) -> Polling {
        Polling::begin(&self.client)
    }

    /// Prints a line for people. Programs get none.
    pub(super) fn say(&mut self, text: impl std::fmt::Display) -> std::io::Result<()> {
        if !self.json {
            self.output.line(text)?;
        }
        self.output.flush()
    }

    /// Prints a warning on standard error, or adds it to the output of a caller who sees only that.
    pub(super) fn warn(&mut self, text: impl std::fmt::Display) -> std::io::Result<()> {
        if self.output.text().is_some() {
            return self.say(text);
        }
        tracing::warn!("{text}");
        Ok(())
    }

    /// The cluster's figures. One that is being formed is waited for.
    ///
    /// # Errors
    /// When no node answers, or none knows of a cluster in time.
    pub async fn cluster(&self) -> anyhow::Result<Cluster> {
        let polling = self.polling();
        loop {
            let cluster = cluster_of(&self.client.inspect(None).await?);
            if cluster.is_ok() || polling.elapsed() >= self.timeout {
                return cluster;
            }
            polling.pause().await;
        }
    }

    /// Whether the node that is asked reaches a coordinator, and has read the cluster metadata.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn is_coordinated(&self) -> anyhow::Result<bool> {
        Ok(self.client.inspect(None).await?.coordinator)
    }

    /// Waits until it does.
    ///
    /// # Errors
    /// When it does not in time.
    pub async fn coordinated(&self) -> anyhow::Result<()> {
        let polling = self.polling();
        while !self.is_coordinated().await? {
            if polling.elapsed() >= self.timeout {
                bail!("the cluster has no coordinator yet; run the command again");
            }
            polling.pause().await;
        }
        Ok(())
    }

    /// Waits until the metadata quorum has finished changing its voters. Only then is it safe to stop the next node.
    ///
    /// # Errors
    /// When it does not get there in time.
    pub async fn record_at_rest(&self) -> anyhow::Result<()> {
        let polling = self.polling();
        while !self.dry_run
            && let Some(next) = Survey::take(&self.client).await?.next_keepers()
        {
            if polling.elapsed() >= self.timeout {
                bail!(
                    "the cluster metadata is still moving to nodes {}; don't stop any node while \
                     `waltz status` shows a voter that joins or leaves",
                    listed(next.iter().map(|node| node.0))
                );
            }
            polling.pause().await;
        }
        Ok(())
    }

    /// Sends a request, and retries temporary refusals: a log's old name is still reserved, a stopped node's lease has
    /// not expired, or a node that just started has not read the cluster metadata.
    async fn operate(&self, request: &OperatorRequest) -> Result<(), OperateError> {
        let polling = self.polling();
        loop {
            let result = self.client.operate(request.clone()).await;
            let is_early = match &result {
                // The move was planned before the cluster made it by itself, or its first answer got lost.
                Err(OperateError::Refused(OperatorRefusal::Unchanged))
                    if self.is_coordinated().await.unwrap_or(false) =>
                {
                    return Ok(());
                }
                Err(OperateError::Refused(OperatorRefusal::FormerLogName { .. })) => true,
                Err(OperateError::Refused(OperatorRefusal::StillLive { node })) => {
                    Survey::take(&self.client).await.is_ok_and(|survey| !survey.is_up(*node))
                }
                Err(OperateError::Refused(OperatorRefusal::UnknownNode { node })) => {
                    let view = describe(&self.client).await;
                    view.is_ok_and(|view| view.nodes.iter().any(|known| known.node == *node))
                }
                _ => false,
            };
            if !is_early || polling.elapsed() >= self.timeout {
                return result;
            }
            polling.pause().await;
        }
    }

    /// Why a request was not granted. Nodes know no names in that.
    async fn in_words(&self, error: &OperateError) -> String {
        let text = error.to_string();
        match error {
            OperateError::Refused(OperatorRefusal::StillNamed { partition, .. }) => {
                let name = names(&self.client, &[partition.log()]).await.partition(*partition);
                text.replace(&number(*partition), &name)
            }
            _ => text,
        }
    }

    fn tell(
        &mut self,
        outcome: &'static str,
        request: &OperatorRequest,
        error: Option<String>,
    ) -> std::io::Result<()> {
        match (self.json, outcome) {
            (true, _) => self.output.json(&Asked { outcome, request, error })?,
            // What was refused is on standard error, for those who see that.
            (false, "refused") => {
                if self.output.text().is_some()
                    && let Some(error) = error
                {
                    self.output
                        .line(format_args!("could not {}: {error}", request.told(&self.names)))?;
                }
            }
            (false, "granted") => {
                self.output.line(format_args!("accepted: {}", request.told(&self.names)))?
            }
            (false, _) => {
                self.output.line(format_args!("{outcome}: {}", request.told(&self.names)))?
            }
        }
        self.output.flush()
    }

    /// Leaves.
    ///
    /// # Errors
    /// When nothing can be printed.
    pub async fn leave(mut self, exit: Exit) -> anyhow::Result<Exit> {
        self.output.flush()?;
        self.client.close().await;
        Ok(exit)
    }
}

/// Obtains the consent that every command needs before it can lose data: `--yes`, or an answer at a terminal.
///
/// # Errors
/// When the answer is not `yes`, or standard input is not a terminal.
pub fn require_confirmation(yes: bool, question: &str) -> anyhow::Result<()> {
    if yes {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        bail!(
            "nothing was changed: this needs a confirmation, and standard input is not a terminal; add --yes to \
             confirm. The question is: {question}"
        );
    }
    let mut prompt = std::io::stderr();
    write!(prompt, "{} Type yes: ", Escaped(question))?;
    prompt.flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("could not read the answer")?;
    match answer.trim() {
        "yes" => Ok(()),
        _ => bail!("nothing was changed"),
    }
}
