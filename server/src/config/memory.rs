//! Lowers the default sizes of caches and buffers until all shards together fit the memory limit of the process.
//!
//! All defaults shrink by the same factor. A size that was set explicitly stays, and does not change the others.

use super::{Bytes, Key, Loaded, MemoryLimit, Settings, keys, layers};

/// Caches and buffers get one part in so many of the limit. The rest is for what no key bounds, such as lock tables and
/// the index of records, and for the page cache, which a cgroup counts as well.
const PARTS: u64 = 2;
const MIB: u64 = 1 << 20;

/// A key that sizes a cache or a buffer.
struct Pool {
    key: &'static str,
    size: fn(&mut Settings) -> &mut Bytes,
    /// How many times a process with these settings and so many shards has it.
    copies: fn(&Settings, u64) -> u64,
}

const POOLS: [Pool; 7] = [
    Pool {
        key: "archive.read_memory",
        size: |settings| &mut settings.archive.read_memory,
        // One cache has records, and one the index.
        copies: |settings, shards| if settings.archive.url.is_some() { 2 * shards } else { 0 },
    },
    Pool {
        key: "archive.write_memory",
        size: |settings| &mut settings.archive.write_memory,
        copies: |settings, shards| if settings.archive.keep.is_some() { shards } else { 0 },
    },
    Pool {
        key: "storage.index_memory",
        size: |settings| &mut settings.storage.index_memory,
        copies: |_, shards| shards,
    },
    Pool {
        key: "storage.history_memory",
        size: |settings| &mut settings.storage.history_memory,
        copies: |_, shards| shards,
    },
    Pool { key: "limits.incoming", size: |all| &mut all.limits.incoming, copies: |_, _| 1 },
    Pool { key: "limits.recent", size: |all| &mut all.limits.recent, copies: |_, _| 1 },
    Pool {
        key: "kafka.read_memory",
        size: |settings| &mut settings.kafka.read_memory,
        copies: |settings, _| settings.kafka.listen.is_some().into(),
    },
];

/// The defaults that were lowered for a memory limit.
#[derive(Debug, Clone)]
pub(super) struct Lowered {
    limit: MemoryLimit,
    /// Keys and their sizes in MiB.
    sizes: Vec<(&'static str, u64)>,
}

impl Lowered {
    /// The value and the origin of a key, if its default was lowered.
    pub(super) fn effective(&self, key: &Key) -> Option<(String, String)> {
        let (_, size) = self.sizes.iter().find(|(path, _)| *path == key.path())?;
        Some((format!("\"{size}M\""), format!("default for a memory limit of {}", self.limit)))
    }
}

/// Whether the default of a key depends on the memory limit.
pub(super) fn follows_limit(key: &Key) -> bool {
    POOLS.iter().any(|pool| pool.key == key.path())
}

impl Loaded {
    /// Lowers the default sizes of caches and buffers for a process with this limit and so many shards.
    pub fn fit_memory(&mut self, limit: MemoryLimit, shards: u64) {
        let mut defaults = super::build(vec![layers::defaults()], Vec::new())
            .expect("the defaults are valid")
            .settings;
        let pools = POOLS.iter().map(|pool| {
            (pool, (pool.size)(&mut defaults).0 / MIB, (pool.copies)(&self.settings, shards))
        });
        let pools: Vec<_> = pools.filter(|(.., copies)| *copies > 0).collect();
        let wanted: u64 = pools.iter().map(|(_, default, copies)| default * copies).sum();
        let budget = limit.bytes / PARTS / MIB;
        let mut sizes = Vec::new();
        for (pool, default, _) in pools {
            if budget < wanted && self.is_default(pool.key) {
                let size = (default * budget / wanted).max(1);
                *(pool.size)(&mut self.settings) = Bytes(size * MIB);
                sizes.push((pool.key, size));
            }
        }
        self.lowered = Some(Lowered { limit, sizes });
    }

    /// A line for the node's log about the memory limit and the defaults that follow from it.
    pub fn describe_memory(&self) -> String {
        let Some(Lowered { limit, sizes }) = &self.lowered else {
            return "the memory limit is unknown; no default size was lowered".to_owned();
        };
        let sizes: Vec<_> = sizes.iter().map(|(key, size)| format!("{key} = {size}M")).collect();
        match sizes.is_empty() {
            true => format!("the memory limit is {limit}; no default size was lowered"),
            false => format!("the memory limit is {limit}; lowered defaults: {}", sizes.join(", ")),
        }
    }

    fn is_default(&self, path: &str) -> bool {
        let key = keys().find(|key| key.path() == path).expect("every pool has a key");
        layers::at(&self.layered.cache, key).and_then(config::Value::origin) == Some("default")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Flags, example, load};

    fn fitted(file: &str, limit: u64, shards: u64) -> Loaded {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("waltz.toml");
        std::fs::write(&path, file).unwrap();
        let mut loaded = load(Some(&path), std::iter::empty(), &Flags::default()).unwrap();
        loaded.fit_memory(MemoryLimit { bytes: limit * MIB, source: "memory.max".into() }, shards);
        loaded
    }

    #[test]
    fn the_defaults_of_all_shards_together_take_half_of_the_limit() {
        for (limit, shards) in [(128, 1), (512, 1), (2048, 1), (2048, 4), (16_384, 32)] {
            let file = "[archive]\nurl = \"/archive\"\nkeep = \"all\"";
            let Settings { archive, storage, limits, .. } = fitted(file, limit, shards).settings;
            let of_shard = storage.index_memory.0 + storage.history_memory.0;
            let of_shard = of_shard + 2 * archive.read_memory.0 + archive.write_memory.0;
            let all = (of_shard * shards + limits.incoming.0 + limits.recent.0) / MIB;
            assert!((limit * 2 / 5..=limit / 2).contains(&all), "{all} of {limit} MiB");
        }
    }

    #[test]
    fn an_explicit_size_wins_even_if_it_equals_the_usual_default() {
        let loaded = fitted("[storage]\nindex_memory = \"512M\"", 640, 1);
        assert_eq!(loaded.settings.storage.index_memory, Bytes(512 * MIB));
        assert_eq!(loaded.settings.storage.history_memory, Bytes(64 * MIB));
    }

    #[test]
    fn a_high_limit_raises_no_default() {
        let usual = load(None, std::iter::empty(), &Flags::default()).unwrap();
        assert_eq!(fitted("# No settings", 1 << 20, 1).effective(), usual.effective());
    }

    #[test]
    fn the_example_file_leaves_the_sizes_to_the_limit() {
        assert_eq!(fitted(&example(), 640, 1).settings, fitted("# No settings", 640, 1).settings);
    }
}
