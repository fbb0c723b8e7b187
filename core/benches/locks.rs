//! Measures lock tables with full windows: the cost of one append's locks.

use std::hint::black_box;

use bytes::BytesMut;
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use waltz_core::id::{ClientId, Generation, Mark, PartitionId, ReqId, TransactionId};
use waltz_core::limits::Limits;
use waltz_core::locks::{LockId, LockKind, LockTable, LockWindow};
use waltz_core::record::{Labels, NewRecord, RecordView};
use waltz_core::time::Random;

const WRITES: usize = 4;
/// Together their tables are larger than a core's cache.
const PARTITIONS: usize = 8;
const KINDS_OF_RECORDS: usize = 1 << 17;

fn encoded(random: &mut Random, locks: u64) -> BytesMut {
    let locks =
        [0; WRITES].map(|_| (LockKind::Write, LockId::new("account", random.bits() % locks)));
    let record = NewRecord {
        req_id: ReqId {
            client: ClientId(1),
            generation: Generation(1),
            partition: PartitionId(0),
            sequence: 0,
        },
        header: 0,
        computed_at: Mark::before(TransactionId(u64::MAX - 1)),
        locks: &locks,
        labels: Labels::NONE,
        data: &[],
    };
    let mut bytes = BytesMut::new();
    record.encode(&Limits::default(), &mut bytes).expect("within the limits");
    bytes
}

fn check_and_note(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("locks/check_and_note");
    group.throughput(Throughput::Elements(1));
    for (name, locks) in
        [("16 locks", 16), ("10,000 locks", 10_000), ("a million locks", 1_000_000)]
    {
        let mut random = Random::new(1);
        let buffers: Vec<_> = (0..KINDS_OF_RECORDS).map(|_| encoded(&mut random, locks)).collect();
        let records: Vec<_> =
            buffers.iter().map(|bytes| RecordView::parse(bytes).expect("just encoded").0).collect();
        let table = LockTable::new(LockWindow::default(), Mark::NONE);
        let mut tables: Vec<_> = (0..PARTITIONS).map(|_| table.clone()).collect();
        let mut appends = 0_usize;
        group.bench_function(name, |bencher| {
            bencher.iter(|| {
                // Servers take many records of a partition in a row.
                let partition = appends / 256 % PARTITIONS;
                let round = appends / 256 / PARTITIONS;
                let id = TransactionId((round * 256 + appends % 256) as u64);
                let record = &records[(id.0 as usize + partition * 999) % KINDS_OF_RECORDS];
                black_box(tables[partition].check(record)).expect("computed at the end of the log");
                tables[partition].note(id, record);
                appends += 1;
            });
        });
    }
    group.finish();
}

criterion_group!(benches, check_and_note);
criterion_main!(benches);
