//! Examples of services on Waltz.
//!
//! The programs are in `src/bin`, one directory or file each; they need a node, and some a
//! database. [`reservations`] is a service whose tests (`tests/reservations.rs`) need neither.
//! [`tickets`] is one that has no database at all. The tests of [`store`] check that its database can be rebuilt.
//! [`takeover`] is a relay between two logs that continues the work of carriers.
//! The guides in `docs/` explain them.

pub mod reservations;
pub mod store;
pub mod takeover;
pub mod tickets;

use anyhow::Context;
use waltz_client::operator::{Log, LogSettings, OperateError, OperatorRefusal, OperatorRequest};
use waltz_client::{Client, ClientConfig, NoDatabase, Partitions};

const PARTITIONS: u32 = 4;

/// How to reach a service's own log, which is made if there is none of this name. So the examples can be run
/// on one node, and none reads what another one wrote.
///
/// # Errors
/// When no node answers, or it refuses to make a log.
pub async fn own_log(node: &str, name: &str) -> anyhow::Result<ClientConfig> {
    let config = ClientConfig::new([node]);
    let operator = config.clone().partitions(Partitions::none());
    let operator = Client::connect(operator, NoDatabase::newest()).await?;
    if operator.logs().await?.iter().all(|(_, log)| log.name != name) {
        let cluster = operator.inspect(None).await?.cluster.context("there is no cluster yet")?;
        let name = name.to_owned();
        let settings = LogSettings::default();
        let log = Log { name, partitions: PARTITIONS, replicas: cluster.replicas, settings };
        match operator.operate(OperatorRequest::CreateLog { log }).await {
            Ok(()) | Err(OperateError::Refused(OperatorRefusal::LogExists { .. })) => {}
            Err(error) => return Err(error.into()),
        }
    }
    operator.close().await;
    Ok(config.log(name))
}

/// The guide's programs are compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guide.md")]
#[doc = include_str!("../../docs/guide-basics.md")]
#[doc = include_str!("../../docs/guide-entities.md")]
#[doc = include_str!("../../docs/guide-applying.md")]
#[doc = include_str!("../../docs/guide-testing.md")]
#[doc = include_str!("../../docs/guide-advanced.md")]
#[doc = include_str!("../../docs/guarantees.md")]
#[doc = include_str!("../../docs/guide-workers.md")]
#[doc = include_str!("../../docs/guide-erasure.md")]
#[doc = include_str!("../../docs/guide-importing.md")]
mod guide {}
