//! Forwards the bytes of one connection between a client and a server.

use std::future::ready;
use std::io;
use std::path::PathBuf;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

const BUFFER_BYTES: usize = 64 << 10;

/// The address of the server behind a proxy.
#[derive(Debug, Clone)]
pub enum Target {
    /// A TCP address, as `HOST:PORT`.
    Tcp(String),
    /// A Unix socket.
    Unix(PathBuf),
}

impl From<String> for Target {
    fn from(address: String) -> Self {
        Self::Tcp(address)
    }
}

impl From<PathBuf> for Target {
    fn from(socket: PathBuf) -> Self {
        Self::Unix(socket)
    }
}

impl Target {
    async fn connect(self) -> io::Result<Box<dyn Socket>> {
        match self {
            Self::Tcp(address) => {
                let socket = TcpStream::connect(address).await?;
                socket.set_nodelay(true)?;
                Ok(Box::new(socket))
            }
            Self::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
        }
    }
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// The direction in which bytes travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    ToServer,
    /// From the server to the client.
    ToClient,
}

/// What to do with the bytes that one side has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Send them to the other side.
    Forward,
    /// Discard them, and stop forwarding in both directions.
    Abort,
}

/// A connection that the proxy has accepted. Dropping it closes both sides.
pub struct Connection {
    client: TcpStream,
    /// Stored here so that the server's side stays open when a handler cancels the forwarding.
    server: Option<Box<dyn Socket>>,
    /// Bytes that the handler has read from the client, and that the server has yet to receive.
    unread: Vec<u8>,
}

impl Connection {
    pub(crate) fn new(client: TcpStream) -> Self {
        Self { client, server: None, unread: Vec::new() }
    }

    /// The client's socket, for a handler that reads a handshake before it decides what to do.
    pub fn client(&mut self) -> &mut TcpStream {
        &mut self.client
    }

    /// Puts back bytes that were read from [`Self::client()`]. They are the first to be forwarded.
    pub fn unread(&mut self, bytes: &[u8]) {
        self.unread.extend_from_slice(bytes);
    }

    /// Connects to the server, and forwards in both directions until both sides have closed.
    ///
    /// # Errors
    /// When the server can't be reached, or one side breaks.
    pub async fn forward(&mut self, server: impl Into<Target>) -> io::Result<()> {
        self.forward_with(server, |_, _| ready(Verdict::Forward)).await
    }

    /// Like [`Self::forward`], but calls `inspect` with the bytes of each read, and with no bytes at the end of a stream.
    ///
    /// A direction forwards nothing while its verdict is pending, which is how a test delays traffic.
    ///
    /// # Errors
    /// As [`Self::forward`], and after a [`Verdict::Abort`].
    pub async fn forward_with<F: Future<Output = Verdict>>(
        &mut self,
        server: impl Into<Target>,
        inspect: impl Fn(Direction, &[u8]) -> F,
    ) -> io::Result<()> {
        self.client.set_nodelay(true)?;
        let server = self.server.insert(server.into().connect().await?);
        let (from_server, to_server) = tokio::io::split(server);
        let (from_client, to_client) = self.client.split();
        let from_client = self.unread.as_slice().chain(from_client);
        tokio::try_join!(
            copy(from_client, to_server, Direction::ToServer, &inspect),
            copy(from_server, to_client, Direction::ToClient, &inspect),
        )?;
        Ok(())
    }

    /// Discards all traffic until both sides have closed. Neither side is told when the other one closes.
    ///
    /// # Errors
    /// When one side breaks.
    pub async fn discard(&mut self) -> io::Result<()> {
        tokio::io::copy(&mut self.client, &mut tokio::io::sink()).await?;
        if let Some(server) = &mut self.server {
            tokio::io::copy(server, &mut tokio::io::sink()).await?;
        }
        Ok(())
    }
}

/// Forwards one direction, including the end of its stream.
async fn copy<F: Future<Output = Verdict>>(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    direction: Direction,
    inspect: &impl Fn(Direction, &[u8]) -> F,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let length = from.read(&mut buffer).await?;
        let bytes = &buffer[..length];
        if inspect(direction, bytes).await == Verdict::Abort {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        if bytes.is_empty() {
            return to.shutdown().await;
        }
        to.write_all(bytes).await?;
    }
}
