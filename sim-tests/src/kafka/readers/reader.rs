//! A model of a consumer with the defaults that make skips silent: it starts at the end of the log if its group has no
//! offset, sends no leader epochs, and ignores the errors of its commits.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use madsim::time::sleep;
use waltz_client::operator::NodeId;
use waltz_core::time::Random;
use waltz_kafka::ErrorCode;

use super::Site;
use super::wire::{Code, Connection, DISCONNECTED, LATEST, Member, Wait};
use crate::kafka::PAUSE;

const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

/// What the consumers of one group have seen.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// For each partition, the offset before which the group has got every record.
    pub(super) next: Vec<i64>,
    /// The offsets of the last acknowledged commit.
    pub(super) committed: Vec<i64>,
    /// How many commits were acknowledged.
    pub(super) commits: u64,
    /// The last request that failed, and how.
    pub(super) error: Option<(&'static str, Code)>,
}

/// A consumer group. One of its consumers runs at a time, and reads all partitions.
#[derive(Clone)]
pub(super) struct Reader {
    site: Site,
    token: &'static str,
    topic: &'static str,
    pub(super) group: String,
    /// Whether its consumers join the group, or assign the partitions to themselves.
    is_member: bool,
    /// The listener that it fetches from, if that is fixed.
    pub(super) broker: Option<NodeId>,
    seen: Arc<Mutex<Seen>>,
}

impl Reader {
    /// Creates a group, with the offset 0 in each of these partitions.
    pub(super) async fn create(
        site: &Site,
        (token, group, topic): (&'static str, String, &'static str),
        partitions: usize,
        is_member: bool,
    ) -> Self {
        let seen = Arc::new(Mutex::new(Seen { next: vec![0; partitions], ..Seen::default() }));
        let reader =
            Self { site: site.clone(), token, topic, group, is_member, broker: None, seen };
        let commit = async || {
            let mut coordinator = reader.coordinator().await?;
            coordinator.commit((&reader.group, topic), &Member::NONE, &vec![0; partitions]).await
        };
        while reader.noting("the first commit", commit().await).is_err() {
            sleep(PAUSE).await;
        }
        reader
    }

    pub(super) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("nothing panics")
    }

    /// Waits until the group has committed these offsets.
    pub(super) async fn until_committed(&self, ends: &[i64]) {
        while self.seen().committed != ends {
            sleep(PAUSE).await;
        }
    }

    fn noting<T>(&self, request: &'static str, result: Result<T, Code>) -> Result<T, Code> {
        result.inspect_err(|code| self.seen().error = Some((request, *code)))
    }

    async fn coordinator(&self) -> Result<Connection, Code> {
        let mut any = self.site.connect(None, self.token).await?;
        let node = any.find_coordinator(&self.group).await?;
        self.site.connect(Some(node), self.token).await
    }

    /// Runs one consumer after the other, until one gets an error that applications see.
    pub(super) async fn run(self) {
        let mut random = self.site.stage.world.random();
        loop {
            let Err(code) = self.consume(&mut random).await;
            if code == ErrorCode::PolicyViolation as Code {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    /// Starts at the committed offsets, and reads until it loses its coordinator or its membership.
    async fn consume(&self, random: &mut Random) -> Result<Infallible, Code> {
        let names = (self.group.as_str(), self.topic);
        let mut coordinator = self.noting("FindCoordinator", self.coordinator().await)?;
        let mut member = Member::NONE;
        if self.is_member {
            member = self.noting("JoinGroup", coordinator.join(names, SESSION_TIMEOUT, 0).await)?;
            self.noting("SyncGroup", coordinator.sync(&self.group, &member).await)?;
        }
        let resumed = self.resume(&mut coordinator, random.bits().is_multiple_of(2)).await;
        let mut positions = self.noting("OffsetFetch", resumed)?;
        let mut leader = None;
        loop {
            sleep(random.between(Duration::ZERO, PAUSE)).await;
            let wait = Wait {
                millis: [0, 100][random.bits() as usize % 2],
                min_bytes: [0, 1, 50_000][random.bits() as usize % 3],
            };
            if self.noting("Fetch", self.fetch(&mut leader, &mut positions, wait).await).is_err() {
                leader = None;
            }
            match self.noting("OffsetCommit", coordinator.commit(names, &member, &positions).await)
            {
                Ok(()) => {
                    let mut seen = self.seen();
                    seen.committed = positions.clone();
                    seen.commits += 1;
                }
                Err(code) if !self.is_member || code == DISCONNECTED => return Err(code),
                Err(_) => {}
            }
            if self.is_member {
                self.noting("Heartbeat", coordinator.heartbeat(&self.group, &member).await)?;
            }
        }
    }

    /// Returns the positions at which a new consumer starts. Like aiokafka, it may look only at errors of partitions.
    async fn resume(
        &self,
        coordinator: &mut Connection,
        is_careful: bool,
    ) -> Result<Vec<i64>, Code> {
        let count = self.seen().next.len();
        let committed = coordinator.committed((&self.group, self.topic), count, 1).await?;
        if is_careful {
            committed.error?;
        }
        let offsets = committed.offsets.into_iter().collect::<Result<Vec<_>, _>>()?;
        if offsets.len() == count && offsets.iter().all(|offset| *offset >= 0) {
            return Ok(offsets);
        }
        loop {
            if let Ok(mut leader) = self.site.connect(self.broker, self.token).await
                && let Ok(ends) = leader.list_offsets(self.topic, count, LATEST).await
            {
                return Ok(ends);
            }
            sleep(PAUSE).await;
        }
    }

    async fn fetch(
        &self,
        leader: &mut Option<Connection>,
        positions: &mut [i64],
        wait: Wait,
    ) -> Result<(), Code> {
        let leader = match leader {
            Some(leader) => leader,
            None => leader.insert(self.site.connect(self.broker, self.token).await?),
        };
        let answers = leader.fetch(self.topic, positions, wait).await?;
        let mut result = Ok(());
        for (partition, (answer, position)) in answers.into_iter().zip(positions).enumerate() {
            let Ok(fetched) = answer.inspect_err(|code| result = Err(*code)) else { continue };
            let accuse = |text: String| {
                let Self { group, topic, .. } = self;
                self.site.oracle.accuse(format!("{group} in {topic}/{partition} {text}"));
            };
            for (offsets, _) in fetched.batches {
                let next = &mut self.seen().next[partition];
                if offsets.start != *position || offsets.start > *next {
                    accuse(format!(
                        "gets {offsets:?} at {position} without an error, and misses {next}"
                    ));
                }
                *position = offsets.end;
                *next = offsets.end.max(*next);
            }
            if fetched.high_water_mark < 0 {
                accuse("gets neither an error nor the high-water mark".to_owned());
            }
        }
        result
    }
}
