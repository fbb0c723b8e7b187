//! The members of a worker in one partition, and the slots that they own. Keys are hashed to slots, like Kafka's keys to
//! partitions. A slot moves only when its owner hands it over, leaves or is evicted.
//!
//! If every member answered every join, a rolling deployment would write a quadratic number of records. So a large
//! roster is *quiet*: a join is no roll call, and a surplus slot is handed over only once it has a job. Both rules
//! only affect when records are written, and not who owns a slot.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::Mark;

use super::format::MemberId;

/// A set of slots is a `u64`.
pub const SLOTS: usize = 64;
/// A roster with more members than this is quiet.
pub const SMALL_ROSTER: usize = 3;

pub fn slot_of(key: u64) -> usize {
    (key % SLOTS as u64) as usize
}

/// The set that has only the slot of this key.
pub fn slot_bit(key: u64) -> u64 {
    1 << slot_of(key)
}

/// Iterates over a set of slots.
pub fn each_slot(mut slots: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let slot = slots.trailing_zeros() as usize;
        slots &= slots.checked_sub(1)?;
        Some(slot)
    })
}

/// The finalizer of SplitMix64, a bijection. It is part of the format, as all members must compute the same owners.
pub fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Membership {
    /// The mark of the member's newest record.
    pub heard: Mark,
    pub owned: u64,
    /// The slots that it will own once every member has handed over its surplus.
    share: u64,
}

impl Membership {
    /// The slots that the member has to hand over.
    pub fn surplus(self) -> u64 {
        self.owned & !self.share
    }
}

/// Only the members with the highest priority in the roster have a share of the slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum Priority {
    /// The member only finishes its attempts, and never has a share.
    Draining,
    /// Its process has an earlier definition of the worker, or has met a change that it can't read.
    Outdated,
    #[default]
    Current,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Roster {
    pub members: BTreeMap<MemberId, Membership>,
    /// The newest roll call.
    pub call: Mark,
    /// The priorities that members have announced. A checkpoint has them in its extension.
    #[serde(skip)]
    pub priorities: BTreeMap<MemberId, Priority>,
}

impl Roster {
    pub fn join(&mut self, member: MemberId, at: Mark) {
        self.members.entry(member).or_default().heard = at;
        if !self.is_quiet() {
            self.call = at;
        }
        self.balance();
    }

    pub fn is_quiet(&self) -> bool {
        self.members.len() > SMALL_ROSTER
    }

    /// The priority that a member needs for a share.
    pub fn highest_priority(&self) -> Priority {
        self.members.keys().map(|id| self.priority(*id)).fold(Priority::Outdated, Priority::max)
    }

    /// Whether a member has slots to hand over even if they have no jobs.
    pub fn owes_handover(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|it| it.surplus() != 0)
            && (!self.is_quiet() || self.priority(member) < self.highest_priority())
    }

    pub fn remove(&mut self, member: MemberId) {
        self.members.remove(&member);
        self.priorities.remove(&member);
        self.balance();
    }

    pub fn priority(&self, member: MemberId) -> Priority {
        self.priorities.get(&member).copied().unwrap_or_default()
    }

    pub fn prioritize(&mut self, member: MemberId, priority: Priority) {
        if self.members.contains_key(&member) {
            self.priorities.insert(member, priority);
            self.balance();
        }
    }

    pub fn hand_over(&mut self, member: MemberId, slots: u64) {
        self.members.entry(member).and_modify(|it| it.owned &= !slots);
        self.assign_free_slots();
    }

    /// Computes the shares by rendezvous hashing with bounded loads, which moves few slots.
    fn balance(&mut self) {
        let highest = self.highest_priority();
        let eligible: Vec<_> =
            self.members.keys().copied().filter(|id| self.priority(*id) == highest).collect();
        let most = SLOTS.div_ceil(eligible.len().max(1)) as u32;
        self.members.values_mut().for_each(|it| it.share = 0);
        for slot in 0..SLOTS as u64 {
            let candidates = self.members.iter_mut().filter(|(id, it)| {
                it.share.count_ones() < most && eligible.binary_search(id).is_ok()
            });
            if let Some((_, chosen)) = candidates.max_by_key(|(id, _)| mix(id.0 ^ mix(slot))) {
                chosen.share |= 1 << slot;
            }
        }
        self.assign_free_slots();
    }

    fn assign_free_slots(&mut self) {
        let free = !self.members.values().fold(0, |owned, it| owned | it.owned);
        self.members.values_mut().for_each(|it| it.owned |= it.share & free);
    }
}
