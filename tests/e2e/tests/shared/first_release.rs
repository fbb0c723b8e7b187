//! Locates and unpacks the sample data written by 0.1.0 (01b2313).

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The blocks that chunks of files are named by, in bytes.
const BLOCK: u64 = 4096;

pub(crate) fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/program/old_data").join(name)
}

/// A data directory, put together from its chunks: its files end with the last one.
pub(crate) fn data(from: &str, to: &Path) {
    let journal = to.join("journal");
    fs::create_dir_all(&journal).unwrap();
    for pieces in entries(&sample(from).join("journal")) {
        let file = File::create(journal.join(pieces.file_name().unwrap())).unwrap();
        for piece in entries(&pieces) {
            let block: u64 = piece.file_name().unwrap().to_str().unwrap().parse().unwrap();
            file.write_all_at(&fs::read(&piece).unwrap(), block * BLOCK).unwrap();
        }
    }
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect()
}
