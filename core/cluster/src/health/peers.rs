//! Keeps the recent responsiveness of each peer, and decides which peers a node complains about.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use waltz_protocol::coordinator::LeaseId;
use waltz_protocol::id::NodeId;

use crate::metadata::mirror::Mirror;
use crate::metadata::{Directory, Sickness};

/// A peer is unreachable if it was silent in this many of the last 16 samples.
const SILENT_SAMPLES: u32 = 12;
/// A peer is slow if it was late in all of them. A link that loses packets still lets some answers through in time.
const LATE_SAMPLES: u32 = 16;
/// A peer can be compared with if it was late in this many at most, or in half of them once there is a verdict.
const PROMPT_SAMPLES: u32 = 1;
/// A complaint ends as soon as these newest samples are all good.
const NEWEST: u16 = 0b1111;

/// How a peer answers pings at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Response {
    Prompt,
    /// Much later than it can on this route.
    Late,
    /// Not at all, or there is no connection.
    Silent,
}

/// The samples of one process of a peer, one per bit, with the newest in the lowest bit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Samples {
    lease: LeaseId,
    late: u16,
    silent: u16,
    finding: Option<Sickness>,
}

impl Samples {
    fn add(&mut self, response: Response, is_timed: bool) {
        self.late = self.late << 1 | u16::from(is_timed && response != Response::Prompt);
        self.silent = self.silent << 1 | u16::from(response == Response::Silent);
        let shows = |(sickness, bits, least): &(Sickness, u16, u32)| {
            let least = if self.finding == Some(*sickness) { least * 3 / 4 } else { *least };
            bits.count_ones() >= least && bits & NEWEST != 0
        };
        let findings = [
            (Sickness::Unreachable, self.silent, SILENT_SAMPLES),
            (Sickness::Slow, self.late, LATE_SAMPLES),
        ];
        self.finding = findings.into_iter().find(shows).map(|(sickness, ..)| sickness);
    }
}

/// The peers that this node connects to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Peers(BTreeMap<NodeId, Samples>);

impl Peers {
    /// Adds a sample of each registered peer. A restarted peer begins without samples. Answers count as late only if
    /// `is_timed`.
    pub(super) fn add(
        &mut self,
        mirror: &Mirror,
        responses: &BTreeMap<NodeId, Response>,
        is_timed: bool,
    ) {
        self.0.retain(|node, _| responses.contains_key(node));
        for (node, response) in responses {
            let Some(lease) = mirror.holder(*node) else { continue };
            let fresh = Samples { lease, late: 0, silent: 0, finding: None };
            let samples = self.0.entry(*node).or_insert(fresh);
            if samples.lease != lease {
                *samples = fresh;
            }
            samples.add(*response, is_timed);
        }
    }

    /// The live peers that have been silent for seconds.
    pub(super) fn unreachable(&self, directory: &Directory) -> BTreeSet<NodeId> {
        let findings = self.findings(directory);
        findings.filter(|(_, it)| *it == Sickness::Unreachable).map(|(node, _)| node).collect()
    }

    /// The findings to publish. A node complains only while most nodes do better, because otherwise the fault may be
    /// this node's, or everyone's.
    pub(super) fn complaints(
        &self,
        directory: &Directory,
        here: NodeId,
    ) -> BTreeMap<NodeId, Sickness> {
        let stands_out = |(peer, sickness): &(NodeId, Sickness)| {
            let most =
                if directory.sickness(*peer).is_some() { u16::BITS / 2 } else { PROMPT_SAMPLES };
            let is_better = |samples: &Samples| {
                let bits = if *sickness == Sickness::Slow { samples.late } else { samples.silent };
                bits.count_ones() <= most
            };
            directory.holds_for_most(
                |node, _| node == here || self.0.contains_key(&node),
                |node| self.0.get(&node).is_none_or(is_better),
            )
        };
        self.findings(directory).filter(stands_out).collect()
    }

    fn findings(&self, directory: &Directory) -> impl Iterator<Item = (NodeId, Sickness)> {
        let live = self.0.iter().filter(|(node, _)| directory.is_live(**node));
        live.filter_map(|(node, samples)| Some((*node, samples.finding?)))
    }
}
