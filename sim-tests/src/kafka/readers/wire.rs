//! A minimal Kafka client. It sends real requests to a listener, each in one fixed version.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use madsim::time::timeout;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use waltz_client::operator::NodeId;

use crate::kafka::listeners::{ListenerId, Listeners, REQUEST_TIMEOUT};

/// A Kafka error code, or [`DISCONNECTED`].
pub(crate) type Code = i16;
/// The listener has closed the connection, or did not answer.
pub(super) const DISCONNECTED: Code = -1;
pub(super) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;

fn check(code: Code) -> Result<(), Code> {
    if code == 0 { Ok(()) } else { Err(code) }
}

/// A request in the making, after its header.
#[derive(Default)]
struct Body(Vec<u8>);

impl Body {
    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.put_slice(bytes);
        self
    }

    fn i32(self, value: i32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn i64(self, value: i64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn string(self, text: &str) -> Self {
        self.raw(&(text.len() as i16).to_be_bytes()).raw(text.as_bytes())
    }

    fn bytes(self, bytes: &[u8]) -> Self {
        self.i32(bytes.len() as i32).raw(bytes)
    }

    /// Writes a topic with its partitions from 0 on, and a value for each.
    fn topic<T: Copy>(self, topic: &str, values: &[T], value: impl Fn(Self, T) -> Self) -> Self {
        let head = self.string(topic).i32(values.len() as i32);
        (0..).zip(values).fold(head, |body, (number, one)| value(body.i32(number), *one))
    }

    fn member(group: &str, member: &Member) -> Self {
        Self::default().string(group).i32(member.generation).string(&member.id)
    }
}

fn string(response: &mut Bytes) -> String {
    let length = response.get_i16().max(0) as usize;
    String::from_utf8_lossy(&response.split_to(length)).into_owned()
}

/// Reads the partitions of all topics in a response.
fn partitions<T>(response: &mut Bytes, value: impl Fn(&mut Bytes) -> T) -> Vec<T> {
    let mut values = Vec::new();
    for _ in 0..response.get_i32() {
        string(response);
        for _ in 0..response.get_i32() {
            let _number = response.get_i32();
            values.push(value(response));
        }
    }
    values
}

#[derive(Debug, Clone)]
pub(crate) struct Member {
    generation: i32,
    id: String,
}

impl Member {
    /// A consumer that assigns partitions to itself.
    pub(crate) const NONE: Self = Self { generation: -1, id: String::new() };
}

/// How long a fetch may wait, and for how many bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Wait {
    pub(crate) millis: i32,
    pub(crate) min_bytes: i32,
}

/// The answer to a fetch for one partition.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(super) high_water_mark: i64,
    /// The offsets of each batch, and the timestamp of its first record.
    pub(crate) batches: Vec<(std::ops::Range<i64>, i64)>,
}

impl Fetched {
    fn read(response: &mut Bytes) -> Result<Self, Code> {
        let error = response.get_i16();
        let high_water_mark = response.get_i64();
        let _stable = response.get_i64();
        let _aborted = response.get_i32();
        let length = response.get_i32() as usize;
        let mut records = response.split_to(length);
        let mut batches = Vec::new();
        while records.has_remaining() {
            let first = records.get_i64();
            let length = records.get_i32() as usize;
            let mut batch = records.split_to(length);
            // The leader epoch, the magic byte, the checksum and the attributes.
            batch.advance(11);
            let last_delta = batch.get_i32();
            let time = batch.get_i64();
            batches.push((first..first + i64::from(last_delta) + 1, time));
        }
        check(error).map(|()| Self { high_water_mark, batches })
    }
}

/// The answer to OffsetFetch.
#[derive(Debug)]
pub(crate) struct Committed {
    /// The error of the whole request.
    pub(crate) error: Result<(), Code>,
    /// The partitions that are listed. A group without an offset has -1.
    pub(crate) offsets: Vec<Result<i64, Code>>,
}

pub(crate) struct Connection(DuplexStream);

impl Connection {
    /// Uses a stream to a listener that needs no token.
    pub(crate) fn over(stream: DuplexStream) -> Self {
        Self(stream)
    }

    /// Connects to a node's listener, and presents a token.
    pub(super) async fn open(
        listeners: &Listeners,
        node: NodeId,
        token: &str,
    ) -> Result<Self, Code> {
        let mut connection = Self(listeners.connect(ListenerId { node, is_rival: false }));
        check(connection.call(17, 1, Body::default().string("PLAIN")).await?.get_i16())?;
        let credentials = Body::default().bytes(format!("\0user\0{token}").as_bytes());
        check(connection.call(36, 0, credentials).await?.get_i16())?;
        Ok(connection)
    }

    async fn send(&mut self, key: i16, version: i16, Body(body): Body) -> Result<(), Code> {
        let header = Body::default().raw(&key.to_be_bytes()).raw(&version.to_be_bytes());
        let Body(frame) = Body::default().bytes(&header.i32(0).string("sim").raw(&body).0);
        let sent = timeout(REQUEST_TIMEOUT, self.0.write_all(&frame)).await;
        sent.ok().and_then(Result::ok).ok_or(DISCONNECTED)
    }

    async fn call(&mut self, key: i16, version: i16, body: Body) -> Result<Bytes, Code> {
        self.send(key, version, body).await?;
        let receive = async {
            let mut response = vec![0; self.0.read_u32().await.ok()? as usize];
            self.0.read_exact(&mut response).await.ok()?;
            Some(Bytes::from(response).split_off(size_of::<i32>()))
        };
        timeout(REQUEST_TIMEOUT, receive).await.ok().flatten().ok_or(DISCONNECTED)
    }

    pub(super) async fn find_coordinator(&mut self, group: &str) -> Result<NodeId, Code> {
        let mut response = self.call(10, 0, Body::default().string(group)).await?;
        check(response.get_i16()).map(|()| NodeId(response.get_u32()))
    }

    /// Joins as a new member, with `padding` bytes of user data in its subscription.
    pub(super) async fn join(
        &mut self,
        (group, topic): (&str, &str),
        session: Duration,
        padding: usize,
    ) -> Result<Member, Code> {
        let subscription =
            Body::default().raw(&[0, 0]).i32(1).string(topic).bytes(&vec![0; padding]);
        let timeouts = Body::default().string(group).i32(session.as_millis() as i32).i32(1000);
        let body =
            timeouts.string("").string("consumer").i32(1).string("all").bytes(&subscription.0);
        let mut response = self.call(11, 1, body).await?;
        check(response.get_i16())?;
        let generation = response.get_i32();
        let [_protocol, _leader, id] = [(); 3].map(|()| string(&mut response));
        Ok(Member { generation, id })
    }

    pub(super) async fn sync(&mut self, group: &str, member: &Member) -> Result<(), Code> {
        check(self.call(14, 0, Body::member(group, member).i32(0)).await?.get_i16())
    }

    pub(super) async fn heartbeat(&mut self, group: &str, member: &Member) -> Result<(), Code> {
        check(self.call(12, 0, Body::member(group, member)).await?.get_i16())
    }

    pub(crate) async fn commit(
        &mut self,
        (group, topic): (&str, &str),
        member: &Member,
        offsets: &[i64],
    ) -> Result<(), Code> {
        let body = Body::member(group, member).i64(-1).i32(1);
        let body = body.topic(topic, offsets, |body, offset| body.i64(offset).string(""));
        partitions(&mut self.call(8, 2, body).await?, |one| check(one.get_i16()))
            .into_iter()
            .collect()
    }

    /// Asks for the offsets of a topic's first partitions. The request names the topic `repeats` times.
    pub(crate) async fn committed(
        &mut self,
        (group, topic): (&str, &str),
        count: usize,
        repeats: i32,
    ) -> Result<Committed, Code> {
        let head = Body::default().string(group).i32(repeats);
        let body =
            (0..repeats).fold(head, |body, _| body.topic(topic, &vec![(); count], |body, ()| body));
        let mut response = self.call(9, 2, body).await?;
        let offsets = partitions(&mut response, |one| {
            let offset = one.get_i64();
            let _metadata = string(one);
            check(one.get_i16()).map(|()| offset)
        });
        Ok(Committed { error: check(response.get_i16()), offsets })
    }

    /// Looks up one time, [`LATEST`] or [`EARLIEST`] in a topic's first partitions.
    pub(crate) async fn list_offsets(
        &mut self,
        topic: &str,
        count: usize,
        time: i64,
    ) -> Result<Vec<i64>, Code> {
        let body = Body::default().i32(-1).i32(1).topic(topic, &vec![time; count], Body::i64);
        let found = partitions(&mut self.call(2, 1, body).await?, |one| {
            let error = one.get_i16();
            let _time = one.get_i64();
            let offset = one.get_i64();
            check(error).map(|()| offset)
        });
        found.into_iter().collect()
    }

    fn fetch_request(topic: &str, offsets: &[i64], Wait { millis, min_bytes }: Wait) -> Body {
        let limits = Body::default().i32(-1).i32(millis).i32(min_bytes).i32(1 << 20).raw(&[0]);
        limits.i32(1).topic(topic, offsets, |body, offset| body.i64(offset).i32(1 << 20))
    }

    /// Fetches a topic's first partitions, without leader epochs.
    pub(crate) async fn fetch(
        &mut self,
        topic: &str,
        offsets: &[i64],
        wait: Wait,
    ) -> Result<Vec<Result<Fetched, Code>>, Code> {
        let mut response = self.call(1, 4, Self::fetch_request(topic, offsets, wait)).await?;
        let _throttle = response.get_i32();
        Ok(partitions(&mut response, Fetched::read))
    }

    /// Sends a fetch, and never reads the answer.
    pub(super) async fn fetch_without_reading(&mut self, topic: &str) -> Result<(), Code> {
        let wait = Wait { millis: 1000, min_bytes: 1 << 20 };
        self.send(1, 4, Self::fetch_request(topic, &[0], wait)).await
    }
}
