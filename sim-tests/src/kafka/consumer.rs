//! A model of a Kafka consumer: it joins, resumes at the committed offsets, and commits ever higher ones.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use madsim::time::sleep;
use waltz_client::operator::NodeId;
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::time::Random;
use waltz_kafka::ErrorCode;
use waltz_kafka::group::{GroupHandle, Join, JoinOutcome, MemberName, Membership, Offset};

use super::listeners::{ListenerId, Listeners};
use super::oracle::Oracle;
use super::{PARTITIONS, PAUSE};
use crate::workloads::Stage;

pub(super) struct Consumer {
    stage: Stage,
    listeners: Listeners,
    oracle: Oracle,
    random: Random,
    coordinator: Option<ListenerId>,
    name: MemberName,
    session_timeout: Duration,
}

impl Consumer {
    pub(super) fn new(stage: &Stage, listeners: &Listeners, oracle: &Oracle) -> Self {
        let mut random = stage.world.random();
        let session_timeout = random.between(10 * PAUSE, 80 * PAUSE);
        let stage = stage.clone();
        let listeners = listeners.clone();
        let oracle = oracle.clone();
        Self {
            stage,
            listeners,
            oracle,
            random,
            coordinator: None,
            name: MemberName::default(),
            session_timeout,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let Err(error) = self.take_part().await;
            if error == ErrorCode::UnknownMemberId {
                self.name.id.clear();
            }
        }
    }

    /// Sends a request to the coordinator. During the storm, some requests are delayed for seconds.
    async fn call<T: Send + 'static>(
        &mut self,
        request: impl for<'a> FnOnce(GroupHandle<'a>) -> BoxFuture<'a, Result<T, ErrorCode>>
        + Send
        + 'static,
    ) -> Result<T, ErrorCode> {
        let is_stormy = !self.stage.recovery.is_complete();
        self.coordinator.take_if(|listener| {
            if is_stormy { self.random.bits().is_multiple_of(20) } else { listener.is_rival }
        });
        let stalls = is_stormy && self.random.bits().is_multiple_of(60);
        sleep(self.random.between(Duration::ZERO, if stalls { 60 * PAUSE } else { PAUSE / 10 }))
            .await;
        let node = loop {
            if let Some(node) = self.coordinator {
                break node;
            }
            sleep(PAUSE / 4).await;
            let any = (self.random.bits() % u64::from(self.stage.plan.services)) as u32;
            if !self.stage.cluster.is_dead(any) {
                let listener = ListenerId {
                    node: NodeId(any + 1),
                    is_rival: is_stormy && self.random.bits().is_multiple_of(4),
                };
                let found =
                    self.listeners.call(listener, |group| Box::pin(group.coordinator())).await;
                self.coordinator =
                    found.and_then(Result::ok).map(|(node, _)| ListenerId { node, ..listener });
            }
        };
        let answer = self.listeners.call(node, request).await;
        if matches!(
            answer,
            None | Some(Err(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable))
        ) {
            self.coordinator = None;
        }
        // An unanswered commit could overtake this member's next one, as in Kafka. So it continues as a new member.
        answer.unwrap_or(Err(ErrorCode::UnknownMemberId))
    }

    /// Takes part in one generation.
    async fn take_part(&mut self) -> Result<Infallible, ErrorCode> {
        let (who, partitions) = self.join().await?;
        let floor = self.oracle.acknowledged();
        let offsets = self.offsets(DEFAULT_LOG, partitions.clone()).await?;
        let mut positions: Vec<_> = partitions.into_iter().zip(offsets).collect();
        self.oracle.resumed(&floor, &positions);
        loop {
            sleep(self.random.between(Duration::ZERO, PAUSE)).await;
            let who = who.clone();
            let result = match self.random.bits() % 100 {
                0 if !self.stage.recovery.is_complete() => {
                    self.call(|group| Box::pin(async move { group.leave(&[who.member]).await }))
                        .await?;
                    Err(ErrorCode::UnknownMemberId)
                }
                ..25 => {
                    self.call(|group| Box::pin(async move { group.heartbeat(&who).await })).await
                }

                _ => {
                    positions
                        .iter_mut()
                        .for_each(|(_, offset)| *offset += 1 + (self.random.bits() % 9) as i64);
                    self.oracle.consumed(&positions);
                    self.commit(who, DEFAULT_LOG, positions.clone())
                        .await
                        .map(|()| self.oracle.committed(&positions))
                }
            };
            if !self.stage.recovery.is_complete() && self.random.bits().is_multiple_of(12) {
                self.monitor();
            }
            // Like Kafka's clients, it keeps its partitions while it looks for the coordinator.
            if !matches!(
                result,
                Err(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)
            ) {
                result?;
            }
        }
    }

    /// Reads all offsets at once from the other one of the two rivals, as a tool that shows the lag might.
    fn monitor(&self) {
        let Some(own) = self.coordinator else { return };
        let listeners = self.listeners.clone();
        let oracle = self.oracle.clone();
        let other = ListenerId { is_rival: !own.is_rival, ..own };
        drop(madsim::task::spawn(async move {
            let floor = oracle.acknowledged();
            let read = listeners
                .call(other, |group| Box::pin(read(group, DEFAULT_LOG, (0..PARTITIONS).collect())));
            if let Some(Ok(offsets)) = read.await {
                oracle.resumed(&floor, &(0..).zip(offsets).collect::<Vec<_>>());
            }
        }));
    }

    async fn join(&mut self) -> Result<(Membership, Vec<u32>), ErrorCode> {
        let request = Join {
            member: self.name.clone(),
            needs_id_first: self.random.bits().is_multiple_of(2),
            session_timeout: self.session_timeout,
            rebalance_timeout: 10 * PAUSE,
            protocol_type: "consumer".to_owned(),
            protocols: vec![("random".to_owned(), Bytes::new())],
            topics: [DEFAULT_LOG.to_owned()].into(),
            ..Join::default()
        };
        let joined = match self.call(|group| Box::pin(group.join(request))).await? {
            JoinOutcome::Joined(joined) => joined,
            JoinOutcome::RetryAs(id) => {
                self.name.id = id;
                return Err(ErrorCode::MemberIdRequired);
            }
        };
        self.name.id = joined.member;
        let count = joined.members.len();
        let shift = self.random.bits() as u8 as usize;
        let assignments = joined.members.into_iter().enumerate().map(|(index, (member, _))| {
            let own = (0..PARTITIONS as u8)
                .filter(|partition| (usize::from(*partition) + shift) % count == index);
            (member.id, own.collect())
        });
        let who = Membership { generation: joined.generation, member: self.name.clone() };
        let sender = who.clone();
        let assignments = assignments.collect();
        let assigned = self
            .call(|group| Box::pin(async move { group.sync(&sender, assignments).await }))
            .await?;
        let partitions: Vec<_> = assigned.into_iter().map(u32::from).collect();
        self.oracle.assigned(&joined.leader, &who, &partitions);
        Ok((who, partitions))
    }

    pub(super) async fn offsets(
        &mut self,
        topic: &'static str,
        partitions: Vec<u32>,
    ) -> Result<Vec<i64>, ErrorCode> {
        self.call(move |group| Box::pin(read(group, topic, partitions))).await
    }

    pub(super) async fn commit(
        &mut self,
        who: Membership,
        topic: &'static str,
        positions: Vec<(u32, i64)>,
    ) -> Result<(), ErrorCode> {
        let offset = |(partition, offset)| {
            (partition, Offset { offset, epoch: -1, metadata: String::new() })
        };
        let offsets: Vec<_> = positions.into_iter().map(offset).collect();
        let results = self
            .call(move |group| Box::pin(async move { group.commit(&who, topic, &offsets).await }));
        results.await?.into_iter().collect()
    }
}

async fn read(
    group: GroupHandle<'_>,
    topic: &'static str,
    partitions: Vec<u32>,
) -> Result<Vec<i64>, ErrorCode> {
    let offsets = group.offsets(topic, &partitions).await?;
    offsets.into_iter().map(|offset| Ok(offset?.map_or(0, |one| one.offset))).collect()
}
