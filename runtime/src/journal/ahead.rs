//! Writes zeros ahead of the journal's write positions, to keep most syncs fast.
//!
//! The blocks of a new segment are only preallocated. The sync after the first write to a block must also write file
//! system metadata, which takes longer than the data. So an occasional write is padded with zeros, and the following
//! writes go to blocks that are already initialized.
//!
//! Replicas write the same data at about the same time. Each node pads at different offsets, so a commit, which needs
//! only a quorum, does not have to wait for the slow syncs.

use bytes::Bytes;
use waltz_core::id::NodeId;
use waltz_core::journal::{BLOCK_BYTES, Layout};

/// How much of an area is written ahead at a time: of 32 MiB, 224 KiB for batches. More would make single
/// syncs slow, less would make more of them write records.
const SHARE: u32 = 128;

/// Writes that are as long have no zeros after them, which would take longer than the records of the file system.
const LONG_BYTES: u32 = 56 << 10;

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// How far the areas of a segment were written.
#[derive(Debug)]
pub(super) struct Ahead {
    /// Ascending: the lanes of seals, and the batches.
    areas: [Area; 3],
}

#[derive(Debug)]
struct Area {
    /// Blocks before this were written.
    written_to: u32,
    end: u32,
    /// Zeros reach up to a place that is a multiple of this, plus `phase`.
    step: u32,
    phase: u32,
}

impl Ahead {
    /// Nothing was written.
    pub(super) fn new(node: NodeId, layout: Layout) -> Self {
        let areas = [layout.lane(0), layout.lane(1), layout.data()];
        let areas = areas.map(|area| {
            let blocks = ((area.end - area.start) / SHARE).div_ceil(BLOCK_BYTES);
            // Multiples of the golden ratio spread any numbers of nodes evenly.
            let spread = u64::from(node.0.wrapping_mul(0x9e37_79b9));
            let phase = (spread * u64::from(blocks)) >> 32;
            Area {
                written_to: area.start,
                end: area.end,
                step: blocks * BLOCK_BYTES,
                phase: phase as u32 * BLOCK_BYTES,
            }
        });
        Self { areas }
    }

    /// Adds zeros to what is about to be written at `offset`, if it goes further than anything before it.
    /// Nothing behind it in its area was written yet.
    pub(super) fn extend(&mut self, offset: u32, slices: &mut Vec<Bytes>) {
        let area = self.areas.iter_mut().find(|area| offset < area.end);
        let area = area.expect("batches and seals are written to their areas");
        let bytes = slices.iter().map(|slice| slice.len() as u32).sum::<u32>();
        let end = offset + bytes;
        if end <= area.written_to {
            return;
        }
        if bytes >= area.step.min(LONG_BYTES) {
            area.written_to = end;
            return;
        }
        let steps = (end + BLOCK_BYTES + area.step - area.phase).div_ceil(area.step);
        area.written_to = (steps * area.step + area.phase - area.step).min(area.end);
        let mut left = (area.written_to - end) as usize;
        while left > 0 {
            let zeros = &ZEROS[..left.min(ZEROS.len())];
            slices.push(Bytes::from_static(zeros));
            left -= zeros.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_reach_ahead_now_and_then_and_never_out_of_the_area() {
        let layout = Layout::new(32 << 20).expect("a valid size");
        let areas = [layout.data(), layout.lane(1), layout.lane(0)];
        for (node, area) in (0..50).flat_map(|node| areas.clone().map(|area| (node, area))) {
            let mut ahead = Ahead::new(NodeId(node), layout);
            let mut offset = area.start;
            let mut written_to = area.start;
            let mut extended = 0;
            while offset < area.end {
                let mut slices = vec![Bytes::from_static(&ZEROS[..4096])];
                ahead.extend(offset, &mut slices);
                let bytes: usize = slices.iter().map(Bytes::len).sum();
                extended += u32::from(bytes > 4096);
                written_to = written_to.max(offset + bytes as u32);
                offset += 4096;
                assert!((offset..=area.end).contains(&written_to), "{offset} {written_to}");
            }
            assert!((100..=SHARE + 1).contains(&extended), "{extended} writes were longer");
        }
    }

    #[test]
    fn only_short_writes_have_zeros_however_small_the_segment_is() {
        let writes = |segment_bytes, lane: bool, bytes: u32| {
            let layout = Layout::new(segment_bytes).expect("a valid size");
            let area = if lane { layout.lane(0) } else { layout.data() };
            let mut ahead = Ahead::new(NodeId(1), layout);
            let offsets = (area.start..=area.end - bytes).step_by(bytes as usize);
            let extended = offsets.filter(|offset| {
                let mut slices = vec![Bytes::from_static(&ZEROS[..bytes as usize])];
                ahead.extend(*offset, &mut slices);
                slices.len() > 1
            });
            extended.count()
        };
        assert_eq!(writes(32 << 20, false, LONG_BYTES), 0);
        assert!(writes(32 << 20, false, LONG_BYTES - 4096) > 0);
        assert!(writes(32 << 20, true, 8 << 10) > 0, "a seal of many entries");
        assert!(writes(1 << 20, false, 4096) > 0, "a small segment");
    }

    #[test]
    fn nodes_take_turns() {
        let layout = Layout::new(32 << 20).expect("a valid size");
        let first_reach = |node| {
            let mut ahead = Ahead::new(NodeId(node), layout);
            let mut slices = Vec::new();
            slices.push(Bytes::from_static(&ZEROS[..1]));
            ahead.extend(layout.data().start, &mut slices);
            slices.iter().map(Bytes::len).sum::<usize>()
        };
        let mut reaches: Vec<_> = (7..10).map(first_reach).collect();
        reaches.sort_unstable();
        assert!(reaches.windows(2).all(|pair| pair[1] - pair[0] > 32 << 10), "{reaches:?}");
    }
}
