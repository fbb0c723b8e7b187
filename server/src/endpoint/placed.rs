//! An HTTP connection that holds one of the endpoint's limited connection permits. An idle timeout closes it, so that
//! idle clients can't use up the permits or the node's file descriptors.

use std::borrow::Cow;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep, sleep};

use super::Shutdown;

/// After the last answer, what the client still sends is read and discarded: up to this many bytes, for at most
/// [`DRAIN_TIME`], and until it pauses for [`DRAIN_PAUSE`].
const DRAIN_BYTES: usize = 256 << 20;
const DRAIN_TIME: Duration = Duration::from_secs(30);
const DRAIN_PAUSE: Duration = Duration::from_secs(2);

/// A connection that ends when no byte goes either way for too long.
///
/// It ends in stages: a socket that is closed with bytes in it that nobody has read resets the connection, and the
/// client may lose the answer that says why its request was refused before all of it had come.
pub(crate) struct Placed<S> {
    stream: S,
    /// Set once this end has shut down its writing side.
    drain: Option<Drain>,
    timeout: Duration,
    silence: Pin<Box<Sleep>>,
    input: Input,
    /// The most bytes of one write.
    turn_bytes: usize,
    /// Ends when the thread's other connections have had their turn.
    pause: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    _place: OwnedSemaphorePermit,
}

/// Whether the client's bytes are still read.
enum Input {
    Open,
    OpenUntil(Pin<Box<dyn Future<Output = ()> + Send>>),
    Ended,
}

/// What is left of the budget for discarding input.
struct Drain {
    bytes: usize,
    deadline: Instant,
}

impl<S> Placed<S> {
    /// Gives a connection its place. It may say and take nothing for so long.
    pub(crate) fn new(stream: S, place: OwnedSemaphorePermit, timeout: Duration) -> Self {
        let silence = Box::pin(sleep(timeout));
        Self {
            stream,
            drain: None,
            timeout,
            silence,
            input: Input::Open,
            turn_bytes: usize::MAX,
            pause: None,
            _place: place,
        }
    }

    /// Reports the end of the input once the node is stopping. Answers can still be written.
    pub(crate) fn reading_until(self, shutdown: Shutdown) -> Self {
        Self { input: Input::OpenUntil(Box::pin(shutdown.begun())), ..self }
    }

    /// Lets the thread's other connections, and other threads on its processor, run whenever a write has reached this size.
    #[cfg(feature = "http")]
    pub(crate) fn write_in_turns_of(&mut self, bytes: usize) {
        self.turn_bytes = bytes;
    }

    /// What came of reading or writing, or what silence makes of it.
    fn heed<T>(
        &mut self,
        cx: &mut Context<'_>,
        moved: Poll<io::Result<T>>,
        silent: impl FnOnce() -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        if moved.is_ready() {
            self.silence.as_mut().reset(Instant::now() + self.timeout);
            return moved;
        }
        self.silence.as_mut().poll(cx).map(|()| silent())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Placed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Input::OpenUntil(shutdown) = &mut self.input
            && shutdown.as_mut().poll(cx).is_ready()
        {
            self.input = Input::Ended;
        }
        if matches!(self.input, Input::Ended) {
            return Poll::Ready(Ok(()));
        }
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        // Nothing read: that is the end.
        self.heed(cx, read, || Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Placed<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        let parts = first_bytes(parts, self.turn_bytes);
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, &parts);
        if matches!(written, Poll::Ready(Ok(bytes)) if bytes == self.turn_bytes) {
            std::thread::yield_now();
            self.pause = Some(Box::pin(yield_now()));
        }
        self.heed(cx, written, || Err(io::ErrorKind::TimedOut.into()))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, drain, silence, .. } = &mut *self;
        let drain = match drain {
            Some(drain) => drain,
            None => {
                ready!(Pin::new(&mut *stream).poll_shutdown(cx))?;
                let now = Instant::now();
                silence.as_mut().reset(now + DRAIN_PAUSE);
                drain.insert(Drain { bytes: DRAIN_BYTES, deadline: now + DRAIN_TIME })
            }
        };
        let mut unread = [0; 16 << 10];
        while drain.bytes > 0 && Instant::now() < drain.deadline {
            let mut buffer = ReadBuf::new(&mut unread);
            let Poll::Ready(read) = Pin::new(&mut *stream).poll_read(cx, &mut buffer) else {
                return silence.as_mut().poll(cx).map(Ok);
            };
            drain.bytes = match (read, buffer.filled().len()) {
                (Err(_), _) | (_, 0) => 0,
                (Ok(()), count) => drain.bytes.saturating_sub(count),
            };
            silence.as_mut().reset(drain.deadline.min(Instant::now() + DRAIN_PAUSE));
        }
        Poll::Ready(Ok(()))
    }
}

/// At most the first `most` bytes of these parts.
fn first_bytes<'a>(parts: &'a [IoSlice<'a>], most: usize) -> Cow<'a, [IoSlice<'a>]> {
    if parts.iter().map(|part| part.len()).sum::<usize>() <= most {
        return parts.into();
    }
    let mut left = most;
    let within = |part: &'a IoSlice<'a>| {
        let length = (left > 0).then(|| part.len().min(left))?;
        left -= length;
        Some(IoSlice::new(&part[..length]))
    };
    parts.iter().map_while(within).collect()
}

#[cfg(all(test, feature = "http"))]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_the_parts_of_a_long_write() {
        const TURN_BYTES: usize = 1000;
        let (near, mut far) = duplex(4 * TURN_BYTES);
        let place = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
        let mut placed = Placed::new(near, place, Duration::from_secs(60));
        placed.write_in_turns_of(TURN_BYTES);
        let sent = Vec::from_iter((0..3 * TURN_BYTES).map(|index| (index % 251) as u8));
        let mut received = vec![0; sent.len()];
        let receive = async {
            assert_eq!(far.read(&mut received).await.unwrap(), TURN_BYTES);
            far.read_exact(&mut received[TURN_BYTES..]).await.unwrap();
        };
        let (written, ()) = tokio::join!(biased; placed.write_all(&sent), receive);
        written.unwrap();
        assert!(received == sent);
    }
}
