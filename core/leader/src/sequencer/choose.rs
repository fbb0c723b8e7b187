//! Chooses the log that a new session continues, as in a view change of Viewstamped Replication. This rule ensures that
//! committed transactions survive a failover; `docs/contributing/protocol.md` gives the argument.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{
    Fork, IdRange, Mark, Member, NodeId, Position, ReplicaSet, SessionId, StorageId, TransactionId,
};
use waltz_protocol::log::{LogSummary, SetChange};
use waltz_protocol::planted::Planted;
use waltz_protocol::wire::MAX_RANGES;

use super::archive_plan::SurvivingLog;
use crate::planted::LeaderBug;

/// One replica's answer to `Open`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Vote {
    /// The id of the disk that made the promise.
    pub(super) storage: StorageId,
    /// The last session that the replica joined (the "last normal view" of Viewstamped Replication), or
    /// [`SessionId::emptied`].
    pub(super) normal: Option<SessionId>,
    /// The replica's log, including records that it can't read.
    pub(super) log: LogSummary,
    /// The mark up to which the replica knows its log to be committed.
    pub(super) low_water: Mark,
    /// The ranges of records that the replica can't read.
    pub(super) damaged: Vec<IdRange>,
}

impl Vote {
    /// Whether an unsafe recovery has abandoned this replica's log, that is, `log` has a higher fork.
    pub(super) fn is_given_up(&self, log: &LogSummary) -> bool {
        self.log.set().version.fork() < log.set().version.fork()
    }

    /// The mark up to which this replica has trimmed `log`.
    ///
    /// A replica that an unsafe recovery abandoned may have committed other transactions under the same ids. It starts
    /// over when it adopts `log`, and its trims must not remove the transactions that `log` has in their place.
    pub(super) fn trimmed_of(&self, log: &LogSummary) -> Mark {
        let starts_over = || log.common(&self.log).is_none_or(|at| at.last < self.low_water);
        if self.is_given_up(log) && starts_over() { Mark::NONE } else { self.log.start }
    }

    /// The end of the contiguous range from `id` that this replica shares with `log` and can read. `None` if that does
    /// not hold for `id` itself.
    fn readable(&self, log: &LogSummary, id: TransactionId) -> Option<TransactionId> {
        let shared = log.common(&self.log)?.last;
        if !shared.includes(id) || self.log.start.includes(id) {
            return None;
        }
        let after = self.damaged.partition_point(|range| range.last < id);
        match self.damaged.get(after) {
            Some(range) if range.first <= id => None,
            Some(range) => Some(shared.min(Mark::before(range.first)).id()?),
            // The list of damaged ranges may be truncated, so later records may be damaged too.
            None if self.damaged.len() >= MAX_RANGES => None,
            None => shared.id(),
        }
    }
}

/// The answers to `Open`, by node.
pub(super) type Votes = BTreeMap<NodeId, Vote>;

/// The suspect replicas, which can't vote, each with the mark up to which it may supply records.
pub(super) type Suspects = BTreeMap<NodeId, Mark>;

/// The result of the votes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Choice {
    /// Too few replicas have answered. The members of `ask` should be asked.
    Undecided {
        /// The replicas of the greatest log's set.
        ask: ReplicaSet,
    },
    /// A record that may be committed can't be read by any replica that has answered.
    Waiting {
        /// The record.
        id: TransactionId,
    },
    /// Continue this log.
    Log {
        /// The replica whose log it is.
        source: NodeId,
        /// The log, truncated before an unreadable record that can't have been committed, if there is one.
        log: LogSummary,
    },
    /// A replica knows a record to be committed that the greatest log lacks. The answers can't all be correct, so no
    /// log may be truncated.
    Contradiction {
        /// The replica whose low-water mark is beyond the prefix that it shares with the greatest log.
        witness: NodeId,
        /// The replica with the greatest log.
        greatest: NodeId,
    },
}

/// Chooses the log with the greatest (last joined session, end position) among all answers. The choice is final once a
/// majority of that log's replica set has answered. The log then contains every committed transaction.
///
/// Records that any replica has trimmed were committed and are no longer needed, so the chosen log starts after them.
/// If no replica that has answered can read a record, the log is truncated before it, provided that too few replicas
/// can have held it for a commit in any replica set that it was counted against. Otherwise the choice waits for a
/// replica that can read the record.
pub(super) fn choose(
    votes: &Votes,
    suspects: &Suspects,
    hint: &ReplicaSet,
    planted: Planted,
) -> Choice {
    // Ties go to the lowest node, so that the choice does not depend on who answered first.
    let greatness = |vote: &Vote| match planted.has(LeaderBug::ChooseByLength) {
        true => (None, vote.log.position()),
        false => (vote.normal, vote.log.position()),
    };
    let greatest = votes.iter().rev().max_by_key(|(_, vote)| greatness(vote));
    let Some((&source, best)) = greatest else {
        return Choice::Undecided { ask: hint.clone() };
    };
    let mut log = best.log.clone();
    loop {
        let set = match planted.has(LeaderBug::TrustStaleSet) {
            true => hint.clone(),
            false => log.set().replicas.clone(),
        };
        let counts = |member: &&Member| vote_in(log.set(), votes, member, planted).is_some();
        if set.0.iter().filter(counts).count() < quorum(&set, planted) {
            return Choice::Undecided { ask: set };
        }
        let agreed = |vote: &Vote| best.log.common(&vote.log).map_or(best.log.start, |at| at.last);
        let witness = votes.iter().find(|(_, vote)| vote.low_water > agreed(vote));
        if let Some((&witness, _)) = witness {
            return Choice::Contradiction { witness, greatest: source };
        }
        trim(&mut log, votes);
        let Some(id) = first_unreadable(votes, suspects, best, &log) else {
            return Choice::Log { source, log };
        };
        let known = votes.values().any(|vote| vote.low_water.includes(id));
        let may_have_committed = |set: &SetChange| {
            let may_have = |member: &&Member| {
                vote_in(set, votes, member, planted).is_none_or(|vote| agreed(vote).includes(id))
            };
            set.replicas.0.iter().filter(may_have).count() >= quorum(&set.replicas, planted)
        };
        // A commit of the record was counted against the replica set in effect at its position, or a later set.
        let later = log.sets.partition_point(|set| !set.at.includes(id));
        if known || log.sets[later.saturating_sub(1)..].iter().any(may_have_committed) {
            return Choice::Waiting { id };
        }
        log = before(&log, id);
    }
}

/// Chooses the log for a recovery by force: the greatest log, up to its first unreadable record, however few replicas
/// have answered.
pub(super) fn choose_by_force(votes: &Votes, suspects: &Suspects) -> Option<(NodeId, LogSummary)> {
    let greatest = votes.iter().rev().max_by_key(|(_, vote)| (vote.normal, vote.log.position()));
    let (source, best) = greatest?;
    let mut log = best.log.clone();
    trim(&mut log, votes);
    if let Some(id) = first_unreadable(votes, suspects, best, &log) {
        log = before(&log, id);
    }
    Some((*source, log))
}

/// Like [`choose_by_force`], but keeps unreadable records that are known to be committed in the fork `archived`,
/// because the archive can supply them.
pub(super) fn choose_with_archive(
    votes: &Votes,
    suspects: &Suspects,
    archived: Fork,
) -> Option<(LogSummary, SurvivingLog)> {
    let (source, _) = choose_by_force(votes, suspects)?;
    let best = &votes[&source];
    let mut log = best.log.clone();
    trim(&mut log, votes);
    let of_fork = votes.values().filter(|vote| vote.log.set().version.fork() == archived);
    let known = of_fork.filter_map(|vote| Some(log.common(&vote.log)?.last.min(vote.low_water)));
    let committed = known.fold(log.start, Mark::max);
    let mut rest = log.clone();
    let mut unreadable = Vec::new();
    while let Some(first) = first_unreadable(votes, suspects, best, &rest) {
        let first = first.max(rest.start.next());
        let Some(limit) = committed.id().filter(|limit| first <= *limit) else {
            log = before(&log, first);
            break;
        };
        let range = best.damaged.iter().find(|range| range.contains(first));
        let last = range.map_or(limit, |range| range.last.min(limit));
        unreadable.push(IdRange { first, last });
        rest.trim(last.mark());
    }
    let start = log.start;
    let last = log.last;
    Some((log, SurvivingLog { source, start, committed, last, unreadable }))
}

/// The mark up to which a log that is chosen by force certainly matches what clients have seen. Records that a replica
/// knows to be committed are in every later log. Records after them may have been replaced in a session that no
/// survivor has heard of.
pub(super) fn known_up_to(votes: &Votes, log: &LogSummary) -> Mark {
    let common = |vote: &Vote| log.common(&vote.log).map_or(log.start, |at| at.last);
    let known = votes.values().map(|vote| vote.low_water).max().unwrap_or(Mark::NONE);
    let split = votes.values().filter(|vote| vote.low_water > common(vote)).map(common).min();
    known.min(split.unwrap_or(log.last)).min(log.last)
}

/// A member's vote, if it counts in `set`. An emptied replica has forgotten what it acknowledged in the sets up to then.
fn vote_in<'a>(
    set: &SetChange,
    votes: &'a Votes,
    member: &Member,
    planted: Planted,
) -> Option<&'a Vote> {
    let vote = votes.get(&member.node).filter(|vote| vote.storage == member.storage)?;
    let emptied_at = vote.normal.and_then(SessionId::emptied_at);
    (emptied_at < Some(set.version) || planted.has(LeaderBug::CountEmptied)).then_some(vote)
}

fn has_voted(votes: &Votes, member: &Member) -> bool {
    votes.get(&member.node).is_some_and(|vote| vote.storage == member.storage)
}

/// The first record of `log`, which is `best`'s log, that no replica that has answered can read. A suspect replica is
/// assumed to have the records that it reports. If reading them fails later, the session ends.
fn first_unreadable(
    votes: &Votes,
    suspects: &Suspects,
    best: &Vote,
    log: &LogSummary,
) -> Option<TransactionId> {
    let given = suspects.values().max().and_then(|last| last.id());
    for range in &best.damaged {
        let mut id = range.first.max(log.start.next());
        while range.contains(id) && log.last.includes(id) {
            let reach = votes.values().filter_map(|vote| vote.readable(log, id)).max();
            match reach.max(given.filter(|last| *last >= id)) {
                Some(last) => id = last.next(),
                None => return Some(id),
            }
        }
    }
    let last = best.damaged.last().map(|range| range.last.next());
    last.filter(|id| best.damaged.len() >= MAX_RANGES && log.last.includes(*id))
}

/// Like [`choose`], but prefers a log that a quorum can join although the `full` replicas accept no records. Only an
/// open session can trim, and so free their disk space.
///
/// The answers of any majority contain every committed transaction. So the greatest log may be skipped, as if its
/// answer had come late, and another answer may be worth waiting for.
pub(super) fn choose_within_room(
    votes: &Votes,
    suspects: &Suspects,
    hint: &ReplicaSet,
    full: &BTreeSet<NodeId>,
    planted: Planted,
) -> Choice {
    let agreed =
        |log: &LogSummary, vote: &Vote| log.common(&vote.log).map_or(log.start, |at| at.last);
    let fits = |log: &LogSummary| {
        let set = &log.set().replicas;
        let voters =
            set.0.iter().filter(|member| has_voted(votes, member)).map(|member| member.node);
        let can_join =
            |node: &NodeId| !full.contains(node) || agreed(log, &votes[node]) == log.last;
        voters.filter(can_join).count() >= quorum(set, planted)
    };
    let greatest = choose(votes, suspects, hint, planted);
    let (mut passed_over, ask) = match &greatest {
        Choice::Log { source, log } if !full.is_empty() && !fits(log) => {
            (*source, log.set().replicas.clone())
        }
        _ => return greatest,
    };
    let mut others = votes.clone();
    while others.remove(&passed_over).is_some()
        && let Choice::Log { source, mut log } = choose(&others, suspects, hint, planted)
        && votes.values().all(|vote| vote.low_water <= agreed(&log, vote))
    {
        trim(&mut log, votes);
        if fits(&log) {
            return Choice::Log { source, log };
        }
        passed_over = source;
    }
    match ask.0.iter().all(|member| has_voted(votes, member)) {
        true => greatest,
        false => Choice::Undecided { ask },
    }
}

/// Advances the start of `log` past the records that any replica has trimmed.
fn trim(log: &mut LogSummary, votes: &Votes) {
    let starts = votes.values().map(|vote| vote.trimmed_of(log));
    let start = starts.filter(|start| *start <= log.last).max();
    log.trim(start.unwrap_or(log.start));
}

/// Returns `log` truncated just before the record `id`.
fn before(log: &LogSummary, id: TransactionId) -> LogSummary {
    let mut log = log.clone();
    let last = Mark::before(id);
    let set = log.sets.iter().rev().find(|set| set.at <= last);
    let version = set.expect("a log's first set is at its start").version;
    log.cut(Position { last, version });
    log
}

/// The quorum size of a replica set.
pub(super) fn quorum(replicas: &ReplicaSet, planted: Planted) -> usize {
    if planted.has(LeaderBug::QuorumMinusOne) {
        return (replicas.quorum() - 1).max(1);
    }
    replicas.quorum()
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::{Epoch, SetVersion};

    use super::*;

    fn session(epoch: u64) -> SessionId {
        SessionId { epoch: Epoch(epoch), server: NodeId(1), nonce: epoch }
    }

    fn members(nodes: &[u32]) -> ReplicaSet {
        let member = |n: &u32| Member { node: NodeId(*n), storage: StorageId(u64::from(*n)) };
        ReplicaSet(nodes.iter().map(member).collect())
    }

    fn mark(count: u64) -> Mark {
        Mark::before(TransactionId(count))
    }

    /// Builds a vote from the epoch last joined, the log's sessions (epoch and first id), its number of records, and
    /// how many of them are known to be committed. `outcome` fills in the disk.
    fn vote(normal: u64, sessions: &[(u64, u64)], count: u64, low_water: u64) -> Vote {
        let sessions = sessions.iter().map(|(e, id)| (session(*e), TransactionId(*id))).collect();
        let sets = vec![SetChange::initial(SetVersion::FIRST, members(&[1, 2, 3]))];
        Vote {
            storage: StorageId(0),
            normal: (normal > 0).then(|| session(normal)),
            log: LogSummary { start: Mark::NONE, sessions, sets, last: mark(count) },
            low_water: mark(low_water),
            damaged: Vec::new(),
        }
    }

    fn damaged(first: u64, last: u64, vote: Vote) -> Vote {
        let range = IdRange { first: TransactionId(first), last: TransactionId(last) };
        Vote { damaged: vec![range], ..vote }
    }

    /// Adds a membership change to the vote's log, after `at` records.
    fn changed(epoch: u64, at: u64, nodes: &[u32], mut vote: Vote) -> Vote {
        let version = vote.log.set().version.next();
        let change = SetChange {
            version,
            session: Some(session(epoch)),
            at: mark(at),
            replicas: members(nodes),
        };
        vote.log.sets.push(change);
        vote
    }

    fn outcome(votes: &[(u32, Vote)]) -> Choice {
        let disk = |node: u32| StorageId(u64::from(node));
        let votes = votes
            .iter()
            .map(|(node, vote)| (NodeId(*node), Vote { storage: disk(*node), ..vote.clone() }));
        choose(&votes.collect(), &Suspects::new(), &members(&[1, 2, 3]), Planted::NONE)
    }

    /// The chosen log's owner and length.
    fn chosen(votes: &[(u32, Vote)]) -> (u32, u64) {
        match outcome(votes) {
            Choice::Log { source, log } => (source.0, log.last.count()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_log_chosen_by_force_is_certain_only_as_far_as_it_is_known_to_be_committed() {
        let known = |votes: &[Vote], last: u64| {
            let votes = votes.iter().zip(1..).map(|(vote, node)| (NodeId(node), vote.clone()));
            let votes: Votes = votes.collect();
            let (_, log) = choose_by_force(&votes, &Suspects::new()).expect("there are votes");
            assert_eq!(log.last, mark(last));
            known_up_to(&votes, &log).count()
        };
        let one = vote(1, &[(1, 0)], 9, 5);
        let other = vote(1, &[(1, 0)], 7, 7);
        assert_eq!(known(std::slice::from_ref(&one), 9), 5);
        assert_eq!(known(&[one.clone(), other.clone()], 9), 7);
        assert_eq!(known(&[damaged(3, 3, one)], 3), 3, "as far as it can be read");
        let later = vote(2, &[(1, 0), (2, 4)], 8, 8);
        assert_eq!(known(&[later, other], 8), 4, "two logs that are known to be committed");
    }

    #[test]
    fn one_vote_of_three_leaves_the_choice_undecided() {
        let ask = members(&[1, 2, 3]);
        assert_eq!(outcome(&[(1, vote(1, &[(1, 0)], 5, 5))]), Choice::Undecided { ask });
    }

    #[test]
    fn a_later_session_beats_a_longer_log() {
        let short = vote(2, &[(1, 0), (2, 3)], 4, 3);
        let long = vote(1, &[(1, 0)], 9, 3);
        assert_eq!(chosen(&[(1, long), (2, short)]), (2, 4));
    }

    #[test]
    fn within_a_session_the_longer_log_wins_and_a_tie_goes_to_the_lowest_node() {
        let short = vote(1, &[(1, 0)], 4, 0);
        let long = vote(1, &[(1, 0)], 5, 0);
        assert_eq!(chosen(&[(1, short), (3, long.clone())]), (3, 5));
        assert_eq!(chosen(&[(2, long.clone()), (3, long)]), (2, 5));
    }

    #[test]
    fn a_committed_record_outside_the_greatest_log_is_a_contradiction() {
        let greatest = vote(2, &[(2, 0)], 2, 0);
        let witness = vote(1, &[(1, 0)], 3, 3);
        assert_eq!(
            outcome(&[(1, greatest), (2, witness)]),
            Choice::Contradiction { witness: NodeId(2), greatest: NodeId(1) }
        );
    }

    #[test]
    fn the_quorum_is_counted_in_the_greatest_logs_newest_set_even_if_uncommitted() {
        let old = vote(1, &[(1, 0)], 4, 4);
        let new = changed(1, 4, &[1, 2, 3, 4], old.clone());
        let ask = members(&[1, 2, 3, 4]);
        assert_eq!(outcome(&[(1, new.clone()), (2, old.clone())]), Choice::Undecided { ask });
        assert_eq!(chosen(&[(1, new), (2, old.clone()), (3, old)]), (1, 4));
    }

    #[test]
    fn a_vote_from_a_member_with_a_different_disk_does_not_count() {
        let log = vote(1, &[(1, 0)], 4, 4);
        let mut votes: Votes = [(NodeId(1), log.clone()), (NodeId(2), log)].into();
        votes.get_mut(&NodeId(1)).unwrap().storage = StorageId(1);
        let undecided = choose(&votes, &Suspects::new(), &members(&[1, 2, 3]), Planted::NONE);
        assert_eq!(undecided, Choice::Undecided { ask: members(&[1, 2, 3]) });
    }

    #[test]
    fn damaged_records_are_kept_if_another_replica_can_read_them() {
        let log = vote(1, &[(1, 0)], 5, 0);
        assert_eq!(chosen(&[(1, damaged(2, 3, log.clone())), (2, log)]), (1, 5));
    }

    #[test]
    fn an_unreadable_record_that_cannot_have_been_committed_is_truncated() {
        let long = damaged(4, 4, vote(1, &[(1, 0)], 6, 0));
        let short = vote(1, &[(1, 0)], 4, 0);
        assert_eq!(chosen(&[(1, long), (2, short.clone()), (3, short)]), (1, 4));
    }

    #[test]
    fn the_choice_waits_for_an_unreadable_record_that_may_be_committed() {
        let long = damaged(4, 4, vote(1, &[(1, 0)], 6, 0));
        let short = vote(1, &[(1, 0)], 4, 0);
        let waiting = Choice::Waiting { id: TransactionId(4) };
        assert_eq!(outcome(&[(1, long.clone()), (2, short.clone())]), waiting);
        let known = Vote { low_water: mark(5), ..long };
        assert_eq!(outcome(&[(1, known), (2, short.clone()), (3, short)]), waiting);
    }

    #[test]
    fn an_unreadable_record_is_counted_against_its_own_and_later_replica_sets() {
        let long = changed(1, 6, &[2, 3], damaged(4, 4, vote(1, &[(1, 0)], 6, 0)));
        let short = vote(1, &[(1, 0)], 4, 0);
        // Nodes 1 and 3 may have committed the record before node 1 was removed.
        let waiting = Choice::Waiting { id: TransactionId(4) };
        assert_eq!(outcome(&[(2, short.clone()), (3, long.clone())]), waiting);
        assert_eq!(chosen(&[(1, short.clone()), (2, short), (3, long)]), (3, 4));
        // Nodes 1 and 3 may have joined a later session, whose log ended with a smaller set.
        let of_five = |mut vote: Vote| {
            vote.log.sets[0].replicas = members(&[1, 2, 3, 4, 5]);
            vote
        };
        let long = changed(1, 6, &[1, 2, 3], damaged(4, 4, of_five(vote(1, &[(1, 0)], 6, 0))));
        let short = of_five(vote(1, &[(1, 0)], 4, 0));
        let votes = [(1, long), (2, short.clone()), (4, short.clone()), (5, short)];
        assert_eq!(outcome(&votes), waiting);
    }
}
