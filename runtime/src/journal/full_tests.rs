//! Tests a journal whose disk is full: the reserve has to last until space is given back.

use waltz_core::io::Ticket;
use waltz_core::journal::Entry;

use super::memory_disk::MemoryDisk;
use super::tests::{RecoveredEntries, config, control, records};
use super::{Journal, JournalConfig, JournalError};

const SEGMENT_BYTES: u32 = 4 << 20;

fn open(disk: &MemoryDisk, random: u64) -> Result<(Journal<MemoryDisk>, usize), JournalError> {
    let config = JournalConfig { segment_bytes: SEGMENT_BYTES, ..config() };
    let mut found = RecoveredEntries::default();
    let (mut journal, _) = Journal::open(disk.clone(), config, random, &mut found)?;
    make_spares(&mut journal, disk);
    Ok((journal, found.entries.len()))
}

/// Makes the spares that are wanted, as far as there is room. Whether there was.
fn make_spares(journal: &mut Journal<MemoryDisk>, disk: &MemoryDisk) -> bool {
    while journal.wants_spare() {
        match journal.request_spare().fulfil(&mut disk.clone()) {
            Ok(spare) => journal.add_spare(spare),
            Err(_) => {
                journal.on_space(true);
                return false;
            }
        }
    }
    journal.on_space(false);
    true
}

fn write(journal: &mut Journal<MemoryDisk>, ticket: u64, entry: Entry) -> Result<(), JournalError> {
    journal.write(vec![(Ticket(ticket), entry)])?;
    journal.sync().map(drop)
}

/// A journal on a disk of so many bytes, filled until a spare is wanted that there is no room for; and how
/// many entries it has.
fn full(capacity: u64) -> (MemoryDisk, Journal<MemoryDisk>, usize) {
    let disk = MemoryDisk::default();
    disk.resize(capacity);
    let (mut journal, _) = open(&disk, 1).expect("there is room");
    let mut written = 0;
    while make_spares(&mut journal, &disk) {
        write(&mut journal, written, records(written, 30_000)).expect("there is room");
        written += 1;
    }
    (disk, journal, written as usize)
}

fn remove(journal: &mut Journal<MemoryDisk>, disk: &MemoryDisk, below: u32) -> usize {
    let released = journal.release(below).expect("the disk works");
    released.iter().for_each(|one| one.remove(&mut disk.clone()).expect("it is there"));
    released.len()
}

#[test]
fn a_full_disk_opens_many_times_and_still_gives_segments_back() {
    // Whatever is left beside whole segments.
    for rest in [0, 100 << 10, 3 << 20] {
        let (disk, journal, mut written) = full(8 * u64::from(SEGMENT_BYTES) + rest);
        drop(journal);
        for random in 0..30 {
            let (mut journal, found) = open(&disk, random).expect("it opens");
            assert_eq!(found, written, "opening {random} with {rest} bytes left");
            write(&mut journal, 1, control(1)).expect("there is a reserve");
            written += 1;
        }
        let (mut journal, _) = open(&disk, 99).expect("it opens");
        assert!(!make_spares(&mut journal, &disk), "it is full");
        let before = disk.bytes();
        assert!(remove(&mut journal, &disk, u32::MAX) > 30);
        assert!(disk.bytes() < before / 2 && make_spares(&mut journal, &disk));
    }
}

#[test]
fn the_reserve_has_room_for_a_segment_of_moved_records() {
    let (disk, mut journal, _) = full(8 * u64::from(SEGMENT_BYTES));
    for number in 0..u64::from(SEGMENT_BYTES) / 30_000 {
        write(&mut journal, number, records(number, 30_000)).expect("there is a reserve");
    }
    assert!(remove(&mut journal, &disk, u32::MAX) > 3);
    assert!(make_spares(&mut journal, &disk));
}

#[test]
fn what_is_to_be_given_up_goes_with_the_next_segment_of_any_kind() {
    let (disk, mut journal, _) = full(4 * u64::from(SEGMENT_BYTES));
    disk.resize(0);
    let mut released = journal.release(2).expect("that is no failure");
    let mut number = 0;
    while released.is_empty() {
        write(&mut journal, number, records(number, 30_000)).expect("there is a reserve");
        released = journal.take_released();
        number += 1;
    }
    assert_eq!(released.len(), 1);
}
