//! Tests the journal format against golden files, and tests the decoding of corrupt and malformed bytes.

use bytes::Bytes;
use proptest::prelude::*;
use waltz_protocol::id::{
    ClusterKey, CreationId, Epoch, Incarnation, Mark, NodeId, PartitionId, ReplicaSet, SessionId,
    SetVersion, StorageId, TransactionId,
};
use waltz_protocol::log::SetChange;
use waltz_protocol::planted::Planted;

use super::batch::BatchHeader;
use super::decode::Contents;
use super::*;

const SEGMENT_BYTES: u32 = 64 << 10;

fn header() -> SegmentHeader {
    SegmentHeader {
        version: HeaderVersion::default(),
        layout: Layout::new(SEGMENT_BYTES).expect("a valid size"),
        cluster: ClusterKey(0x1122_3344_5566_7788),
        node: NodeId(3),
        storage: StorageId(0x0102_0304_0506_0708),
        segment: 2,
        incarnation: Incarnation(5),
        nonce: 0xa0a1_a2a3_a4a5_a6a7,
        first_batch: 9,
        first_segment: 1,
        previous: Some(Previous {
            segment: 1,
            end: SegmentEnd { offset: 0x8000, chain: 0xdead_beef, next_batch: 9 },
        }),
        replay_from: None,
    }
}

fn records(first: u64, body: &'static [u8]) -> Entry {
    let session = SessionId { epoch: Epoch(4), server: NodeId(3), nonce: 6 };
    let head = EntryHead::Records {
        partition: PartitionId(1),
        session,
        first: TransactionId(first),
        count: 1,
        low_water: Mark::NONE,
    };
    Entry { head, body: Bytes::from_static(body) }
}

fn create() -> Entry {
    let set = SetChange::initial(SetVersion::FIRST, ReplicaSet(Vec::new()));
    let head = EntryHead::Create { partition: PartitionId(1), creation: CreationId(7), set };
    Entry { head, body: Bytes::new() }
}

fn batch(entries: impl IntoIterator<Item = Entry>) -> Batch {
    let mut batch = Batch::default();
    for entry in entries {
        batch.push(entry, header().layout).expect("it is short");
    }
    batch
}

/// A segment as it would be on the disk.
fn segment(batches: Vec<Batch>) -> Vec<u8> {
    let mut segment = vec![0; SEGMENT_BYTES as usize];
    write(&mut segment, &header(), batches);
    segment
}

/// Writes a segment over what is there.
fn write(segment: &mut [u8], header: &SegmentHeader, batches: Vec<Batch>) {
    let mut put = |offset: usize, bytes: &[u8]| {
        segment[offset..offset + bytes.len()].copy_from_slice(bytes);
    };
    put(0, &header.encode());
    put(header.layout.copy_offset() as usize, &header.encode());
    let mut writer = SegmentWriter::new(header);
    for batch in batches {
        let encoded = writer.place(batch).expect("it fits");
        put(encoded.offset as usize, &encoded.slices.concat());
        put(encoded.seal_offset as usize, &encoded.seal);
    }
}

/// A hex dump with 16 bytes per line that omits all-zero lines.
fn dump(bytes: &[u8]) -> String {
    let lines = bytes.chunks(16).enumerate().filter(|(_, line)| line.iter().any(|&b| b != 0));
    let line =
        |(index, line): (usize, &[u8])| format!("{:05x} {}\n", index * 16, hex::encode(line));
    lines.map(line).collect()
}

/// A segment of this format version with two fixed batches, for comparison with the golden files.
fn pinned(version: HeaderVersion) -> (SegmentHeader, Vec<u8>) {
    let header = SegmentHeader { version, replay_from: Some(0x0201), ..header() };
    let batches = vec![batch([create(), records(0, b"first")]), batch([records(1, b"second")])];
    let mut segment = vec![0; SEGMENT_BYTES as usize];
    write(&mut segment, &header, batches);
    (header, segment)
}

/// A difference from the golden files is a format change. Existing journals would become unreadable, so it needs a new
/// version in the segment header.
#[test]
fn every_format_version_matches_its_golden_file() {
    assert_eq!(dump(&pinned(HeaderVersion::Three).1), include_str!("golden/version-3.txt"));
    assert_eq!(dump(&pinned(HeaderVersion::Four).1), include_str!("golden/version-4.txt"));
    assert_eq!(dump(&pinned(HeaderVersion::Five).1), include_str!("golden/version-5.txt"));
    assert_eq!(dump(&pinned(HeaderVersion::Six).1), include_str!("golden/version-6.txt"));
}

#[test]
fn segments_of_every_supported_version_are_readable() {
    for version in
        [HeaderVersion::Three, HeaderVersion::Four, HeaderVersion::Five, HeaderVersion::Six]
    {
        let (header, segment) = pinned(version);
        let read = SegmentHeader::decode(&segment).expect("it is sound");
        assert_eq!(read, header);
        let mut scan = SegmentScan::new(read, segment.into(), None);
        let mut entries = 0;
        while let Some(batch) = scan.next_batch().expect("every entry is known") {
            entries += batch.entries.len();
        }
        assert_eq!((entries, scan.torn(), scan.suspect()), (3, None, None));
    }
}

/// An entry as it was found.
#[derive(Debug, Clone, PartialEq)]
struct ScannedEntry {
    head: EntryHead,
    place: Option<Place>,
    body: Vec<u8>,
    is_damaged: bool,
}

impl From<FoundEntry<'_>> for ScannedEntry {
    fn from(entry: FoundEntry<'_>) -> Self {
        let FoundEntry { head, place, body, is_damaged } = entry;
        Self { head, place, body: body.to_vec(), is_damaged }
    }
}

/// All batches of a segment, and the scan at its end.
fn scan(
    segment: &[u8],
    end: Option<SegmentEnd>,
) -> (Vec<Vec<ScannedEntry>>, Vec<Damage>, SegmentScan) {
    let mut scan = SegmentScan::new(header(), Bytes::copy_from_slice(segment), end);
    let mut batches = Vec::new();
    let mut damaged = Vec::new();
    while let Some(batch) = scan.next_batch().expect("all kinds of entries are known") {
        batches.push(batch.entries.into_iter().map(ScannedEntry::from).collect());
        damaged.extend(batch.damage);
    }
    (batches, damaged, scan)
}

#[test]
fn batches_round_trip() {
    let bytes =
        segment(vec![batch([create(), records(0, b"first")]), batch([records(1, b"last")])]);
    let (batches, damaged, scan) = scan(&bytes, None);
    let [first, second] = &batches[..] else { panic!("two batches") };
    assert_eq!((&first[0].head, first[0].place), (&create().head, None));
    let place = first[1].place.expect("records have a body");
    let body = place.offset as usize..(place.offset + place.length) as usize;
    assert_eq!(
        (place.segment, &bytes[body], &first[1].body[..]),
        (2, &b"first"[..], &b"first"[..])
    );
    assert_eq!((second.len(), &second[0].body[..]), (1, &b"last"[..]));
    assert_eq!((damaged.len(), scan.torn(), scan.suspect()), (0, None, None));
    assert_eq!(scan.end().next_batch, 11);
    let rewrite = scan.rewrite().expect("there is a last batch");
    for (offset, written) in
        [(rewrite.offset, &rewrite.batch), (rewrite.seal_offset, &rewrite.seal)]
    {
        assert_eq!(bytes[offset as usize..][..written.len()], written[..], "the same bytes again");
    }
}

#[test]
fn a_corrupt_batch_is_decoded_from_its_seal_and_rewritten_unchanged() {
    let entries = || batch([create(), records(0, b"first"), records(1, b"second")]);
    let intact = segment(vec![entries(), entries()]);
    let (written, _, whole) = scan(&intact, None);
    let mut bytes = intact.clone();
    let place = written[1][2].place.expect("records have a body");
    bytes[place.offset as usize] ^= 1;
    let (found, damaged, scan) = scan(&bytes, None);
    assert_eq!((scan.end(), scan.suspect(), scan.torn()), (whole.end(), None, None));
    assert_eq!((&found[0], &found[1][..2]), (&written[0], &written[1][..2]));
    let expected = ScannedEntry { body: Vec::new(), is_damaged: true, ..written[1][2].clone() };
    assert_eq!(found[1][2], expected);
    let [damage] = &damaged[..] else { panic!("one batch is damaged") };
    assert_eq!(damage.evidence, Evidence::Seal);
    assert_eq!(damage.lost, Lost::Bodies { damaged: 1, entries: 3 });
    let rewrite = scan.rewrite().expect("there is a last batch");
    for (offset, written) in
        [(rewrite.offset, &rewrite.batch), (rewrite.seal_offset, &rewrite.seal)]
    {
        assert_eq!(bytes[offset as usize..][..written.len()], written[..], "the same bytes again");
    }
}

#[test]
fn a_segment_whose_end_contradicts_the_next_header_is_suspect() {
    let bytes = segment(vec![batch([create()]), batch([records(1, b"second")])]);
    let (_, _, whole) = scan(&bytes, None);
    let ends = [
        SegmentEnd { offset: whole.end().offset + 4096, ..whole.end() },
        SegmentEnd { offset: whole.end().offset - 4096, ..whole.end() },
        SegmentEnd { offset: 0, ..whole.end() },
        SegmentEnd { offset: u32::MAX, ..whole.end() },
        SegmentEnd { chain: !whole.end().chain, ..whole.end() },
        SegmentEnd { next_batch: 99, ..whole.end() },
        SegmentEnd { next_batch: 10, ..whole.end() },
    ];
    for end in ends {
        let (_, damaged, scan) = scan(&bytes, Some(end));
        let damage = scan.suspect().unwrap_or_else(|| panic!("{end:?} was accepted"));
        assert_eq!((damage.evidence, damage.lost), (Evidence::LaterSegment, Lost::Unknown));
        assert_eq!(damaged, []);
    }
}

/// A segment written over a segment of an earlier incarnation, which had more batches.
fn recycled() -> Bytes {
    let batches = |count| (0..count).map(|n| batch([records(n, b"some")])).collect();
    let former = SegmentHeader { segment: 1, incarnation: Incarnation(4), ..header() };
    let mut segment = vec![0; SEGMENT_BYTES as usize];
    write(&mut segment, &former, batches(3));
    write(&mut segment, &header(), batches(1));
    Bytes::from(segment)
}

#[test]
fn stale_batches_of_an_earlier_incarnation_are_ignored() {
    let (batches, _, _) = scan(&recycled(), None);
    assert_eq!(batches.len(), 1);
}

#[test]
fn a_batch_refuses_entries_beyond_its_size_limit_except_the_first() {
    let layout = header().layout;
    let mut batch = Batch::default();
    let entry = || records(7, &[1; 5000]);
    while batch.push(entry(), layout).is_ok() {}
    let length = batch.bytes();
    let before = batch.clone();
    assert!((5000..=SEGMENT_BYTES as usize / 4).contains(&length));
    assert!(batch.push(entry(), layout).is_err());
    assert_eq!(batch, before, "what is not taken leaves nothing behind");
    assert!(Batch::default().push(records(0, &[1; 60_000]), layout).is_ok());
}

proptest! {
    /// Whichever bytes of a segment are overwritten, the scan finds the earlier entries unchanged, and never finds an
    /// entry that was not written.
    #[test]
    fn overwritten_bytes_never_yield_a_wrong_entry(
        at in 4096..SEGMENT_BYTES as usize,
        bytes in proptest::collection::vec(any::<u8>(), 1..6000),
    ) {
        let batches = (0..8).map(|n| batch([create(), records(n, &[3; 700])])).collect();
        let intact = segment(batches);
        let (written, damaged, _) = scan(&intact, None);
        prop_assert_eq!((written.len(), damaged.len()), (8, 0));
        let mut changed = intact.clone();
        let end = changed.len().min(at + bytes.len());
        changed[at..end].copy_from_slice(&bytes[..end - at]);
        let (found, damaged, scan) = scan(&changed, None);
        // If the last batch is destroyed without a trace, it counts as torn.
        let is_cut = scan.torn().is_some_and(|torn| torn.number == 16);
        prop_assert!(found.len() == 8 || scan.suspect().is_some() || is_cut);
        for (found, written) in found.iter().flatten().zip(written.iter().flatten()) {
            prop_assert_eq!(&found.head, &written.head);
            prop_assert_eq!(found.place, written.place);
            let touches = |place: Place| {
                (place.offset as usize) < end && (place.offset + place.length) as usize > at
            };
            prop_assert!(!found.is_damaged || found.place.is_some_and(touches));
            prop_assert!(found.is_damaged || found.body == written.body);
        }
        prop_assert!(damaged.len() <= 3);
    }

    /// Wrong lengths are refused, even with valid checksums.
    #[test]
    fn wrong_lengths_are_refused_despite_a_valid_checksum(
        length in any::<u32>(),
        entries in prop_oneof![0..4_u32, any::<u32>()],
        table in prop_oneof![0..200_u32, any::<u32>()],
        seal_offset in any::<u32>(),
        seal_length in any::<u32>(),
        filling in any::<u8>(),
    ) {
        let segment_header = header();
        let mut segment = segment(Vec::new());
        let identity = segment_header.identity();
        let start = segment_header.start();
        let header = BatchHeader {
            number: start.next_batch,
            offset: start.offset,
            length,
            entries,
            table,
            seal_offset,
            seal_length,
            previous: start.chain,
        };
        let at = start.offset as usize;
        segment[at..].fill(filling);
        header.encode(identity, &mut segment[at..at + 64]);
        let limit = segment_header.layout.data().end;
        let contents = Contents::new(&segment_header, identity, &segment, Planted::NONE);
        let decoded = contents.batch(start, limit);
        prop_assert!(decoded.is_err_and(|fault| fault != BatchFault::Header));
    }
}
