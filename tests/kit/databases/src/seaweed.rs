//! Runs SeaweedFS, an S3-compatible object store, with TLS.
//!
//! Debian does not package it. Tests look for `weed` on the `PATH`; conda-forge's `seaweedfs` provides it.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use rustix::process::Signal;
use tempfile::TempDir;
use waltz_launcher::account::Account;
use waltz_launcher::process::ServerProcess;
use waltz_launcher::programs::find;
use waltz_launcher::{Held, ServerError, ServerTls};

use crate::install::skip;

const USERS: &str = r#"{"identities": [{"name": "waltz", "actions": ["Admin", "Read", "Write", "List"],
    "credentials": [{"accessKey": "key", "secretKey": "secret"}]}]}"#;

/// A running store with one bucket; ended when dropped.
#[derive(Debug)]
pub struct Seaweed {
    process: ServerProcess,
    variables: Vec<(String, String)>,
    _ports: Vec<Held>,
    _directory: TempDir,
}

impl Seaweed {
    /// Starts one with this bucket. Without the program there is none, and the test says `SKIPPED`.
    ///
    /// # Errors
    /// When it does not start.
    pub fn start(bucket: &str, tls: &ServerTls) -> Result<Option<Self>, ServerError> {
        let Some(program) = find("weed") else {
            skip("the program weed was not found; install seaweedfs from conda-forge");
            return Ok(None);
        };
        let directory = tempfile::tempdir().map_err(ServerError::system("make a directory"))?;
        let users = directory.path().join("users.json");
        fs::write(&users, USERS).map_err(ServerError::system("write the store's users"))?;
        let mut arguments = vec![
            "-logtostderr=true".to_owned(),
            "server".to_owned(),
            format!("-dir={}", directory.path().display()),
            format!("-s3.config={}", users.display()),
            format!("-s3.cert.file={}", tls.certificate.display()),
            format!("-s3.key.file={}", tls.key.display()),
        ];
        let fixed = "-ip=127.0.0.1 -ip.bind=127.0.0.1 -master.peers=none -master.telemetry=false \
                     -master.volumeSizeLimitMB=1024 -volume.max=64 -s3 -s3.port.iceberg=0";
        arguments.extend(fixed.split(' ').map(str::to_owned));
        let mut ports = Vec::new();
        for part in ["s3", "filer", "master", "volume"] {
            for flag in ["port", "port.grpc"] {
                let port = Held::new(Ipv4Addr::LOCALHOST.into());
                let port = port.map_err(ServerError::system("hold a port for a server"))?;
                arguments.push(format!("-{part}.{flag}={}", port.number()));
                ports.push(port);
            }
        }
        let account = Account::own_account();
        let ready = "Start Seaweed S3 API Server";
        let process = ServerProcess::start(&program, &arguments, account, ready, Signal::KILL)?;
        make_bucket(ports[2].number(), bucket).map_err(ServerError::system("make a bucket"))?;
        let variables = [
            ("AWS_ENDPOINT", format!("https://127.0.0.1:{}", ports[0].number())),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ACCESS_KEY_ID", "key".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
            ("SSL_CERT_FILE", tls.authorities.display().to_string()),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value)).into();
        Ok(Some(Self { process, variables, _ports: ports, _directory: directory }))
    }

    /// The variables by which a program reaches it, and trusts its certificate.
    pub fn variables(&self) -> &[(String, String)] {
        &self.variables
    }

    /// Has it hang, or go on. What it was sent meanwhile is carried out then.
    ///
    /// # Errors
    /// When it is gone.
    pub fn hang(&self, hangs: bool) -> Result<(), ServerError> {
        self.process.signal(if hangs { Signal::STOP } else { Signal::CONT })
    }
}

/// A bucket is a folder of the store's file server, which asks for no signature.
fn make_bucket(filer: u16, bucket: &str) -> std::io::Result<()> {
    let mut connection = TcpStream::connect((Ipv4Addr::LOCALHOST, filer))?;
    let mut answer = String::new();
    write!(connection, "POST /buckets/{bucket}/ HTTP/1.0\r\nContent-Length: 0\r\n\r\n")?;
    connection.read_to_string(&mut answer)?;
    if answer.contains(" 201 ") { Ok(()) } else { Err(std::io::Error::other(answer)) }
}
