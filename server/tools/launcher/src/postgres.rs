//! Starts PostgreSQL with `trust` authentication.

use std::path::{Path, PathBuf};

use rustix::process::Signal;

use crate::account::Account;
use crate::error::ServerError;
use crate::process::{ServerProcess, run};
use crate::programs::require;

const PACKAGE: &str = "postgresql";
const USER: &str = "waltz";
/// The name of the socket has it; nothing listens there.
const PORT: u16 = 5432;

#[derive(Debug)]
pub(crate) struct Postgres {
    server: PathBuf,
    createdb: PathBuf,
}

impl Postgres {
    pub(crate) fn make(directory: &Path, account: Account) -> Result<Self, ServerError> {
        let initdb = require("initdb", PACKAGE)?;
        let data = directory.join("data").display().to_string();
        let arguments =
            ["-D", &data, "-U", USER, "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync"];
        run(&initdb, &arguments.map(str::to_owned), account)?;
        let server = require("postgres", PACKAGE)?;
        Ok(Self { server, createdb: require("createdb", PACKAGE)? })
    }

    pub(crate) fn account() -> Result<Account, ServerError> {
        // The package makes the user.
        require("initdb", PACKAGE)?;
        Account::unprivileged(&["postgres", "nobody"])
    }

    pub(crate) fn start(
        &self,
        directory: &Path,
        account: Account,
    ) -> Result<ServerProcess, ServerError> {
        let data = directory.join("data");
        let sockets = directory.display();
        let settings = [
            "listen_addresses=".to_owned(),
            format!("unix_socket_directories={sockets}"),
            format!("port={PORT}"),
            "max_connections=200".to_owned(),
        ];
        let mut arguments = vec!["-D".to_owned(), data.display().to_string()];
        arguments.extend(settings.into_iter().flat_map(|setting| ["-c".to_owned(), setting]));
        // A standby is ready to accept read-only ones.
        let ready = "database system is ready to accept";
        ServerProcess::start(&self.server, &arguments, account, ready, Signal::QUIT)
    }

    pub(crate) fn create(&self, directory: &Path, name: &str) -> Result<(), ServerError> {
        let socket = directory.display().to_string();
        let port = PORT.to_string();
        let arguments = ["-h", &socket, "-p", &port, "-U", USER, name].map(str::to_owned);
        run(&self.createdb, &arguments, Account::own_account())
    }

    pub(crate) fn url(directory: &Path, name: &str) -> String {
        format!("postgres://{USER}@localhost:{PORT}/{name}?host={}", directory.display())
    }

    pub(crate) fn socket(directory: &Path) -> PathBuf {
        directory.join(format!(".s.PGSQL.{PORT}"))
    }

    pub(crate) fn url_at(port: u16, name: &str) -> String {
        format!("postgres://{USER}@127.0.0.1:{port}/{name}?sslmode=disable")
    }
}
