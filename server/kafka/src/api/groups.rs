//! Answers the requests about consumer groups and their offsets.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::OPERATIONS_OMITTED;
use crate::Caller;
use crate::error::{ErrorCode, Result};
use crate::group::{GroupHandle, Groups, Join, JoinOutcome, Joined, Offset};
use crate::planted::KafkaBug;
use crate::wire::request::GroupCall;
use crate::wire::{ByTopic, Writer};

const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;

pub(super) async fn answer(group: GroupHandle<'_>, from: IpAddr, call: GroupCall, w: &mut Writer) {
    match call {
        GroupCall::FindCoordinator => {
            let found = group.coordinator().await;
            w.throttle(1)
                .error(found.as_ref().err().copied())
                .since(1, |w| w.nullable_string(None));
            match found {
                Ok(broker) => w.broker(&broker),
                Err(_) => w.i32(-1).string("").i32(-1),
            };
        }
        GroupCall::Join(request) => {
            join(group, Join { host: format!("/{from}"), ..request }, w).await
        }
        GroupCall::Sync(membership, assignments) => {
            let assigned = group.sync(&membership, assignments).await;
            w.throttle(1)
                .error(assigned.as_ref().err().copied())
                .bytes(&assigned.unwrap_or_default());
        }
        GroupCall::Heartbeat(membership) => {
            _ = w.throttle(1).error(group.heartbeat(&membership).await.err())
        }
        GroupCall::Leave(members) => {
            let left = group.leave(&members).await;
            if w.throttle(1).version < 3 {
                w.error(left.and_then(Result::<()>::from_iter).err());
                return;
            }
            w.error(left.as_ref().err().copied());
            w.array(members.iter().zip(left.unwrap_or_default()), |w, (member, left)| {
                w.string(&member.id).nullable_string(member.instance.as_deref()).error(left.err())
            });
        }
        GroupCall::Commit(membership, topics) => {
            let mut results = Vec::new();
            for (topic, offsets) in topics {
                let committed = group.commit(&membership, &topic, &offsets).await;
                results.push((topic, each_partition(&offsets, committed)));
            }
            w.throttle(3).by_topic(results, |w, result| w.error(result.err()));
        }
        GroupCall::FetchOffsets(topics) => fetch_offsets(group, topics, w).await,
        GroupCall::DeleteOffsets(topics) => {
            let mut error = group.existing().await.err();
            let mut results = Vec::new();
            for (topic, partitions) in topics {
                if error.is_none() {
                    let deleted = group.delete_offsets(&topic, &numbers(&partitions)).await;
                    error = deleted.err().filter(|code| is_about_group(*code));
                    results.push((
                        topic,
                        partitions.iter().map(|(number, ())| (*number, deleted)).collect(),
                    ));
                }
            }
            w.error(error).throttle(0).by_topic(results, |w, result| w.error(result.err()));
        }
    }
}

fn numbers<T>(partitions: &[(u32, T)]) -> Vec<u32> {
    partitions.iter().map(|(number, _)| *number).collect()
}

/// Pairs partitions with their results, or with the error of their topic.
fn each_partition<Q, T>(
    partitions: &[(u32, Q)],
    results: Result<Vec<Result<T>>>,
) -> Vec<(u32, Result<T>)> {
    let results = results.unwrap_or_else(|code| partitions.iter().map(|_| Err(code)).collect());
    numbers(partitions).into_iter().zip(results).collect()
}

/// Whether clients expect this error for a whole request, and not for single partitions.
fn is_about_group(code: ErrorCode) -> bool {
    use ErrorCode::{GroupSubscribedToTopic, TopicAuthorizationFailed, UnknownTopicOrPartition};
    !matches!(code, GroupSubscribedToTopic | TopicAuthorizationFailed | UnknownTopicOrPartition)
}

async fn join(group: GroupHandle<'_>, request: Join, w: &mut Writer) {
    let refused = |member| Joined { generation: -1, member, ..Joined::default() };
    let id = request.member.id.clone();
    let (error, joined) = match group.join(request).await {
        Ok(JoinOutcome::Joined(joined)) => (None, joined),
        Ok(JoinOutcome::RetryAs(id)) => (Some(ErrorCode::MemberIdRequired), refused(id)),
        Err(code) => (Some(code), refused(id)),
    };
    w.throttle(2).error(error).i32(joined.generation).string(&joined.protocol);
    w.string(&joined.leader).string(&joined.member).array(
        joined.members,
        |w, (member, metadata)| {
            w.string(&member.id)
                .since(5, |w| w.nullable_string(member.instance.as_deref()))
                .bytes(&metadata)
        },
    );
}

/// An error of the whole request is also given for each partition. Some clients look only there, and take a partition
/// that is missing for one without an offset.
async fn fetch_offsets(group: GroupHandle<'_>, topics: Option<ByTopic<()>>, w: &mut Writer) {
    let topics = match topics {
        Some(topics) => Ok(topics),
        None => group.committed_partitions().await,
    };
    let mut error = topics.as_ref().err().copied();
    let mut results = Vec::new();
    for (topic, partitions) in topics.unwrap_or_default() {
        let offsets = match error {
            Some(code) => Err(code),
            None => group.offsets(&topic, &numbers(&partitions)).await,
        };
        error = offsets.as_ref().err().copied().filter(|code| is_about_group(*code));
        results.push((topic, each_partition(&partitions, offsets)));
    }
    if error.is_some() && group.planted().has(KafkaBug::OutageAsNoOffset) {
        results.clear();
    }
    // In this response, aiokafka and librdkafka don't retry COORDINATOR_NOT_AVAILABLE.
    let code = |error| match error {
        Some(ErrorCode::CoordinatorNotAvailable) => COORDINATOR_LOAD_IN_PROGRESS,
        error => error.map_or(0, |code| code as i16),
    };
    w.throttle(3).by_topic(results, |w, result| {
        let error = result.as_ref().err().copied();
        let none = Offset { offset: -1, epoch: -1, metadata: String::new() };
        let Offset { offset, epoch, metadata } = result.ok().flatten().unwrap_or(none);
        w.i64(offset).since(5, |w| w.i32(epoch)).string(&metadata).i16(code(error))
    });
    w.since(2, |w| w.i16(code(error)));
}

pub(super) async fn describe(
    groups: &Groups,
    caller: &Caller,
    names: BTreeSet<String>,
    w: &mut Writer,
) {
    let mut described = Vec::new();
    for name in &names {
        described.push((name, groups.get(caller, name).existing().await));
    }
    w.throttle(1).array(described, |w, (name, group)| {
        // In these versions, a group that does not exist is described as dead.
        let error =
            group.as_ref().err().copied().filter(|code| *code != ErrorCode::GroupIdNotFound);
        w.error(error).string(name).string(group.as_ref().map_or("Dead", |group| group.state));
        let group = group.unwrap_or_default();
        w.string(&group.protocol_type).string(&group.protocol).array(group.members, |w, member| {
            w.string(&member.name.id)
                .since(4, |w| w.nullable_string(member.name.instance.as_deref()));
            w.string(&member.client)
                .string(&member.host)
                .bytes(&member.metadata)
                .bytes(&member.assignment)
        });
        w.since(3, |w| w.i32(OPERATIONS_OMITTED))
    });
}

pub(super) async fn list(groups: &Groups, caller: &Caller, states: &[String], w: &mut Writer) {
    let listed = groups.list(caller).await;
    w.throttle(1).error(listed.as_ref().err().copied());
    let states: BTreeSet<_> = states.iter().map(|state| state.to_lowercase()).collect();
    let mut listed = listed.unwrap_or_default();
    listed.retain(|_, group| states.is_empty() || states.contains(&group.state.to_lowercase()));
    w.array(listed, |w, (name, group)| {
        w.string(&name).string(&group.protocol_type).since(4, |w| w.string(group.state))
    });
}

pub(super) async fn delete(
    groups: &Groups,
    caller: &Caller,
    names: BTreeSet<String>,
    w: &mut Writer,
) {
    let mut deleted = Vec::new();
    for name in &names {
        deleted.push((name, groups.get(caller, name).delete().await));
    }
    w.throttle(0).array(deleted, |w, (name, result)| w.string(name).error(result.err()));
}
