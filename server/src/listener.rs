//! Accepts the connections of HTTP and Kafka clients up to a limit, with optional TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use waltz_runtime_tokio::Tls;
use waltz_runtime_tokio::platform::set_unacknowledged_timeout;

use crate::endpoint::Placed;

/// How long a TLS handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Connections that are let in and not yet answered.
const WAITING: usize = 16;

/// A connection, secured or not.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

type Guest = Placed<Box<dyn Stream>>;

/// A listener that waits for no handshake.
pub(crate) struct HttpListener {
    guests: mpsc::Receiver<(Guest, SocketAddr)>,
    address: SocketAddr,
}

impl HttpListener {
    /// Lets so many in at once. It closes each after such a silence, and after two fifths of that time in which the
    /// other end takes nothing of what is sent.
    ///
    /// # Errors
    /// When the socket does not know its address.
    pub(crate) fn open(
        listener: TcpListener,
        places: u32,
        silence: Duration,
        tls: Option<Tls>,
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let (let_in, guests) = mpsc::channel(WAITING);
        let free = Arc::new(Semaphore::new(places as usize));
        tokio::spawn(async move {
            // The socket closes when this listener is dropped, so that new clients turn to another node.
            tokio::select! {
                () = let_in.closed() => {}
                () = welcome(listener, free, silence, tls, let_in.clone()) => {}
            }
        });
        Ok(Self { guests, address })
    }
}

async fn welcome(
    mut listener: TcpListener,
    free: Arc<Semaphore>,
    silence: Duration,
    tls: Option<Tls>,
    let_in: mpsc::Sender<(Guest, SocketAddr)>,
) {
    loop {
        let place = free.clone().acquire_owned().await.expect("nobody closes the semaphore");
        // It waits where the system has no file descriptor left.
        let (stream, from) = Listener::accept(&mut listener).await;
        // Events are small, and wanted at once. Without this they only come later.
        let _ = stream.set_nodelay(true);
        // A feed is never silent: without this, a reader that is gone keeps its place for a quarter of an hour.
        let _ = set_unacknowledged_timeout(&stream, silence * 2 / 5);
        let tls = tls.clone();
        let let_in = let_in.clone();
        tokio::spawn(async move {
            if let Some(stream) = greet(stream, tls, from).await {
                // Sending fails only if the listener was dropped.
                let _ = let_in.send((Placed::new(stream, place, silence), from)).await;
            }
        });
    }
}

async fn greet(stream: TcpStream, tls: Option<Tls>, from: SocketAddr) -> Option<Box<dyn Stream>> {
    let stream: Box<dyn Stream> = match tls {
        None => Box::new(stream),
        Some(tls) => match timeout(HANDSHAKE, tls.accept(stream)).await {
            Ok(Ok(secured)) => Box::new(secured),
            Ok(Err(reason)) => {
                tracing::debug!("TLS handshake with client {from} failed: {reason}");
                return None;
            }
            Err(_) => return None,
        },
    };
    Some(stream)
}

impl Listener for HttpListener {
    type Io = Guest;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Guest, SocketAddr) {
        match self.guests.recv().await {
            Some(guest) => guest,
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;

    use super::*;
    use crate::endpoint::Listeners;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A listener with one connection permit.
    async fn http_listener() -> HttpListener {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        HttpListener::open(listener, 1, Duration::from_secs(2), None).unwrap()
    }

    #[tokio::test]
    async fn a_silent_caller_gives_its_place_to_the_next() {
        let mut http_listener = http_listener().await;
        let _silent = TcpStream::connect(http_listener.address).await.unwrap();
        let (mut guest, _) = http_listener.accept().await;
        let next = TcpStream::connect(http_listener.address).await.unwrap();
        assert_eq!(timeout(TIMEOUT, guest.read(&mut [0])).await.unwrap().unwrap(), 0);
        drop(guest);
        assert_eq!(http_listener.accept().await.1, next.local_addr().unwrap());
    }

    #[tokio::test]
    async fn a_shutdown_ends_the_input_and_lets_the_answer_through() {
        let listeners = Listeners::default();
        let (shutdown, open) = listeners.add();
        let mut http_listener = http_listener().await;
        let mut caller = TcpStream::connect(http_listener.address).await.unwrap();
        let mut guest = http_listener.accept().await.0.reading_until(shutdown);
        caller.write_all(b"ab").await.unwrap();
        assert_eq!(guest.read_u8().await.unwrap(), b'a');
        let answer = async {
            assert_eq!(guest.read(&mut [0]).await.unwrap(), 0);
            guest.write_all(b"c").await.unwrap();
            drop(open);
        };
        tokio::join!(biased; listeners.shut_down(), answer);
        assert_eq!(caller.read_u8().await.unwrap(), b'c');
    }

    #[tokio::test]
    async fn a_caller_that_takes_nothing_is_given_up_although_writes_succeed() {
        let mut http_listener = http_listener().await;
        let deaf = TcpSocket::new_v4().unwrap();
        deaf.set_recv_buffer_size(1).unwrap();
        let _deaf = deaf.connect(http_listener.address).await.unwrap();
        let (mut guest, _) = http_listener.accept().await;
        guest.write_all(&[0; 8192]).await.unwrap();
        // The socket has room for these bytes, so there is no silence.
        let keep_alive = async {
            while guest.write_all(b"\n").await.is_ok() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(TIMEOUT, keep_alive).await.expect("the connection ends");
    }
}
