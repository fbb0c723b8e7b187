//! Decodes requests. Trailing fields that the listener has no use for are not read.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use waltz_core::text::secret::Secret;

use super::groups::{Join, MemberName, Membership, Offset};
use super::reader::{Decoded, Reader};
use super::{APIS, Api, ByTopic};
use crate::error::Malformed;
use crate::filter::Filter;

#[derive(Debug)]
pub(crate) struct Header {
    pub(crate) api: Api,
    pub(crate) version: i16,
    pub(crate) correlation: i32,
}

#[derive(Debug)]
pub(crate) enum Request {
    Versions { is_supported: bool },
    SaslHandshake { mechanism: String },
    SaslAuthenticate(Secret<Bytes>),
    Authenticated(Call),
}

/// A request that needs a role.
#[derive(Debug)]
pub(crate) enum Call {
    /// `None` asks for all topics.
    Metadata(Option<BTreeSet<String>>),
    DescribeConfigs(Vec<(Resource, Option<Vec<String>>)>),
    DescribeLogDirs,
    CreateTopics(Vec<String>),
    Fetch(Fetch),
    /// The client's current leader epoch, and a timestamp.
    ListOffsets(ByTopic<(i32, i64)>),
    /// The client's current leader epoch, and the epoch whose end it asks for.
    OffsetForLeaderEpoch(ByTopic<(i32, i32)>),
    /// A request about the group with this name.
    Group(String, GroupCall),
    DescribeGroups(BTreeSet<String>),
    ListGroups {
        states: Vec<String>,
    },
    DeleteGroups(BTreeSet<String>),
    Write(Write),
}

#[derive(Debug)]
pub(crate) enum GroupCall {
    FindCoordinator,
    Join(Join),
    Sync(Membership, Vec<(String, Bytes)>),
    Heartbeat(Membership),
    Leave(Vec<MemberName>),
    Commit(Membership, ByTopic<Offset>),
    /// `None` asks for all offsets.
    FetchOffsets(Option<ByTopic<()>>),
    DeleteOffsets(ByTopic<()>),
}

/// A request of a producer, or one that would change a topic.
#[derive(Debug)]
pub(crate) enum Write {
    Produce { acks: i16, topics: ByTopic<()> },
    InitProducerId { is_transactional: bool },
    FindTransactionCoordinator,
    DeleteTopics(Vec<String>),
    CreatePartitions(Vec<String>),
    DeleteRecords(ByTopic<i64>),
    AlterConfigs(Vec<Resource>),
}

/// The type and name of something that has a configuration.
pub(crate) type Resource = (i8, String);

#[derive(Debug)]
pub(crate) struct Fetch {
    pub(crate) max_wait: Duration,
    pub(crate) min_bytes: usize,
    pub(crate) max_bytes: usize,
    /// Whether it continues a fetch session, and so lists only the partitions that have changed.
    pub(crate) is_incremental: bool,
    pub(crate) topics: ByTopic<FetchPartition>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchPartition {
    pub(crate) epoch: i32,
    pub(crate) offset: i64,
    pub(crate) max_bytes: usize,
    pub(crate) filter: Filter,
}

pub(crate) fn decode(frame: &[u8]) -> Decoded<(Header, Request)> {
    let r = &mut Reader::new(frame);
    let key = r.i16()?;
    let version = r.i16()?;
    let correlation = r.i32()?;
    let api = match APIS.iter().find(|(api, _)| *api as i16 == key) {
        Some((api, versions)) if versions.contains(&version) => *api,
        // The answer in version 0 tells the client which version to use instead.
        Some(&(api @ Api::Versions, _)) => {
            return Ok((
                Header { api, version: 0, correlation },
                Request::Versions { is_supported: false },
            ));
        }
        _ => return Err(Malformed::Unsupported { key, version }),
    };
    let client = r.nullable_string()?.unwrap_or_default();
    r.version = version;
    r.is_flexible = api.is_flexible(version);
    r.tags()?;
    Ok((Header { api, version, correlation }, body(r, api, client)?))
}

fn body(r: &mut Reader<'_>, api: Api, client: String) -> Decoded<Request> {
    let names = |r: &mut Reader<'_>| r.array(Reader::string);
    Ok(Request::Authenticated(match api {
        Api::Versions => return Ok(Request::Versions { is_supported: true }),
        Api::SaslHandshake => return Ok(Request::SaslHandshake { mechanism: r.string()? }),
        Api::SaslAuthenticate => return Ok(Request::SaslAuthenticate(Secret::new(r.bytes()?))),
        Api::Metadata => {
            let topics = r.nullable_array(|r| Ok((r.string()?, r.tags()?).0))?;
            Call::Metadata(
                topics.filter(|all| r.version > 0 || !all.is_empty()).map(BTreeSet::from_iter),
            )
        }
        Api::DescribeConfigs => Call::DescribeConfigs(
            r.array(|r| Ok(((r.i8()?, r.string()?), r.nullable_array(Reader::string)?)))?,
        ),
        Api::DescribeLogDirs => Call::DescribeLogDirs,
        Api::Fetch => Call::Fetch(fetch(r, Filter::of_client(&client))?),
        Api::ListOffsets => {
            let _replica = r.i32()?;
            let _isolation = r.since(2, Reader::i8)?;
            Call::ListOffsets(r.by_topic(|r| {
                let wanted = (epoch(r, 4)?, r.i64()?);
                let _max_offsets = r.take(if r.version == 0 { 4 } else { 0 })?;
                Ok(wanted)
            })?)
        }
        Api::OffsetForLeaderEpoch => {
            let _replica = r.since(3, Reader::i32)?;
            Call::OffsetForLeaderEpoch(r.by_topic(|r| Ok((r.i32()?, r.i32()?)))?)
        }
        Api::FindCoordinator => match (r.string()?, r.since(1, Reader::i8)?) {
            (group, None | Some(0)) => Call::Group(group, GroupCall::FindCoordinator),
            _ => Call::Write(Write::FindTransactionCoordinator),
        },
        Api::JoinGroup => Call::Group(r.string()?, GroupCall::Join(join(r, client)?)),
        Api::SyncGroup => {
            Call::Group(r.string()?, GroupCall::Sync(membership(r, 3)?, named_bytes(r)?))
        }
        Api::Heartbeat => Call::Group(r.string()?, GroupCall::Heartbeat(membership(r, 3)?)),
        Api::LeaveGroup => {
            let group = r.string()?;
            let members =
                if r.version < 3 { vec![member(r, 3)?] } else { r.array(|r| member(r, 3))? };
            Call::Group(group, GroupCall::Leave(members))
        }
        Api::OffsetCommit => Call::Group(r.string()?, commit(r)?),
        Api::OffsetFetch => {
            Call::Group(r.string()?, GroupCall::FetchOffsets(r.nullable_by_topic(|_| Ok(()))?))
        }
        Api::OffsetDelete => {
            Call::Group(r.string()?, GroupCall::DeleteOffsets(r.by_topic(|_| Ok(()))?))
        }
        Api::DescribeGroups => Call::DescribeGroups(names(r)?.into_iter().collect()),
        Api::ListGroups => Call::ListGroups { states: r.since(4, names)?.unwrap_or_default() },
        Api::DeleteGroups => Call::DeleteGroups(names(r)?.into_iter().collect()),
        Api::Produce => {
            let _transaction = r.since(3, Reader::nullable_string)?;
            let acks = r.i16()?;
            let _timeout = r.i32()?;
            Call::Write(Write::Produce { acks, topics: r.by_topic(|r| r.slice().map(drop))? })
        }
        Api::InitProducerId => {
            Call::Write(Write::InitProducerId { is_transactional: r.nullable_string()?.is_some() })
        }
        Api::CreateTopics => Call::CreateTopics(r.array(|r| {
            let topic = r.string()?;
            let _partitions = r.i32()?;
            let _replicas = r.i16()?;
            let _assignments = r.array(|r| Ok((r.i32()?, r.array(Reader::i32)?)))?;
            skip_configs(r, api).map(|()| topic)
        })?),
        Api::DeleteTopics => Call::Write(Write::DeleteTopics(names(r)?)),
        Api::CreatePartitions => Call::Write(Write::CreatePartitions(r.array(|r| {
            let topic = r.string()?;
            let _count = r.i32()?;
            let _assignments = r.array(|r| r.array(Reader::i32))?;
            Ok(topic)
        })?)),
        Api::DeleteRecords => Call::Write(Write::DeleteRecords(r.by_topic(Reader::i64)?)),
        Api::AlterConfigs | Api::IncrementalAlterConfigs => {
            Call::Write(Write::AlterConfigs(r.array(|r| {
                let resource = (r.i8()?, r.string()?);
                skip_configs(r, api).map(|()| resource)
            })?))
        }
    }))
}

fn skip_configs(r: &mut Reader<'_>, api: Api) -> Decoded<()> {
    let operation_bytes = usize::from(api == Api::IncrementalAlterConfigs);
    r.array(|r| Ok((r.string()?, r.take(operation_bytes)?, r.nullable_string()?))).map(drop)
}

fn epoch(r: &mut Reader<'_>, since: i16) -> Decoded<i32> {
    Ok(r.since(since, Reader::i32)?.unwrap_or(-1))
}

fn fetch(r: &mut Reader<'_>, filter: Filter) -> Decoded<Fetch> {
    let _replica = r.i32()?;
    let max_wait = r.millis()?;
    let min_bytes = r.size()?;
    let max_bytes = r.size()?;
    let _isolation = r.i8()?;
    let _session = r.since(7, Reader::i32)?;
    let session_epoch = epoch(r, 7)?;
    let topics = r.by_topic(|r| {
        let epoch = epoch(r, 9)?;
        let offset = r.i64()?;
        let _log_start = r.since(5, Reader::i64)?;
        Ok(FetchPartition { epoch, offset, max_bytes: r.size()?, filter })
    })?;
    Ok(Fetch { max_wait, min_bytes, max_bytes, is_incremental: session_epoch > 0, topics })
}

fn member(r: &mut Reader<'_>, instance_since: i16) -> Decoded<MemberName> {
    Ok(MemberName {
        id: r.string()?,
        instance: r.since(instance_since, Reader::nullable_string)?.flatten(),
    })
}

fn membership(r: &mut Reader<'_>, instance_since: i16) -> Decoded<Membership> {
    Ok(Membership { generation: r.i32()?, member: member(r, instance_since)? })
}

fn named_bytes(r: &mut Reader<'_>) -> Decoded<Vec<(String, Bytes)>> {
    r.array(|r| Ok((r.string()?, r.bytes()?)))
}

fn join(r: &mut Reader<'_>, client: String) -> Decoded<Join> {
    let session_timeout = r.millis()?;
    let rebalance_timeout = r.since(1, Reader::millis)?.unwrap_or(session_timeout);
    let member = member(r, 5)?;
    let protocol_type = r.string()?;
    let protocols = named_bytes(r)?;
    // A consumer's metadata begins with a version and its topics. Custom assignors may send anything else.
    let subscription = protocols.first().filter(|_| protocol_type == "consumer");
    let topics =
        subscription.and_then(|(_, bytes)| Reader::new(bytes.get(2..)?).array(Reader::string).ok());
    Ok(Join {
        member,
        client,
        host: String::new(),
        needs_id_first: r.version >= 4,
        session_timeout,
        rebalance_timeout,
        protocol_type,
        topics: topics.into_iter().flatten().collect(),
        protocols,
    })
}

fn commit(r: &mut Reader<'_>) -> Decoded<GroupCall> {
    let membership = membership(r, 7)?;
    let _retention = r.take(if matches!(r.version, 2..=4) { 8 } else { 0 })?;
    let offsets = r.by_topic(|r| {
        let offset = r.i64()?;
        let epoch = epoch(r, 6)?;
        let _timestamp = r.take(if r.version == 1 { 8 } else { 0 })?;
        Ok(Offset { offset, epoch, metadata: r.nullable_string()?.unwrap_or_default() })
    })?;
    Ok(GroupCall::Commit(membership, offsets))
}
