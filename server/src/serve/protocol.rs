//! Keeps a node at the protocol version that its data directory was used with, until the upgrade is finished.
//!
//! The file `protocol-version` in the data directory has the version that the node speaks unless a setting names one.
//! Releases before 0.1.2 neither write nor read it; their version is inferred from the journal.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, anyhow};
use waltz_admin::node::data_directory::journal_directory;
use waltz_admin::values::parse_protocol_version;
use waltz_core::journal::HeaderVersion;
use waltz_core::node::Recovered;
use waltz_core::planted::Planted;
use waltz_core::text;
use waltz_core::wire::Version;
use waltz_runtime::journal::peek;
use waltz_runtime_tokio::ReadOnlyDisk;

use super::limits;
use crate::config::Settings;

const FILE: &str = "protocol-version";
/// The flag by which a process knows that it has restarted itself.
const RESTARTED: &str = "--restarted-on=";

/// The protocol version of this start.
#[derive(Debug, Clone, Copy)]
pub(super) struct Choice {
    pub(super) speaks: Version,
    /// Whether the data directory holds the node back, and no setting.
    pub(super) awaits_upgrade: bool,
}

impl Choice {
    /// Reads the data directory, and changes nothing.
    pub(super) fn make(settings: &Settings) -> anyhow::Result<Self> {
        let data = &settings.node.data;
        let set = settings.node.protocol_version.map(|set| set.0);
        let used = used_version(settings)
            .with_context(|| format!("could not use the data directory {}", data.display()))?;
        let speaks = match (set, used) {
            (Some(set), Some((HeaderVersion::Five | HeaderVersion::Six, used)))
                if set < Version::LOGS =>
            {
                tracing::warn!(
                    "--protocol-version {set} (node.protocol_version) is ignored, because this data directory is \
                     at version {used}: named logs would not be served, and no release of version {set} can open it"
                );
                used
            }
            (Some(speaks), _) => return Ok(Self { speaks, awaits_upgrade: false }),
            // Archiving by nodes is turned on only once all of them are upgraded.
            (None, Some((_, used)))
                if used >= Version::QUERIES || settings.archive.keep.is_none() =>
            {
                used
            }
            (None, _) => Version::NEWEST,
        };
        Ok(Self { speaks, awaits_upgrade: speaks < Version::NEWEST })
    }

    /// Records the choice, once the data directory is open. After a start with the setting, leaving it out finishes
    /// the upgrade.
    pub(super) fn record(self, data: &Path) {
        let next = if self.awaits_upgrade { self.speaks } else { Version::NEWEST };
        // A node has to start on a full disk too.
        if read(data).ok().flatten() != Some(next)
            && let Err(error) = write(data, next)
        {
            tracing::warn!("could not write {}: {error}", data.join(FILE).display());
        }
        if self.awaits_upgrade {
            tracing::warn!(
                "this node stays at protocol version {next}, so that the older release can still open its data. \
                 Once all nodes run this release, finish with `waltz admin cluster upgrade`"
            );
        }
    }
}

/// The format of the journal and the version that it was used with, unless it is new.
fn used_version(settings: &Settings) -> anyhow::Result<Option<(HeaderVersion, Version)>> {
    let directory = journal_directory(&settings.node.data);
    if !directory.is_dir() {
        return Ok(None);
    }
    let mut disk = ReadOnlyDisk::open(directory)?;
    let Some(format) = peek(&mut disk, None)?.map(|header| header.version) else { return Ok(None) };
    // After a rollback, a release that does not know the file may have written a newer format.
    if let Some(recorded) = read(&settings.node.data)?
        .filter(|recorded| HeaderVersion::of_protocol(*recorded) >= format)
    {
        return Ok(Some((format, recorded)));
    }
    let mut recovered = Recovered::new(limits(&settings.limits), Planted::NONE);
    peek(&mut disk, Some(&mut recovered))?;
    Ok(Some((format, recovered.version_of_older_release(format))))
}

fn read(data: &Path) -> anyhow::Result<Option<Version>> {
    let bytes = match fs::read(data.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let text = text::decode(&bytes).map_err(|error| error.to_string());
    let version = text.and_then(|text| parse_protocol_version(text.trim()));
    version
        .map(Some)
        .map_err(|reason| anyhow!("its file `{FILE}` is damaged or from a newer release: {reason}"))
}

fn write(data: &Path, version: Version) -> io::Result<()> {
    let draft = data.join(format!("{FILE}.new"));
    let mut file = File::create(&draft)?;
    writeln!(file, "{version}")?;
    file.sync_all()?;
    fs::rename(draft, data.join(FILE))?;
    File::open(data)?.sync_all()
}

/// Replaces this process by one that speaks the newest version, with the same process id and port. It returns only if
/// that fails.
pub(super) fn restart(data: &Path, listen: SocketAddr) -> anyhow::Error {
    if let Err(error) = write(data, Version::NEWEST) {
        tracing::error!(
            "the node is not upgraded: could not write {}: {error}",
            data.join(FILE).display()
        );
    }
    let mut arguments =
        std::env::args_os().filter(|one| !one.as_encoded_bytes().starts_with(RESTARTED.as_bytes()));
    let name = arguments.next().unwrap_or_default();
    // The program's file may have been replaced since it was started.
    let program = std::env::current_exe()
        .ok()
        .filter(|path| path.exists())
        .unwrap_or_else(|| name.clone().into());
    waltz_admin::command::logging::flush(super::stop::FLUSH_TIME);
    let error =
        Command::new(program).arg0(name).args(arguments).arg(format!("{RESTARTED}{listen}")).exec();
    anyhow::Error::from(error)
        .context("the node could not restart itself for the upgrade: start it again")
}
