//! The admin operations that the HTTP interface accepts as JSON. Each corresponds to a `waltz admin` command, and uses
//! the same functions and permissions.

use std::ops::ControlFlow;
use std::time::Duration;

use serde::{Deserialize, Deserializer};
use waltz_client::operator::NodeId;
use waltz_client::{Client, TransactionId};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::text::lists::LogNames;

use super::nodes::{Drain, drain_server};
use super::operator::Operator;
use super::replicas::{drain, exchange, replace, request};
use super::trim::Trim;
use crate::command::exit::Exit;
use crate::command::output::Output;
use crate::values::ranges::PartitionRanges;

/// An admin operation requested over HTTP.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(tag = "operation", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Operation {
    /// Have a node serve no partitions.
    DrainServer {
        /// Which.
        node: u32,
        /// Have it serve as usual again.
        #[serde(default)]
        undo: bool,
    },
    /// Have a node keep no replicas.
    DrainStorage {
        /// Which.
        node: u32,
        /// Let it take replicas again.
        #[serde(default)]
        undo: bool,
    },
    /// Make the replicas anew that a node had.
    ReplaceStorage {
        /// Which.
        node: u32,
        /// The node that takes its place, if not the best ones.
        with: Option<u32>,
    },
    /// Move replicas of one log from one node to another.
    MoveReplicas {
        /// The log; without one, `default`.
        log: Option<String>,
        /// Its partitions: all, or numbers and ranges.
        partitions: PartitionRanges,
        /// The node that has them.
        from: u32,
        /// The node that is to have them.
        to: u32,
    },
    /// Forget the oldest transactions of one log.
    Trim {
        /// The log; without one, `default`.
        log: Option<String>,
        /// Its partitions: all, or numbers and ranges.
        partitions: PartitionRanges,
        /// The last transaction to forget.
        #[serde(deserialize_with = "transaction_id")]
        to: u64,
    },
}

/// Reads the id of a transaction. The largest number is none, because no mark could include it.
fn transaction_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    match u64::deserialize(deserializer)? {
        u64::MAX => Err(serde::de::Error::custom("no transaction can have this id")),
        id => Ok(id),
    }
}

/// The result of an operation.
#[derive(Debug)]
pub struct Outcome {
    /// Whether all of it was granted, or would be asked for.
    pub done: bool,
    /// What the command says.
    pub text: String,
}

impl Operation {
    /// The log that it is about, if it is about one: nodes have partitions of all logs.
    pub fn log(&self) -> Option<&str> {
        match self {
            Self::MoveReplicas { log, .. } | Self::Trim { log, .. } => {
                Some(log.as_deref().unwrap_or(DEFAULT_LOG))
            }
            _ => None,
        }
    }

    /// The command that does the same.
    pub fn command(&self) -> Vec<String> {
        let (mut words, undone) = match self {
            Self::DrainServer { node, undo } => {
                (format!("admin server drain {node} --detach"), *undo)
            }
            Self::DrainStorage { node, undo: false } => {
                (format!("admin storage drain {node} --detach"), false)
            }
            Self::DrainStorage { node, undo: true } => {
                (format!("admin storage drain {node}"), true)
            }
            Self::ReplaceStorage { node, with } => {
                let with = with.map_or_else(String::new, |with| format!(" --with {with}"));
                (format!("admin storage replace {node}{with} --detach"), false)
            }
            Self::MoveReplicas { partitions, from, to, .. } => {
                let moved = format!("--partition {partitions} --from {from} --to {to}");
                (format!("admin partition move {moved} --detach"), false)
            }
            Self::Trim { partitions, to, .. } => {
                (format!("admin partition trim --partition {partitions} --to {to}"), false)
            }
        };
        if undone {
            words += " --undo";
        }
        let mut words: Vec<_> = words.split(' ').map(str::to_owned).collect();
        if let Self::MoveReplicas { log: Some(log), .. } | Self::Trim { log: Some(log), .. } = self
        {
            words.push(format!("--log={log}"));
        }
        words.insert(0, "waltz".to_owned());
        words
    }

    /// Does it, or only says what would be asked of the cluster. Nobody waits for what takes long.
    ///
    /// # Errors
    /// When it can't be planned, or whoever asks may not do it.
    pub async fn run(
        &self,
        client: Client,
        timeout: Duration,
        dry_run: bool,
    ) -> anyhow::Result<Outcome> {
        let output = Output::kept();
        let json = false;
        let yes = true;
        let names = LogNames::default();
        let mut operator = Operator { client, output, json, timeout, dry_run, yes, names };
        let exit = self.carry_out(&mut operator).await?;
        let text = operator.output.text().unwrap_or_default().into_owned();
        Ok(Outcome { done: exit == Exit::Success, text })
    }

    async fn carry_out(&self, operator: &mut Operator) -> anyhow::Result<Exit> {
        let moves = match self {
            Self::DrainServer { node, undo } => {
                return drain_server(operator, NodeId(*node), Drain::of(*undo, false), true).await;
            }
            Self::DrainStorage { node, undo } => {
                match drain(operator, NodeId(*node), Drain::of(*undo, false)).await? {
                    ControlFlow::Break(exit) => return Ok(exit),
                    ControlFlow::Continue(moves) => moves,
                }
            }
            Self::ReplaceStorage { node, with } => {
                replace(operator, NodeId(*node), with.map(NodeId)).await?
            }
            Self::MoveReplicas { partitions, from, to, .. } => {
                exchange(operator, partitions, NodeId(*from), NodeId(*to)).await?
            }
            Self::Trim { partitions, to, .. } => {
                let partitions = partitions.clone();
                let to = TransactionId(*to);
                return Trim { partitions, to, force: false }.run(operator).await;
            }
        };
        request(operator, moves).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_nobody_knows_is_refused() {
        for json in [
            r#"{"operation":"delete-cluster"}"#,
            r#"{"operation":"drain-server","node":3,"undone":true}"#,
            r#"{"operation":"trim","partitions":"x","to":17}"#,
            r#"{"operation":"trim","to":17}"#,
        ] {
            assert!(serde_json::from_str::<Operation>(json).is_err(), "{json}");
        }
    }
}
