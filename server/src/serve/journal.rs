//! Opens a node's journal at startup, checks that it belongs to this node, and recovers the node's state from it.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Context;
use waltz_admin::node::data_directory::{journal_config, journal_directory};
use waltz_core::node::{Node, NodeConfig, Recovered};
use waltz_core::planted::Planted;
use waltz_runtime::journal::{Abandoned, Journal, peek};
use waltz_runtime_tokio::{FileDisk, JournalThread, ReadOnlyDisk};

use crate::config::Settings;

/// The free space that a node reserves on its file system. Logs grow without bound while the archive is unreachable.
fn kept_free(settings: &Settings) -> u64 {
    const MOST: u64 = 10 << 30;
    let tenth = || {
        let whole = rustix::fs::statvfs(&settings.node.data).ok()?;
        Some((whole.f_blocks.saturating_mul(whole.f_frsize) / 10).min(MOST))
    };
    let usual = || settings.archive.keep.and_then(|_| tenth());
    settings.storage.keep_free.map(|bytes| bytes.0).or_else(usual).unwrap_or(0)
}

/// Whether a data directory has a journal.
pub(super) fn exists(data: &Path) -> anyhow::Result<bool> {
    let directory = journal_directory(data);
    let exists = || {
        anyhow::Ok(
            directory.is_dir() && peek(&mut ReadOnlyDisk::open(&directory)?, None)?.is_some(),
        )
    };
    exists().with_context(|| format!("could not use the data directory {}", data.display()))
}

/// Takes all rights to a journal from other users. Releases up to 0.1.5 left that to the umask.
fn make_private(directory: &Path) -> io::Result<()> {
    let mode = directory.metadata()?.permissions().mode();
    match mode & 0o007 {
        0 => Ok(()),
        _ => fs::set_permissions(directory, Permissions::from_mode(mode & !0o007)),
    }
}

/// Reads the journal back into a node's state.
pub(super) fn open(
    settings: &Settings,
    config: NodeConfig,
) -> anyhow::Result<(Node, JournalThread)> {
    let data = &settings.node.data;
    let in_directory = || format!("could not use the data directory {}", data.display());
    let disk = FileDisk::open(journal_directory(data)).with_context(in_directory)?;
    if let Err(error) = make_private(&journal_directory(data)) {
        // Only the owner may change the mode, and a volume can belong to another user.
        tracing::warn!(
            "other users can read the journal in {}, because its mode can't be changed: {error}",
            data.display()
        );
    }
    let disk = disk.keeping_free(kept_free(settings));
    let journal_config = journal_config(config.node, config.cluster, config.limits);
    let mut recovered = Recovered::new(config.limits, Planted::NONE);
    let random = waltz_runtime_tokio::runtime::random;
    let opened = Journal::open(disk.clone(), journal_config, random(), &mut recovered);
    let (journal, recovery) = opened.with_context(in_directory)?;
    tracing::info!(
        entries = recovery.entries,
        bytes = recovery.bytes,
        replayed_from = recovery.replayed_from,
        incarnation = %recovery.incarnation,
        "opened {}",
        data.display()
    );
    if let Some(Abandoned { segment, reason }) = &recovery.abandoned {
        tracing::warn!(
            "read the whole journal, because recovery from segment {segment} was not possible: {reason}"
        );
    }
    if let Some(torn) = &recovery.torn {
        tracing::warn!(
            "a write was cut short when the node stopped; it was not acknowledged, and is left out: {torn}"
        );
    }
    for damage in &recovery.damaged {
        tracing::error!("{damage}");
    }
    let journal = JournalThread::start(journal, disk).context("could not start the journal")?;
    Ok((Node::new(config, recovered, recovery.storage, random()), journal))
}
