//! The connection and credential flags of commands, demos and benchmarks, and the client built from them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use waltz_client::errors::ConnectError;
use waltz_client::tools::survey::describe;
use waltz_client::{
    Client, ClientCallbacks, ClientConfig, PartitionId, Partitions, TlsFiles, Token,
};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::io::address::Address;
use waltz_core::text::duration::parse_duration;

use crate::node::cluster_key;
use crate::values::address::parse_node_address;
use crate::values::log_mark::{LogMark, had_others};

/// How long commands wait for an answer unless they are told.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long commands that mount no partition wait for a first node, unless they are told how long to wait.
const FIRST_NODE: Duration = Duration::from_secs(3);

/// How much longer they wait where a name has to be looked up: with one of its name servers down, the system
/// takes 5 s for that.
const LOOK_UP: Duration = Duration::from_secs(6);

/// How to reach a cluster.
#[derive(Debug, Clone, Args)]
pub struct ServerArgs {
    /// The address of any node of the cluster; may be given more than once
    #[arg(
        long,
        value_name = "ADDR",
        env = "WALTZ_SERVER",
        hide_env_values = true,
        value_delimiter = ',',
        value_parser = parse_node_address,
        default_value = "127.0.0.1:7400"
    )]
    pub server: Vec<String>,

    /// The cluster's name; nodes of any other cluster are refused
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,

    /// The log to use [default: `default`; all logs in commands about nodes]
    #[arg(long, value_name = "NAME")]
    pub log: Option<String>,

    /// TLS files and token.
    #[command(flatten)]
    pub credentials: CredentialArgs,

    /// How long to wait for a response. By default, status and admin commands give up after 3s if they reach no node,
    /// or after 9s if they have to resolve a host name
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    pub timeout: Duration,

    /// Print JSON, one value per line
    #[arg(long)]
    pub json: bool,
}

impl ServerArgs {
    /// A client's configuration with all this.
    pub fn config(&self) -> ClientConfig {
        let config = ClientConfig::new(self.server.iter().cloned())
            .connect_timeout(self.timeout)
            .mount_timeout(self.timeout)
            .request_timeout(self.timeout);
        let config = match &self.cluster {
            Some(name) => config.cluster(cluster_key(name)),
            None => config,
        };
        let config = match &self.log {
            Some(name) => config.log(name),
            None => config,
        };
        self.credentials.add_to(config)
    }

    /// The same for a command that mounts no partition: one that looks, or asks as an operator does.
    pub fn looking(&self) -> ClientConfig {
        let config = self.config().partitions(Partitions::none());
        let is_address = |server: &String| {
            Address(server.clone()).process_and_shard().0.parse::<SocketAddr>().is_ok()
        };
        match self.timeout == DEFAULT_TIMEOUT {
            true if self.server.iter().all(is_address) => config.connect_timeout(FIRST_NODE),
            true => config.connect_timeout(FIRST_NODE + LOOK_UP),
            false => config,
        }
    }

    /// The same, of one log: the log `default` if none is named.
    pub fn of_one_log(&self) -> Self {
        let log = self.log.clone().or_else(|| Some(DEFAULT_LOG.to_owned()));
        Self { log, ..self.clone() }
    }

    /// The same, of all logs: for commands that compare what nodes keep, whichever log that is of.
    pub fn of_all_logs(&self) -> Self {
        Self { log: None, ..self.clone() }
    }

    /// Makes sure that a mark can't be one of a log that had the name before that a command uses.
    ///
    /// # Errors
    /// When it can, or nobody answers.
    pub async fn require_certain(&self, client: &Client, mark: LogMark) -> anyhow::Result<()> {
        if let Some(name) = &self.log {
            mark.certain(name, had_others(client, name).await?)?;
        }
        Ok(())
    }
}

/// The flags for TLS and token authentication.
#[derive(Debug, Clone, Args)]
pub struct CredentialArgs {
    /// Use TLS, and verify nodes against these CA certificates
    #[arg(long, value_name = "FILE", env = "WALTZ_TLS_CA")]
    tls_ca: Option<PathBuf>,

    /// The certificate to present to nodes
    #[arg(long, value_name = "FILE", env = "WALTZ_TLS_CERT", requires_all = ["tls_ca", "tls_key"])]
    tls_cert: Option<PathBuf>,

    /// The certificate's private key
    #[arg(
        long,
        value_name = "FILE",
        env = "WALTZ_TLS_KEY",
        hide_env_values = true,
        requires = "tls_cert"
    )]
    tls_key: Option<PathBuf>,

    /// A file with the token to present to nodes
    #[arg(long = "token-file", value_name = "FILE", env = "WALTZ_TOKEN_FILE",
        hide_env_values = true, value_parser = read_token)]
    token: Option<Token>,
}

impl CredentialArgs {
    /// A configuration that has all this.
    pub fn add_to(&self, config: ClientConfig) -> ClientConfig {
        let config = match (&self.tls_ca, &self.tls_cert, &self.tls_key) {
            (Some(authorities), Some(certificate), Some(key)) => {
                config.tls(TlsFiles::new(authorities).certificate(certificate, key))
            }
            (Some(authorities), ..) => config.tls(TlsFiles::new(authorities)),
            _ => config,
        };
        ClientConfig { token: self.token.clone().or(config.token), ..config }
    }
}

/// Clap adds the file's name to the error.
fn read_token(path: &str) -> Result<Token, String> {
    waltz_client::read_token(path).map_err(|error| error.problem)
}

/// Connects.
///
/// # Errors
/// When no node answers, or it refuses this client.
pub async fn connect(
    config: ClientConfig,
    callbacks: impl ClientCallbacks,
) -> anyhow::Result<Client> {
    Client::connect(config, callbacks).await.map_err(|error| {
        let context = match error {
            ConnectError::Unreachable { .. } => {
                "could not connect; is a node running there? (start one with `waltz serve`)"
            }
            _ => "could not connect",
        };
        anyhow::Error::from(error).context(context)
    })
}

/// Makes sure that the cluster has a partition, so that nobody waits for one that never comes.
///
/// # Errors
/// When it has not.
pub async fn require_partition(client: &Client, partition: PartitionId) -> anyhow::Result<()> {
    let view = describe(client).await?;
    if view.partitions.iter().any(|known| known.partition == partition) {
        return Ok(());
    }
    match view.partitions.len() {
        0 => bail!("the cluster has no partitions yet; it is waiting for its storage nodes"),
        1 => bail!("the cluster has no partition {}; its only one is 0", partition.0),
        count => bail!("the cluster has no partition {}; it has 0 to {}", partition.0, count - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_the_same_however_its_file_was_saved() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            read_token(path.to_str().unwrap())
        };
        let utf16: Vec<u8> = "\u{feff}0af3\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [&b"0af3"[..], b"\xef\xbb\xbf0af3\r\n", b"\n 0af3 \n\n", &utf16] {
            assert_eq!(read(bytes), Ok(Token::from_file("0af3", path.clone())));
        }
        assert!(read(b"\xef\xbb\xbf\r\n").unwrap_err().contains("the file is empty"));
        assert!(read(b"0af3\nwriter 17\n").unwrap_err().contains("more than one line"));
        assert!(read(b"\xfcber").unwrap_err().contains("not in UTF-8"));
    }
}
