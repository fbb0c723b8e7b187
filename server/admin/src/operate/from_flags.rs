//! Creates an `Operator` or a `Connector` from command-line flags.

use waltz_client::NoDatabase;
use waltz_core::cluster::ALL_LOGS;
use waltz_core::text::lists::LogNames;

use crate::command::connect::{ServerArgs, connect};
use crate::command::output::Output;
use crate::operate::connector::Connector;
use crate::operate::operator::Operator;

impl ServerArgs {
    /// Connects clients as [`Self::looking`] describes them. Without a log, they see the partitions of all logs.
    pub fn connector(&self) -> Connector {
        let args = self.clone();
        let open = move |addresses: &[String], log: &str| {
            let config = Self { server: addresses.to_vec(), ..args.clone() }.looking();
            connect(config.log(log), NoDatabase::newest())
        };
        Connector::new(self.server.clone(), open).of_log(self.log.as_deref().unwrap_or(ALL_LOGS))
    }

    /// Connects an `Operator` that mounts no partitions. If no log is named, it sees the partitions of all logs.
    ///
    /// # Errors
    /// When no node answers, or it refuses this client.
    pub async fn operator(&self) -> anyhow::Result<Operator> {
        let client = self.connector().connect().await?;
        let output = Output::aside();
        let json = self.json;
        let timeout = self.timeout;
        let names = LogNames::default();
        Ok(Operator { client, output, json, timeout, dry_run: false, yes: false, names })
    }
}
