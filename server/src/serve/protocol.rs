//! The file `protocol-version` in a data directory, which has the version to which the cluster's upgrade is finished.
//!
//! The file keeps a restarted node from accepting older peers until it has read the cluster metadata. It also prevents a
//! rollback after an upgrade is finished, because every release since 0.1.2 refuses a version that it does not know.
//! Releases 0.1.0 and 0.1.1 wrote no such file, and 0.1.2 to 0.1.5 wrote versions from 5 to 14.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use waltz_core::text;
use waltz_core::wire::Version;
use waltz_runtime::ProtocolPort;

use super::journal;

const FILE: &str = "protocol-version";

/// The file of one data directory.
#[derive(Debug)]
pub(super) struct ProtocolFile {
    data: PathBuf,
}

impl ProtocolFile {
    pub(super) fn of(data: &Path) -> Self {
        Self { data: data.to_owned() }
    }

    /// Returns the version to which the upgrade is known to be finished, and changes nothing. A node without a journal may
    /// be joining any cluster, so it begins with the lowest version whatever the file says.
    pub(super) fn finished(&self) -> anyhow::Result<Version> {
        let in_directory = || format!("could not use the data directory {}", self.data.display());
        if !journal::exists(&self.data)? {
            return Ok(Version::RELEASE_0_1);
        }
        let recorded = self.read().with_context(in_directory)?;
        Ok(recorded.unwrap_or(Version::RELEASE_0_1).max(Version::RELEASE_0_1))
    }

    fn read(&self) -> anyhow::Result<Option<Version>> {
        let bytes = match fs::read(self.data.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let damaged = || format!("its file `{FILE}` is damaged; copy it from another node");
        let text = text::decode(&bytes).with_context(damaged)?;
        let version = Version(text.trim().parse().with_context(damaged)?);
        ensure!(
            version <= Version::NEWEST,
            "a newer release has upgraded it to protocol version {version}; start the node with that release"
        );
        Ok(Some(version))
    }

    fn write(&self, version: Version) -> io::Result<()> {
        let draft = self.data.join(format!("{FILE}.new"));
        let mut file = File::create(&draft)?;
        writeln!(file, "{version}")?;
        file.sync_all()?;
        fs::rename(draft, self.data.join(FILE))?;
        File::open(&self.data)?.sync_all()
    }
}

impl ProtocolPort for ProtocolFile {
    fn record(&mut self, version: Version) {
        // A node has to run on a full disk too. At its next start it learns the version from the metadata again.
        if self.read().ok().flatten() != Some(version)
            && let Err(error) = self.write(version)
        {
            tracing::warn!("could not write {}: {error}", self.data.join(FILE).display());
        }
    }
}
