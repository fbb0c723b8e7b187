//! An HTTP connection that holds one of the endpoint's limited connection permits. An idle timeout closes it, so that
//! idle clients can't use up the permits or the node's file descriptors.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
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
        Self { stream, drain: None, timeout, silence, input: Input::Open, _place: place }
    }

    /// Reports the end of the input once the node is stopping. Answers can still be written.
    pub(crate) fn reading_until(self, shutdown: Shutdown) -> Self {
        Self { input: Input::OpenUntil(Box::pin(shutdown.begun())), ..self }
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
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.heed(cx, written, || Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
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
