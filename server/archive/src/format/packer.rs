//! Compresses the blocks of archive objects on a background thread, in CPU time that appends don't use.
//!
//! The thread has the lowest priority, so a busy machine may starve it. Writers therefore never wait for it, and they
//! allocate its output buffers. A writer that needs a block before it is ready compresses the block itself.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, Weak};
use std::{io, mem, thread};

use waltz_core::record::parse;
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::compress_bound;

/// The fastest ordinary level, as the archiver shares its processors with appends.
const LEVEL: i32 = 1;
/// So many blocks wait for the thread at most.
const WAITING: usize = 256;

/// A handle to the compression thread. The default value has no thread, so writers compress all blocks themselves.
#[derive(Debug, Clone, Default)]
pub struct Packer(Option<SyncSender<Weak<Packing>>>);

/// A block on its way.
#[derive(Debug)]
pub(crate) struct Packing {
    pub(crate) records: Vec<u8>,
    pub(crate) count: u32,
    /// Empty until the thread has packed it.
    packed: Mutex<Vec<u8>>,
}

/// What a thread needs to pack.
pub(crate) struct Press {
    compressor: Compressor<'static>,
    decompressor: Decompressor<'static>,
    unpacked: Vec<u8>,
}

impl Packer {
    /// Starts its thread, which calls `step_back` to lower its priority and ends with the last clone.
    ///
    /// # Errors
    /// When the system refuses a thread.
    pub fn start(step_back: fn()) -> io::Result<Self> {
        let (sender, blocks) = sync_channel::<Weak<Packing>>(WAITING);
        thread::Builder::new().name("packer".to_owned()).spawn(move || {
            let mut press = Press::new();
            step_back();
            for block in blocks.iter().filter_map(|block| block.upgrade()) {
                if let Ok(mut packed) = block.packed.lock() {
                    press.pack_into(&block, &mut packed);
                }
            }
        })?;
        Ok(Self(Some(sender)))
    }

    /// Has so many records packed. What it returns is the only claim to them.
    pub(crate) fn begin(&self, records: Vec<u8>, count: u32) -> Arc<Packing> {
        let room = self.0.as_ref().map_or(0, |_| compress_bound(records.len()));
        let block = Arc::new(Packing { records, count, packed: Vec::with_capacity(room).into() });
        if let Some(thread) = &self.0 {
            // A thread that is so far behind would not get to it in time.
            let _ = thread.try_send(Arc::downgrade(&block));
        }
        block
    }

    /// How many blocks a writer leaves to it at a time.
    pub(crate) fn lead(&self) -> usize {
        self.0.as_ref().map_or(0, |_| WAITING / 8)
    }
}

impl Packing {
    /// Takes what the thread has made of it, if that is ready.
    pub(crate) fn take(&self) -> Option<Vec<u8>> {
        let packed = self.packed.try_lock().ok().filter(|packed| !packed.is_empty());
        packed.map(|mut packed| mem::take(&mut *packed))
    }
}

impl Press {
    pub(crate) fn new() -> Self {
        let compressor = Compressor::new(LEVEL).expect("zstd has this level");
        let decompressor = Decompressor::new().expect("zstd needs no dictionary");
        Self { compressor, decompressor, unpacked: Vec::new() }
    }

    pub(crate) fn pack(&mut self, block: &Packing) -> Vec<u8> {
        let mut packed = Vec::with_capacity(compress_bound(block.records.len()));
        self.pack_into(block, &mut packed);
        packed
    }

    /// It also unpacks the block and checks its records, so an object that is read back as it was written is valid.
    fn pack_into(&mut self, Packing { records, count, .. }: &Packing, packed: &mut Vec<u8>) {
        self.compressor.compress_to_buffer(records, packed).expect("zstd takes any bytes");
        self.unpacked.clear();
        self.unpacked.reserve(records.len());
        let length = self.decompressor.decompress_to_buffer(packed, &mut self.unpacked).ok();
        let parsed = parse(&self.unpacked).try_fold(0, |parsed, record| record.map(|_| parsed + 1));
        let found = (length, parsed.ok());
        assert_eq!(found, (Some(records.len()), Some(*count)), "a block unpacks to its records");
        thread::yield_now();
    }
}

#[cfg(test)]
mod tests {
    use waltz_core::id::TransactionId;
    use waltz_core::record::RecordView;

    use super::*;
    use crate::format::object::ObjectWriter;
    use crate::testing::{LOG, record, test_object};

    #[test]
    fn an_object_is_the_same_whether_the_thread_helps_or_never_runs() {
        let ids = 0..300_000;
        let alone = test_object(ids.clone());
        let starve = || loop {
            thread::park();
        };
        for packer in [Packer::start(|| ()).unwrap(), Packer::start(starve).unwrap()] {
            let lead = packer.lead() as u64;
            let mut writer = ObjectWriter::packed_by(packer, LOG, TransactionId::FIRST);
            ids.clone().for_each(|id| writer.push(&RecordView::parse(&record(id)).unwrap().0));
            assert!(writer.unpacked_bytes() > (lead + 2) << 17, "more blocks than may wait");
            assert!(writer.end().unwrap() == alone);
        }
    }

    #[test]
    fn the_thread_packs_what_it_is_given() {
        let block = Packer::start(|| ()).unwrap().begin(record(7).to_vec(), 1);
        let packed = std::iter::repeat_with(|| block.take()).flatten().next().unwrap();
        assert_eq!(zstd::bulk::decompress(&packed, 1000).unwrap(), record(7));
    }

    #[test]
    #[should_panic(expected = "a block unpacks to its records")]
    fn a_record_that_has_changed_in_memory_is_not_packed() {
        let mut records = record(7).to_vec();
        *records.last_mut().unwrap() ^= 1;
        Press::new().pack(&Packer::default().begin(records, 1));
    }
}
