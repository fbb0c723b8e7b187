//! Streams the committed transactions of one or more partitions over HTTP until the client disconnects.
//!
//! A feed continues across failovers. Each item includes the feed's position, so a client can resume at any node
//! without gaps or duplicates.
//!
//! ```text
//!   Feed (a partition each) ──▶ Follower ──▶ Writer (events or lines) ──▶ body, as fast as it is read
//! ```

mod marks;
mod writer;

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderName;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream::{self, Stream};
use marks::{After, Marks};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, timeout, timeout_at};
use waltz_admin::values::log_mark::{FeedFailure, LogMark};
use waltz_client::errors::{FeedError, FetchError};
use waltz_client::{Feed, FeedOptions, PartitionId, Transaction};
use writer::Writer;

use super::callers::Caller;
use super::filter::Filter;
use super::groups::{group_end, read_groups, rest_of_group};
use super::query::Query;
use super::refusal::Refusal;
use super::transaction_json::{Form, data_of};

/// Something is sent at least this often: proxies close what is silent for longer.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// A reader that consumes nothing for this long is stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Transactions of one partition that are sent together at most.
const AT_ONCE: usize = 256;
/// Most partitions of one feed.
pub(super) const MOST_PARTITIONS: usize = 64;

/// What a feed is to carry.
#[derive(Debug)]
pub(super) struct Plan {
    after: After,
    writer: Writer,
    form: Form,
    filter: Filter,
    has_whole_groups: bool,
}

impl Plan {
    /// Reads what is asked for: of this partition, or of those in the address.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(super) fn read(request: &Parts, partition: Option<PartitionId>) -> Result<Self, Refusal> {
        let mut query = Query::of(&request.uri);
        let after = match partition {
            Some(partition) => After::of_one(partition, &mut query, &request.headers)?,
            None => After::of_several(&mut query, &request.headers)?,
        };
        let form = query.one("data", Form::read)?.unwrap_or_default();
        let filter = Filter::read(&mut query)?;
        let tells_progress = query.one("progress", str::parse)?.unwrap_or_default();
        let has_whole_groups = query.one("groups", read_groups)?.unwrap_or_default();
        query.end()?;
        Ok(Self {
            after,
            writer: Writer::for_whom(&request.headers, tells_progress),
            form,
            filter,
            has_whole_groups,
        })
    }

    /// The partitions that it is about.
    pub(super) fn partitions(&self) -> usize {
        self.after.len()
    }

    /// Begins to answer, with as many places as it has partitions, and this credit for each.
    ///
    /// # Errors
    /// When it can't begin for a reason that stays.
    pub(super) async fn start(
        self,
        caller: Arc<Caller>,
        places: OwnedSemaphorePermit,
        credit_bytes: u32,
    ) -> Result<Response, Refusal> {
        let Self { after, mut writer, form, filter, has_whole_groups } = self;
        let known = match caller.client.cluster().await.map_err(Refusal::from) {
            Ok(view) => view.partitions,
            Err(refusal) if refusal.passes => return Ok(come_again(writer, &refusal)),
            Err(refusal) => return Err(refusal),
        };
        for partition in after.partitions() {
            if known.iter().all(|known| known.partition != partition) {
                return Err(FeedError::UnknownPartition(partition).into());
            }
        }
        if let Some((partition, mark, error)) = after.ambiguous(&caller) {
            writer.refuse(partition, mark, &error);
            return Ok(respond(writer.head(), writer.take().into()));
        }
        let marks = match after.resolve(&caller).await {
            Ok(marks) => marks,
            Err(refusal) if refusal.passes => return Ok(come_again(writer, &refusal)),
            Err(refusal) => return Err(refusal),
        };
        writer.begin(&marks);
        let options = feed_options(form, &filter).credit_bytes(credit_bytes);
        let feeds = open_all(&caller, &marks, &options);
        let (out, chunks) = mpsc::channel(1);
        let head = writer.head();
        let sent = Instant::now();
        let follower = Follower {
            caller,
            marks,
            feeds,
            options,
            form,
            filter,
            has_whole_groups,
            writer,
            out,
            sent,
            _places: places,
        };
        tokio::spawn(follower.run());
        Ok(respond(head, Body::from_stream(chunks_of(chunks))))
    }

    /// Has whoever asks for a feed ask again in a moment. A browser would not after an error.
    pub(super) fn put_off(self, why: &Refusal) -> Response {
        come_again(self.writer, why)
    }
}

fn come_again(mut writer: Writer, why: &Refusal) -> Response {
    writer.pause(&why.body.error);
    respond(writer.head(), writer.take().into())
}

fn respond(kind: &'static str, body: Body) -> Response {
    // nginx would hold events back to send more of them at once.
    let unbuffered = (HeaderName::from_static("x-accel-buffering"), "no");
    ([(CONTENT_TYPE, kind), unbuffered], body).into_response()
}

fn chunks_of(
    mut chunks: mpsc::Receiver<Bytes>,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send {
    stream::poll_fn(move |cx| chunks.poll_recv(cx).map(|chunk| chunk.map(Ok)))
}

fn feed_options(form: Form, filter: &Filter) -> FeedOptions {
    let options = match form {
        Form::Absent => FeedOptions::new().headers_only(),
        Form::Readable | Form::Base64 => FeedOptions::new(),
    };
    let options = filter.index_query().into_iter().fold(options, FeedOptions::query);
    if filter.with_readers() { options.with_readers() } else { options }
}

fn open_all(caller: &Caller, marks: &Marks, options: &FeedOptions) -> Vec<Feed> {
    marks.iter().map(|(partition, mark)| open(caller, partition, mark, options)).collect()
}

fn open(
    caller: &Caller,
    partition: PartitionId,
    LogMark { mark, log }: LogMark,
    options: &FeedOptions,
) -> Feed {
    caller.client.feed_with(
        partition,
        mark,
        log.into_iter().fold(options.clone(), FeedOptions::log),
    )
}

/// A running feed.
struct Follower {
    caller: Arc<Caller>,
    /// Everything up to here was written, or is not wanted.
    marks: Marks,
    feeds: Vec<Feed>,
    options: FeedOptions,
    form: Form,
    filter: Filter,
    has_whole_groups: bool,
    writer: Writer,
    out: mpsc::Sender<Bytes>,
    /// When something was sent last.
    sent: Instant,
    _places: OwnedSemaphorePermit,
}

/// What has come, and the end of a partition's feed if that has come, too.
struct Come {
    transactions: Vec<Transaction>,
    ended: Option<(usize, FeedError)>,
}

impl Follower {
    /// Writes until nobody reads any more, or nothing more can come.
    async fn run(mut self) {
        let out = self.out.clone();
        tokio::select! {
            () = out.closed() => {}
            () = self.follow() => {}
        }
    }

    async fn follow(&mut self) {
        loop {
            // All that they have given out was written.
            self.feeds.iter().for_each(|feed| self.marks.pass(feed));
            if !(self.send().await && self.until_taken().await) {
                return;
            }
            let come = poll_fn(|cx| gather(&mut self.feeds, cx));
            let Ok(Come { transactions, ended }) = timeout_at(self.sent + KEEP_ALIVE, come).await
            else {
                continue;
            };
            let has_whole_groups = self.has_whole_groups;
            let is_one_item = |one: &Transaction, next: &Transaction| {
                has_whole_groups
                    && one.partition() == next.partition()
                    && group_end(one).includes(next.id())
            };
            for item in transactions.chunk_by(is_one_item).collect::<Vec<_>>() {
                let written = match has_whole_groups {
                    true => self.write_group(item).await,
                    false => self.write(&item[0]).await,
                };
                if let Err(error) = written {
                    let error = FeedError::Failed(error.to_string());
                    return self.end(item[0].partition(), &error).await;
                }
            }
            match ended {
                None => {}
                // Nobody could be asked for a while. The next server will answer.
                Some((at, FeedError::TimedOut(_))) if !self.caller.client.is_spent() => {
                    let partition = self.feeds[at].partition();
                    self.marks.learn(&self.feeds[at]);
                    let mark = self.marks.of(partition);
                    self.feeds[at] = open(&self.caller, partition, mark, &self.options);
                }
                Some((at, error)) => {
                    return self.end(self.feeds[at].partition(), &error).await;
                }
            }
        }
    }

    /// Writes the group of these members. A filtered feed may never deliver its end, so the rest is read separately.
    async fn write_group(&mut self, members: &[Transaction]) -> Result<(), FetchError> {
        let is_new =
            |last: &&Transaction| !self.marks.of(last.partition()).mark.includes(last.id());
        let Some(last) = members.last().filter(is_new) else { return Ok(()) };
        let rest = rest_of_group(&self.caller.client, last).await?;
        let mut wanted = Vec::new();
        for member in members.iter().chain(&rest) {
            if self.filter.has(member) {
                wanted.push((member, data_of(member, self.form).await?));
            }
        }
        self.marks.advance(rest.last().unwrap_or(last));
        if !wanted.is_empty() {
            self.writer.write_group(&wanted, self.form, &self.marks);
        }
        Ok(())
    }

    async fn write(&mut self, transaction: &Transaction) -> Result<(), FetchError> {
        if self.filter.has(transaction) {
            let data = data_of(transaction, self.form).await?;
            self.marks.advance(transaction);
            self.writer.write(transaction, &data, self.form, &self.marks);
        } else {
            self.marks.advance(transaction);
        }
        Ok(())
    }

    /// Hands over what was written. Whether somebody reads it.
    async fn send(&mut self) -> bool {
        let mut chunk = self.writer.take();
        if chunk.is_empty() && self.sent.elapsed() >= KEEP_ALIVE {
            // Perhaps much has come, and nothing of it was wanted.
            self.writer.keep_alive(&self.marks);
            chunk = self.writer.take();
        }
        if chunk.is_empty() {
            return true;
        }
        let is_read = self.out.send(chunk).await.is_ok();
        self.sent = Instant::now();
        is_read
    }

    /// Waits until what was sent is on its way. Whether somebody reads it.
    ///
    /// Each feed holds several records, however long they are. So a reader that stands still has none meanwhile.
    async fn until_taken(&mut self) -> bool {
        if let Ok(room) = timeout(STALL_TIMEOUT, self.out.reserve()).await {
            return room.is_ok();
        }
        self.feeds.drain(..).for_each(|feed| self.marks.learn(&feed));
        let is_read = self.out.reserve().await.is_ok();
        if is_read {
            self.feeds = open_all(&self.caller, &self.marks, &self.options);
        }
        is_read
    }

    async fn end(&mut self, partition: PartitionId, error: &FeedError) {
        let fork =
            self.feeds.iter().find(|feed| feed.partition() == partition).and_then(Feed::fork);
        self.writer.end(
            partition,
            self.marks.of(partition).mark,
            &FeedFailure { error: error.clone(), fork },
        );
        self.send().await;
    }
}

/// Takes what has come, of each feed in turn.
fn gather(feeds: &mut [Feed], cx: &mut Context<'_>) -> Poll<Come> {
    let mut transactions = Vec::new();
    for (at, feed) in feeds.iter_mut().enumerate() {
        let most = transactions.len() + AT_ONCE;
        while transactions.len() < most {
            match Pin::new(&mut *feed).poll_next(cx) {
                Poll::Ready(Some(Ok(transaction))) => transactions.push(transaction),
                Poll::Ready(Some(Err(error))) => {
                    return Poll::Ready(Come { transactions, ended: Some((at, error)) });
                }
                Poll::Ready(None) => {
                    let ended = Some((at, FeedError::Closed));
                    return Poll::Ready(Come { transactions, ended });
                }
                Poll::Pending => break,
            }
        }
    }
    match transactions.is_empty() {
        true => Poll::Pending,
        false => Poll::Ready(Come { transactions, ended: None }),
    }
}
