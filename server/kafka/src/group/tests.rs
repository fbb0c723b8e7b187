//! Tests the coordinator's state machine alone. `sim-tests/src/kafka/` runs it against a cluster with faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use waltz_client::operator::LogId;
use waltz_client::{CreationId, Planted};
use waltz_core::cluster::kafka::{FencingToken, GroupAction};
use waltz_core::time::{Random, Time};

use super::coordinator::{Coordinator, Observed, Purpose};
use super::rebalance::{Members, Step};
use super::{Join, JoinOutcome, MemberName, Membership};
use crate::ErrorCode;
use crate::tenant::Tenant;

fn request(member: MemberName, protocols: &[&str]) -> Join {
    Join {
        member,
        session_timeout: Duration::from_secs(3),
        rebalance_timeout: Duration::from_secs(5),
        protocol_type: "consumer".to_owned(),
        protocols: protocols.iter().map(|name| ((*name).to_owned(), Bytes::new())).collect(),
        ..Join::default()
    }
}

/// Joins and syncs the only member of a group. Returns it with its assignment.
fn join_alone(members: &mut Members, step: &mut Step, instance: &str) -> (Membership, Bytes) {
    let name = MemberName { id: String::new(), instance: Some(instance.to_owned()) };
    step.random += 1;
    members.join(step, 0, request(name.clone(), &["range"])).unwrap();
    let Some((_, Ok(JoinOutcome::Joined(joined)))) = step.joined.pop() else { panic!("it waits") };
    let who = Membership {
        generation: joined.generation,
        member: MemberName { id: joined.member, ..name },
    };
    let assignments = joined.members.into_iter().map(|(name, _)| (name.id.clone(), name.id.into()));
    members.sync(step, 0, &who, assignments.collect()).unwrap();
    (who, step.synced.pop().unwrap().1.unwrap())
}

#[test]
fn a_restarted_static_member_keeps_its_assignment_and_fences_its_old_process() {
    let members = &mut Members::default();
    let step = &mut Step::new(Time::ZERO, 0, Planted::NONE);
    let (old, assignment) = join_alone(members, step, "a");
    let (new, kept) = join_alone(members, step, "a");
    assert_eq!((new.generation, kept), (old.generation, assignment));
    assert_eq!(members.check_commit(step, &old), Err(ErrorCode::FencedInstanceId));
    assert_eq!(members.check_commit(step, &new), Ok(()));
}

#[test]
fn members_are_expelled_when_a_partition_gets_another_log_but_not_when_one_is_added() {
    let step = &mut Step::new(Time::ZERO, 0, Planted::NONE);
    let results = Coordinator::default().step(step, ("g", Tenant::default()), |group, step| {
        let (who, _) = join_alone(&mut group.members, step, "a");
        group.set_baseline(Observed { topic: "t", logs: &[CreationId(1)], token: None });
        [&[1, 2][..], &[], &[1, 3]].map(|logs| {
            group.compare_logs(step, "t", &Vec::from_iter(logs.iter().copied().map(CreationId)));
            group.members.heartbeat(step, &who).err()
        })
    });
    assert_eq!(results, [None, None, Some(ErrorCode::UnknownMemberId)]);
}

#[test]
fn members_commit_only_if_no_other_coordinator_has_written_since_they_read() {
    let [read, later] = [1, 2].map(|sequence| Some(FencingToken { term: 9, sequence }));
    let results = [read, later].map(|token| {
        let step = &mut Step::new(Time::ZERO, 0, Planted::NONE);
        Coordinator::default().step(step, ("g", Tenant::default()), |group, step| {
            let (who, _) = join_alone(&mut group.members, step, "a");
            let observed = Observed { topic: "t", logs: &[CreationId(1)], token: read };
            group.set_baseline(observed);
            let begun =
                group.begin_write(step, Observed { token, ..observed }, Purpose::Commit(&who));
            begun.map(|(_, takeover)| takeover)
        })
    });
    assert_eq!(results, [Ok(Some(GroupAction::TakeOver(read))), Err(ErrorCode::UnknownMemberId)]);
}

#[test]
fn the_memory_of_groups_is_divided_among_tokens_and_logs_and_returns_when_they_expire() {
    let mut coordinator = Coordinator::default();
    let metadata = Bytes::from(vec![0; 1 << 20]);
    let mut names = 0..;
    let mut fill = |seconds, tenant, log| {
        let step = &mut Step::new(Time::ZERO + Duration::from_secs(seconds), 0, Planted::NONE);
        let joins = names.by_ref().map_while(|name: u32| {
            let join = Join {
                protocols: vec![("range".to_owned(), metadata.clone())],
                ..request(MemberName::default(), &[])
            };
            let account = (tenant, Some(LogId(log)));
            let growth = Members::default().growth_by_join(&join);
            coordinator.grow(step, (&name.to_string(), tenant), account, growth, |group, step| {
                group.members.join(step, 0, join).unwrap();
            })
        });
        joins.count()
    };
    let one = Tenant::default();
    let other = Tenant::LISTENER;
    assert_eq!([fill(0, one, 1), fill(0, one, 2), fill(0, other, 1)], [35, 9, 11]);
    assert_eq!(fill(4, other, 3), 35);
}

/// Clients send any request at any time, also while an earlier one waits.
#[test]
fn in_any_order_of_requests_each_gets_one_reply_and_a_generation_has_one_assignment() {
    let mut assigned = 0;
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let mut members = Members::default();
        let mut now = Time::ZERO;
        let mut clients = [None, None, Some("static"), Some("static")].map(|instance| Membership {
            generation: -1,
            member: MemberName { id: String::new(), instance: instance.map(str::to_owned) },
        });
        let mut waiting = BTreeMap::new();
        let mut assignments = BTreeMap::<i32, BTreeSet<Bytes>>::new();
        for ticket in 0..420 {
            now = now
                + random.between(
                    Duration::ZERO,
                    Duration::from_millis(if ticket < 400 { 300 } else { 9000 }),
                );
            let mut step = Step::new(now, random.bits(), Planted::NONE);
            let index = random.bits() as usize % 4;
            members.expire(&mut step);
            let who = &clients[index];
            let waits = match random.bits() % 16 {
                _ if ticket >= 400 => Ok(false),
                0 => members.leave(&mut step, &who.member).map(|()| false),
                1..3 => members.heartbeat(&step, who).map(|()| false),
                kind @ 3..8 => {
                    let protocols =
                        &["range", "sticky"][usize::from(kind == 3)..=usize::from(kind != 4)];
                    let join = Join {
                        needs_id_first: index == 0,
                        ..request(who.member.clone(), protocols)
                    };
                    members.join(&mut step, ticket, join).map(|()| true)
                }
                _ => {
                    let all = clients
                        .iter()
                        .map(|one| (one.member.id.clone(), ticket.to_string().into()));
                    members.sync(&mut step, ticket, who, all.collect()).map(|()| true)
                }
            };
            match waits {
                Ok(true) => _ = waiting.insert(ticket, (index, who.generation)),
                Err(ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId) => {
                    clients[index].member.id.clear()
                }
                _ => {}
            }
            for (ticket, reply) in step.joined {
                let client = &mut clients[waiting.remove(&ticket).expect("one reply").0];
                match reply {
                    Ok(JoinOutcome::RetryAs(id)) => client.member.id = id,
                    Ok(JoinOutcome::Joined(joined)) => {
                        (client.member.id, client.generation) = (joined.member, joined.generation)
                    }
                    Err(_) => {}
                }
            }
            for (ticket, reply) in step.synced {
                let (_, generation) = waiting.remove(&ticket).expect("one reply");
                assignments
                    .entry(generation)
                    .or_default()
                    .extend(reply.ok().filter(|bytes| !bytes.is_empty()));
            }
        }
        assert!(
            waiting.is_empty() && members.is_empty(),
            "seed {seed}: {waiting:?} wait in {members:?}"
        );
        assert!(assignments.values().all(|all| all.len() <= 1), "seed {seed}: {assignments:?}");
        assigned += assignments.values().flatten().count();
    }
    assert!(assigned > 500, "only {assigned} rebalances were completed");
}
