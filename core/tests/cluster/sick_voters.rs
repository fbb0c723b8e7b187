//! Tests the rules that keep the coordinator away from a sick voter, on one node's metadata quorum without peers.

use std::time::Duration;

use waltz_core::coordinator::Coordinator;
use waltz_core::id::{CreationId, Member, NodeId, ReplicaSet, SetVersion, StorageId};
use waltz_core::io::{Address, Context, Tickets};
use waltz_core::log::SetChange;
use waltz_core::metadata_quorum::{
    MetadataQuorum, MetadataQuorumConfig, MetadataQuorumOutput, MetadataQuorumOutputs,
};
use waltz_core::planted::{NodeBug, Planted};
use waltz_core::sequencer::SequencerConfig;
use waltz_core::time::{Random, Time};

fn member(node: u32) -> Member {
    Member { node: NodeId(node), storage: StorageId(node.into()) }
}

/// The quorum of node 1. Without voters, it hosts the coordinator whenever it starts.
fn quorum(voters: Option<ReplicaSet>, planted: Planted) -> MetadataQuorum {
    let config = MetadataQuorumConfig {
        member: member(1),
        address: Address("n1".to_owned()),
        seeds: Vec::new(),
        founds: true,
        writes: true,
        sequencer: SequencerConfig::new(NodeId(1)).into(),
        planted,
    };
    let replica =
        voters.map(|set| (CreationId(1), SetChange::initial(SetVersion::FIRST, set), None));
    MetadataQuorum::new(config, Coordinator::default(), replica)
}

/// Takes a step in each of the first 70 seconds. Returns the seconds in which the step had this output.
fn seconds_with(
    output: &MetadataQuorumOutput,
    mut step: impl FnMut(u64, &mut Context<'_>, &mut MetadataQuorumOutputs),
) -> Vec<u64> {
    let random = &mut Random::new(1);
    let tickets = &mut Tickets::default();
    let has_output = |second: &u64| {
        let now = Time::ZERO + Duration::from_secs(*second);
        let effects = &mut Vec::new();
        let mut outputs = MetadataQuorumOutputs::new();
        step(*second, &mut Context { now, time: None, random, tickets, effects }, &mut outputs);
        outputs.news.contains(output)
    };
    (0..70).filter(has_output).collect()
}

#[test]
fn a_sick_node_that_keeps_winning_elections_resigns_at_growing_intervals() {
    let resignations = |planted| {
        let mut quorum = quorum(None, planted);
        seconds_with(&MetadataQuorumOutput::Hosts(false), |_, cx, out| {
            if !quorum.is_hosting() {
                quorum.start(cx, out);
            }
            quorum.set_unfit(cx, true, out);
        })
    };
    assert_eq!(resignations(Planted::NONE), [0, 2, 6, 14, 30, 60]);
    assert_eq!(resignations(Planted::bug(NodeBug::ResignRarely)), [0, 30, 60]);
}

#[test]
fn a_sick_voter_starts_no_election_until_other_voters_have_stopped_trying() {
    let first_election = |planted| {
        let mut quorum = quorum(Some(ReplicaSet((1..=3).map(member).collect())), planted);
        let asks_for_vote = MetadataQuorumOutput::Reach { node: NodeId(2) };
        seconds_with(&asks_for_vote, |second, cx, out| {
            quorum.set_unfit(cx, true, out);
            if second == 0 {
                quorum.start(cx, out);
            }
            quorum.on_timer(cx, out);
            if second <= 5 {
                quorum.on_rival(cx.now);
            }
        })[0]
    };
    assert_eq!(first_election(Planted::NONE), 8);
    assert_eq!(first_election(Planted::bug(NodeBug::DeposeWhileSick)), 3);
}
