//! Writes the output files of `waltz-sim`: HTML traces and the nodes' flight recordings.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::Path;

use waltz_sim_tests::{Outcome, Request};
use waltz_trace_viewer::Told;

/// Writes runs as a page. `replay` names the command that repeats one.
pub(crate) fn write_page(
    path: &Path,
    runs: &[(Request, Outcome)],
    replay: impl Fn(&Request) -> String,
) -> Result<(), String> {
    let heads: Vec<_> = runs.iter().map(|(request, _)| (title(request), replay(request))).collect();
    let told = heads.iter().zip(runs).filter_map(|((title, command), (_, outcome))| {
        Some(Told { title, command, chronicle: outcome.timeline.as_ref()? })
    });
    let written = File::create(path).and_then(|file| {
        let mut file = BufWriter::new(file);
        waltz_trace_viewer::write_page(&mut file, &told.collect::<Vec<_>>())?;
        file.flush()
    });
    written.map_err(|error| format!("could not write {}: {error}", path.display()))
}

fn title(request: &Request) -> String {
    match request.overrides.to_string() {
        changes if changes.is_empty() => format!("seed {}", request.seed),
        changes => format!("seed {} with {changes}", request.seed),
    }
}

/// Writes each node's recording to a file of its name.
pub(crate) fn write_recordings(
    directory: &Path,
    recordings: &BTreeMap<String, Vec<u8>>,
) -> Result<(), String> {
    let write = |path: &Path, bytes: &[u8]| {
        let written = fs::create_dir_all(directory).and_then(|()| fs::write(path, bytes));
        written.map_err(|error| format!("could not write {}: {error}", path.display()))
    };
    let files = recordings.iter().map(|(name, bytes)| (directory.join(name), bytes));
    files.into_iter().try_for_each(|(path, bytes)| write(&path, bytes))
}
