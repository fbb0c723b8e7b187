//! Tests the limit on the records of a frame, which bundles would otherwise get around.

use waltz_core::id::Mark;
use waltz_core::limits::Limits;
use waltz_core::record::{Encoding, Labels, NewRecord, RunWriter};

use crate::rig::{Mounted, Rig};

/// Each would be refused by itself, in a reply many times as long.
#[test]
#[should_panic(expected = "the client heard Refused(Protocol)")]
fn a_frame_of_very_many_records_ends_its_connection() {
    let mut rig = Rig::new(1);
    let client = Mounted::new(&mut rig);
    let mut run = RunWriter::new(Encoding::Bundled);
    for sequence in 0..=131_072 {
        let req_id = client.req_id(sequence);
        let computed_at = Mark::NONE;
        let header = 0;
        let locks = &[][..];
        let labels = Labels::NONE;
        let data = &[][..];
        let record = NewRecord { req_id, header, computed_at, locks, labels, data };
        run.push_new(&record, &Limits::default()).expect("it is small");
    }
    let run = run.finish(client.session).expect("it has records");
    client.send(&mut rig, run.count, run.bytes);
}
