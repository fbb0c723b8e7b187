//! `waltz admin cluster`: the cluster as a whole.

pub mod create;
pub mod delete;
pub mod describe;
pub mod recover;
pub mod restore;
pub mod seal;
pub mod upgrade;
pub mod verify;

use clap::Subcommand;
use waltz_admin::command::exit::Exit;

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Create the cluster, if its nodes were started without --partitions and --replicas
    Create(create::CreateArgs),
    /// Show how many nodes, partitions and transactions the cluster has
    Describe(describe::DescribeArgs),
    /// Check nodes, partitions and replicas; exits with 1 if a check fails
    Verify(verify::VerifyArgs),
    /// Rebuild the cluster metadata from the nodes' disks after the coordinator lost it
    Restore(restore::RestoreArgs),
    /// Recover the cluster metadata after a majority of its voters is permanently lost
    Recover(recover::RecoverArgs),
    /// Delete the cluster metadata; the logs stay on the disks
    Delete(delete::DeleteArgs),
    /// Finish an upgrade, once all nodes run the new release
    Upgrade(upgrade::UpgradeArgs),
    /// Make the cluster read-only, or writable again with --undo
    Seal(seal::SealArgs),
}

pub(super) async fn run(command: ClusterCommand) -> anyhow::Result<Exit> {
    match command {
        ClusterCommand::Create(args) => create::run(&args).await,
        ClusterCommand::Restore(args) => restore::run(&args).await,
        ClusterCommand::Recover(args) => recover::run(&args).await,
        ClusterCommand::Delete(args) => delete::run(&args).await,
        ClusterCommand::Describe(args) => describe::run(&args).await,
        ClusterCommand::Verify(args) => verify::run(&args).await,
        ClusterCommand::Upgrade(args) => upgrade::run(&args).await,
        ClusterCommand::Seal(args) => seal::run(&args).await,
    }
}
