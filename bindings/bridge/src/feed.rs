//! Opens feeds (subscriptions to committed transactions), and hands their transactions to Python or Java in batches.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use futures_util::StreamExt;
use waltz_client::errors::FeedError;
use waltz_client::{Client, Feed, FeedAll, FeedOptions, Mark, Marks, PartitionId, Transaction};

use crate::draft::take_query;
use crate::engine::{Listener, Signal, locked};
use crate::value::call::{Call, Ended};
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value};

/// A batch ends with so many transactions, or bytes of data.
const BATCH: usize = 512;
const BATCH_BYTES: usize = 1 << 20;

/// The partition, start position and options of a feed that the application requests.
pub(crate) struct Wanted {
    partition: Option<PartitionId>,
    start: Beginning,
    options: FeedOptions,
}

enum Beginning {
    After(Marks),
    End,
    Time(SystemTime),
}

impl Wanted {
    /// The beginning is a list of partitions with their positions, microseconds since 1970, or nothing for the end.
    pub(crate) fn take(arguments: &mut Arguments) -> Result<Self, Fault> {
        let partition = arguments.optional(Arguments::partition)?;
        let start = match arguments.value() {
            Value::Nothing => Beginning::End,
            Value::Number(micros) => {
                let since = Duration::from_micros(micros.max(0).cast_unsigned());
                Beginning::Time(SystemTime::UNIX_EPOCH + since)
            }
            positions => {
                let mut marks = Marks::default();
                Arguments::from(vec![positions]).each("positions", |positions| {
                    let mut position = positions.list("a position")?;
                    marks.set(position.partition()?, position.mark()?, position.log()?);
                    Ok(())
                })?;
                Beginning::After(marks)
            }
        };
        let mut options = FeedOptions::new();
        if arguments.flag("until_now")? {
            options = options.until_now();
        }
        if arguments.flag("lazy")? {
            options = options.headers_only();
        }
        options = arguments.optional(take_query)?.into_iter().fold(options, FeedOptions::query);
        Ok(Self { partition, start, options })
    }

    /// The end is where it is when this returns: what is appended afterwards is read.
    pub(crate) async fn open(self, client: Client, closing: Listener) -> Result<Reader, Fault> {
        let Self { partition, start, options } = self;
        let source = if let Some(one) = partition {
            let (mark, log) = match start {
                Beginning::After(after) => (after.mark(one), after.log(one)),
                Beginning::End => (client.end_of(one).await?, None),
                Beginning::Time(time) => (client.mark_before(one, time).await?, None),
            };
            let options = log.into_iter().fold(options, FeedOptions::log);
            Source::One(client.feed_with(one, mark, options))
        } else {
            let marks = match start {
                Beginning::After(after) => after,
                Beginning::End => client.end_marks().await?,
                Beginning::Time(time) => client.marks_before(time).await?,
            };
            Source::All(client.feed_all(marks, options))
        };
        let state = Mutex::new(State { client, source, next: None });
        Ok(Reader { state, closed: Signal::new(), closing })
    }
}

/// A feed that is open.
pub(crate) struct Reader {
    state: Mutex<State>,
    closed: Signal,
    /// Its client's.
    closing: Listener,
}

struct State {
    client: Client,
    source: Source,
    /// What the source gave last, unless that was given out. An error stays.
    next: Option<Result<Transaction, FeedError>>,
}

enum Source {
    One(Feed),
    All(FeedAll),
    /// Where it had come to.
    Closed(Marks),
}

impl Source {
    fn marks(&self) -> Marks {
        match self {
            Self::One(feed) => {
                let mut marks = Marks::default();
                marks.set(feed.partition(), feed.mark().unwrap_or_default(), feed.log());
                marks
            }
            Self::All(feed) => feed.marks(),
            Self::Closed(marks) => marks.clone(),
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Transaction, FeedError>>> {
        match self {
            Self::One(feed) => feed.poll_next_unpin(cx),
            Self::All(feed) => feed.poll_next_unpin(cx),
            Self::Closed(_) => Poll::Ready(None),
        }
    }
}

impl State {
    /// Ready once there is a transaction, or the feed has ended. Nothing is given out.
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.next.is_none() {
            self.next = std::task::ready!(self.source.poll_next(cx));
        }
        Poll::Ready(())
    }

    /// What is ready; nothing once it has ended.
    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Ended> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH && bytes < BATCH_BYTES {
            if self.poll_ready(cx).is_pending() && batch.is_empty() {
                return Poll::Pending;
            }
            let Some(Ok(transaction)) = self.next.take_if(|next| next.is_ok()) else { break };
            bytes += transaction.loaded_bytes().map_or(0, <[u8]>::len);
            batch.push(transaction);
        }
        Poll::Ready(match &self.next {
            _ if !batch.is_empty() => {
                Ok(Value::Transactions(batch, Some(self.client.clone().into())))
            }
            Some(Err(error)) => Err(error.clone().into()),
            _ => Ok(Value::Nothing),
        })
    }

    /// How far it was given out.
    fn marks(&self) -> Marks {
        let mut marks = self.source.marks();
        if let Some(Ok(next)) = &self.next {
            marks.set(next.partition(), Mark::before(next.id()), marks.log(next.partition()));
        }
        marks
    }
}

impl Reader {
    /// Polls until the feed or its client is closed.
    fn until_closed(
        self: Arc<Self>,
        poll: fn(&mut State, &mut Context<'_>) -> Poll<Ended>,
    ) -> Call {
        Call::polled(async move {
            let polling = poll_fn(|cx| poll(&mut locked(&self.state), cx));
            match self.closed.listener().unless(self.closing.clone().unless(polling)).await {
                Some(ended) => ended.ok_or_else(Fault::closed)?,
                None => Ok(Value::Nothing),
            }
        })
    }
}

impl Target for Reader {
    fn call(self: Arc<Self>, name: &str, _: Arguments) -> Result<Call, Fault> {
        match name {
            "next" => Ok(self.until_closed(State::poll_batch)),
            "ready" => Ok(self.until_closed(|it, cx| it.poll_ready(cx).map(|()| Ok(().into())))),
            "positions" => Ok(Call::answer(locked(&self.state).marks())),
            "close" => {
                self.closed.give();
                let mut state = locked(&self.state);
                state.source = Source::Closed(state.marks());
                state.next = None;
                Ok(Call::answer(()))
            }
            _ => Err(Fault::unknown(name)),
        }
    }
}
