//! Runs a local PostgreSQL or MariaDB in its own directory.

use std::path::PathBuf;
use std::process::Child;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::account::Account;
use crate::error::ServerError;
use crate::mariadb::MariaDb;
use crate::postgres::Postgres;
use crate::process::remove_at_exit;
use crate::programs::Program;
use crate::running::{Running, directory};

/// How long the processes of a killed server may take to end, and how often it is looked.
const TIMEOUT: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Which database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// PostgreSQL.
    Postgres,
    /// MariaDB.
    MariaDb,
}

impl Kind {
    /// The programs that it consists of.
    pub const fn programs(self) -> &'static [Program] {
        match self {
            Self::Postgres => &[("initdb", "postgresql"), ("postgres", "postgresql")],
            Self::MariaDb => {
                &[("mariadb-install-db", "mariadb-server"), ("mariadbd", "mariadb-server")]
            }
        }
    }
}

/// A database server that runs until it is dropped. Its data is deleted with it.
#[derive(Debug)]
pub struct Server {
    // Dropped first: the directory goes when nothing writes to it any more.
    running: Running,
    programs: Programs,
    account: Account,
    directory: TempDir,
}

/// A server in a static, which is never dropped. When the process ends, the server's guard stops the server, and the
/// cleaner removes its directory.
struct SharedServer {
    server: Arc<Server>,
    _cleaner: Child,
}

#[derive(Debug)]
enum Programs {
    Postgres(Postgres),
    MariaDb(MariaDb),
}

impl Server {
    /// Makes and starts a server. It may take seconds.
    ///
    /// # Errors
    /// When there is no such server on this machine, or it does not start.
    pub fn start(kind: Kind) -> Result<Self, ServerError> {
        let account = match kind {
            Kind::Postgres => Postgres::account()?,
            Kind::MariaDb => MariaDb::account()?,
        };
        let directory = directory()?;
        account.own(directory.path())?;
        let programs = match kind {
            Kind::Postgres => Programs::Postgres(Postgres::make(directory.path(), account)?),
            Kind::MariaDb => Programs::MariaDb(MariaDb::make(directory.path(), account)?),
        };
        let server = Self { running: Running::default(), programs, account, directory };
        server.restart()?;
        Ok(server)
    }

    /// The server of this kind that all tests of a process share. The first call starts it.
    ///
    /// It runs until the process ends, because initializing a server takes longer than most tests do.
    ///
    /// # Errors
    /// When it has to be started and can't be.
    pub fn shared(kind: Kind) -> Result<Arc<Self>, ServerError> {
        static POSTGRES: Mutex<Option<SharedServer>> = Mutex::new(None);
        static MARIADB: Mutex<Option<SharedServer>> = Mutex::new(None);
        let slot = match kind {
            Kind::Postgres => &POSTGRES,
            Kind::MariaDb => &MARIADB,
        };
        let mut slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(shared) = &*slot {
            return Ok(Arc::clone(&shared.server));
        }
        let server = Arc::new(Self::start(kind)?);
        let cleaner = remove_at_exit(server.directory.path())?;
        *slot = Some(SharedServer { server: Arc::clone(&server), _cleaner: cleaner });
        Ok(server)
    }

    /// Makes a database, and returns the URL that clients connect to.
    ///
    /// # Errors
    /// When the server fails, or has one of this name.
    pub fn create_database(&self, name: &str) -> Result<String, ServerError> {
        let directory = self.directory.path();
        match &self.programs {
            Programs::Postgres(postgres) => postgres.create(directory, name)?,
            Programs::MariaDb(mariadb) => mariadb.create(directory, name)?,
        }
        Ok(self.url(name))
    }

    /// The URL of a database.
    pub fn url(&self, name: &str) -> String {
        let directory = self.directory.path();
        match &self.programs {
            Programs::Postgres(_) => Postgres::url(directory, name),
            Programs::MariaDb(_) => MariaDb::url(directory, name),
        }
    }

    /// The URL of a database behind a proxy that listens on a port of this machine.
    pub fn url_at(&self, port: u16, name: &str) -> String {
        match &self.programs {
            Programs::Postgres(_) => Postgres::url_at(port, name),
            Programs::MariaDb(_) => MariaDb::url_at(port, name),
        }
    }

    /// The Unix socket that the server listens on.
    pub fn socket(&self) -> PathBuf {
        let directory = self.directory.path();
        match &self.programs {
            Programs::Postgres(_) => Postgres::socket(directory),
            Programs::MariaDb(_) => MariaDb::socket(directory),
        }
    }

    /// Kills the server at once, as a crash would. What it had promised to keep is on its disk.
    ///
    /// # Errors
    /// When the process can't be killed.
    pub fn kill(&self) -> Result<(), ServerError> {
        self.running.kill()
    }

    /// Starts a killed server again on its data, and waits until it is ready.
    ///
    /// # Errors
    /// When it does not become ready.
    pub fn restart(&self) -> Result<(), ServerError> {
        let directory = self.directory.path();
        self.running.restart(|| match &self.programs {
            Programs::Postgres(postgres) => {
                let killed = Instant::now();
                loop {
                    match postgres.start(directory, self.account) {
                        // The killed server's own processes end a moment later, and hold its memory.
                        Err(ServerError::NotReady { output, .. })
                            if output.contains("shared memory") && killed.elapsed() < TIMEOUT =>
                        {
                            std::thread::sleep(LOOK_EVERY);
                        }
                        result => return result,
                    }
                }
            }
            Programs::MariaDb(mariadb) => mariadb.start(directory, self.account),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    fn check(kind: Kind) {
        let server = Server::start(kind).expect("a server");
        let url = server.create_database("one").expect("a database");
        assert_eq!(url, server.url("one"));
        assert!(server.create_database("one").is_err(), "it is there already");
        server.kill().expect("it dies");
        assert!(UnixStream::connect(server.socket()).is_err(), "nobody listens");
        server.restart().expect("it comes back");
        assert!(server.create_database("one").is_err(), "its data is still there");
        let socket = server.socket();
        let directory = server.directory.path().to_owned();
        drop(server);
        assert!(UnixStream::connect(socket).is_err(), "it ended");
        assert!(!directory.exists(), "nothing is left");
    }

    #[test]
    fn postgres_survives_a_crash_and_ends_with_its_test() {
        waltz_databases::needs!(Kind::Postgres.programs());
        check(Kind::Postgres);
    }

    #[test]
    fn mariadb_survives_a_crash_and_ends_with_its_test() {
        waltz_databases::needs!(Kind::MariaDb.programs());
        check(Kind::MariaDb);
    }

    #[test]
    fn the_shared_server_outlives_the_test_that_started_it() {
        waltz_databases::needs!(Kind::Postgres.programs());
        let first = Server::shared(Kind::Postgres).expect("a server");
        first.create_database("kept").expect("a database");
        drop(first);
        let second = Server::shared(Kind::Postgres).expect("the same server");
        assert!(second.create_database("kept").is_err(), "the database is still there");
    }
}
