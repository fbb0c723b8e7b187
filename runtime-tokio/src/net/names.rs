//! Resolves a host name, and connects to the first of its addresses that answers.

use std::collections::HashMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use tokio::net::TcpStream;
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout};

/// The next address of a name is tried beside one that has not answered for this long.
const BESIDE: Duration = Duration::from_millis(250);

/// For how long an answer counts that nobody has waited for.
const FRESH: Duration = Duration::from_secs(5);

type Addresses = io::Result<Vec<SocketAddr>>;
type LookUp = JoinHandle<(Instant, Addresses)>;

/// Resolves host names.
///
/// When a name server is down, the system's resolver takes longer than the connect timeout. So a lookup continues after
/// its connection attempt is abandoned, and the next attempt for that name uses the result.
#[derive(Clone)]
pub struct Names {
    resolve: Arc<dyn Fn(&str) -> Addresses + Send + Sync>,
    /// Look-ups whose dials were given up.
    left: Arc<Mutex<HashMap<String, LookUp>>>,
}

impl Names {
    /// Asks this function for the addresses of `HOST:PORT`, in a thread that it may block.
    pub fn by(resolve: impl Fn(&str) -> Addresses + Send + Sync + 'static) -> Self {
        Self { resolve: Arc::new(resolve), left: Arc::default() }
    }

    /// Connects to `HOST:PORT`. An address of the host that does not answer does not hold up the others.
    ///
    /// # Errors
    /// When the name has no address, or none of its addresses accepts the connection.
    pub async fn connect(&self, name: &str) -> io::Result<TcpStream> {
        connect_to_first(self.look_up(name).await?).await
    }

    /// Looks up `HOST:PORT`, for as long as that takes.
    ///
    /// # Errors
    /// When it has no address.
    pub(super) async fn look_up(&self, name: &str) -> Addresses {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }
        let left = self.left().remove(name);
        if let Some(left) = left
            && let (answered, addresses) = self.wait(name, left).await?
            && answered.elapsed() < FRESH
        {
            return addresses;
        }
        let resolve = self.resolve.clone();
        let asked = name.to_owned();
        let begun = spawn_blocking(move || {
            let addresses = resolve(&asked);
            (Instant::now(), addresses)
        });
        self.wait(name, begun).await?.1
    }

    /// Waits for an answer; leaves the look-up to the next dial if this one is given up.
    async fn wait(&self, name: &str, look_up: LookUp) -> io::Result<(Instant, Addresses)> {
        let mut waiting = Waiting { names: self, name, look_up: Some(look_up) };
        let look_up = waiting.look_up.as_mut().expect("it is taken at the end");
        let answer = look_up.await;
        waiting.look_up = None;
        answer.map_err(io::Error::other)
    }

    fn left(&self) -> MutexGuard<'_, HashMap<String, LookUp>> {
        self.left.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Names {
    /// Asks the system.
    fn default() -> Self {
        Self::by(|name| name.to_socket_addrs().map(Iterator::collect))
    }
}

impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Names").finish_non_exhaustive()
    }
}

/// A dial that waits for a look-up.
struct Waiting<'a> {
    names: &'a Names,
    name: &'a str,
    look_up: Option<LookUp>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(look_up) = self.look_up.take() {
            self.names.left().insert(self.name.to_owned(), look_up);
        }
    }
}

/// Connects to the first address that answers. Each is tried once the one before has failed, or has
/// had its share of time.
///
/// # Errors
/// When none answers. That nobody listens is said only if all of them say so.
pub(super) async fn connect_to_first(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut left = addresses.into_iter();
    let mut dials = JoinSet::new();
    let mut failure = None::<io::Error>;
    loop {
        if let Some(address) = left.next() {
            dials.spawn(TcpStream::connect(address));
        }
        let dialled = match left.len() {
            0 => dials.join_next().await,
            _ => match timeout(BESIDE, dials.join_next()).await {
                Ok(dialled) => dialled,
                Err(_) => continue,
            },
        };
        let error = match dialled {
            Some(Ok(Ok(stream))) => return Ok(stream),
            Some(Ok(Err(error))) => error,
            Some(Err(error)) => io::Error::other(error),
            None => return Err(failure.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into())),
        };
        let says_less = |said: &io::Error| said.kind() == io::ErrorKind::ConnectionRefused;
        if failure.as_ref().is_none_or(says_less) {
            failure = Some(error);
        }
    }
}
