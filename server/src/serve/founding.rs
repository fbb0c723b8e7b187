//! Makes the creation of a cluster a deliberate step, as `initdb` does for PostgreSQL.
//!
//! To a node, a disk that is not mounted looks like a new one. A node that would then create a cluster would serve an empty
//! log in place of the real one. So `waltz init` leaves a file in the data directory, and the node's first start removes it.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;

use super::journal;
use crate::config::Settings;

const FILE: &str = "new-cluster";

#[derive(Debug, Args)]
#[command(
    after_help = "Run this once, as the user of the cluster's first node. Nodes that join a cluster don't need it."
)]
pub struct InitArgs {
    /// The node's data directory, which is created if it is missing
    #[arg(value_name = "DIR")]
    data: PathBuf,
}

/// Runs `waltz init`.
pub(crate) fn init(InitArgs { data }: &InitArgs) -> anyhow::Result<Exit> {
    let shown = data.display();
    ensure!(
        !journal::exists(data)?,
        "{shown} has the data of a node already; start that node with `waltz serve`"
    );
    fs::create_dir_all(data)
        .and_then(|()| File::create(data.join(FILE)))
        .with_context(|| format!("could not write to {shown}"))?;
    let mut output = Output::new();
    output.line(format_args!("the next node that starts in {shown} may create a cluster"))?;
    output.flush()?;
    Ok(Exit::Success)
}

/// Refuses to create a cluster in a directory that the operator has named, but not prepared for that.
pub(super) fn check(settings: &Settings, has_named_directory: bool) -> anyhow::Result<()> {
    let data = &settings.node.data;
    let shown = data.display();
    let may_create = !has_named_directory || settings.node.init || data.join(FILE).exists();
    ensure!(
        may_create || settings.cluster.coordinator.is_some() || journal::exists(data)?,
        "the data directory {shown} has no data, so this node would create a new cluster. If it should have data, mount \
         its disk. To create a cluster, run `waltz init {shown}` once. To join one, name its nodes with --coordinator"
    );
    Ok(())
}

/// Withdraws the permission to create a cluster, now that the directory has a journal.
pub(super) fn finish(data: &Path) -> anyhow::Result<()> {
    let path = data.join(FILE);
    match fs::remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("could not remove {}", path.display())),
    }
}
