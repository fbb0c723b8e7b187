//! Starts, kills and restarts the process of one local node.

use std::ffi::OsStr;
use std::fmt::Display;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use waltz_admin::node::Ready;
use waltz_launcher::Held;

use super::{ClusterError, ClusterPlan, Place};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A node, running or killed.
#[derive(Debug)]
pub struct NodeProcess {
    number: u32,
    program: PathBuf,
    arguments: Vec<String>,
    data: PathBuf,
    log: PathBuf,
    place: Place,
    listen: String,
    /// Keeps its port while it is down: others' connections start at free ports.
    _port: Option<Held>,
    /// That of its HTTP interface.
    http: Option<Held>,
    child: Option<Child>,
}

impl NodeProcess {
    /// Starts a node and waits until it listens.
    pub(super) async fn start(
        plan: &ClusterPlan,
        number: u32,
        coordinator: Option<String>,
    ) -> Result<Self, ClusterError> {
        let mut node = Self::new(plan, number, coordinator)?;
        node.restart().await?;
        Ok(node)
    }

    /// A node that has its ports and does not run yet. Without a coordinator's address it is the
    /// coordinator itself.
    ///
    /// # Errors
    /// When there is no port for it.
    pub fn new(
        plan: &ClusterPlan,
        number: u32,
        coordinator: Option<String>,
    ) -> Result<Self, ClusterError> {
        let data = plan.directory.join(format!("node-{number}"));
        let mut arguments = vec![
            format!("--node={number}"),
            format!("--data={}", data.display()),
            format!("--partitions={}", plan.partitions),
            format!("--replicas={}", plan.replicas),
        ];
        let place = plan.place(number);
        let usual = match &coordinator {
            None => "coordinator,server,storage",
            Some(_) => "server,storage",
        };
        arguments.push(format!("--roles={}", place.roles.unwrap_or(usual)));
        arguments.extend(coordinator.map(|address| format!("--coordinator={address}")));
        if let Some(address) = &place.advertise {
            arguments.push(format!("--advertise={address}"));
        }
        arguments.extend(plan.arguments.iter().cloned());
        // Elsewhere, as in a network of its own, this process can't hold it.
        let hold = |host| {
            let action = "hold a port for";
            Held::new(host).map_err(|source| ClusterError::Process { action, number, source })
        };
        let port = place.prefix.is_empty().then(|| hold(place.host)).transpose()?;
        let http = plan.http.then(|| hold(Ipv4Addr::LOCALHOST.into())).transpose()?;
        arguments.extend(http.as_ref().map(|port| format!("--http={}", port.number())));
        let listen = SocketAddr::new(place.host, port.as_ref().map_or(0, Held::number));
        Ok(Self {
            number,
            program: plan.program.clone(),
            arguments,
            data,
            log: plan.directory.join(format!("node-{number}.log")),
            listen: listen.to_string(),
            place,
            _port: port,
            http,
            child: None,
        })
    }

    /// The node's number.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Where it is reached.
    pub fn address(&self) -> &str {
        self.place.advertise.as_ref().unwrap_or(&self.listen)
    }

    /// Where it listens.
    pub fn listens_on(&self) -> &str {
        &self.listen
    }

    /// Where its HTTP interface is, if it has one.
    pub fn http(&self) -> Option<String> {
        self.http.as_ref().map(|port| format!("{}:{}", Ipv4Addr::LOCALHOST, port.number()))
    }

    /// Where it keeps its data.
    pub fn data_directory(&self) -> &Path {
        &self.data
    }

    /// Its process id, while it runs.
    pub fn process(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    /// Gives a flag of `waltz serve`, such as `shards`, this value from the next start on.
    pub fn set(&mut self, flag: &str, value: impl Display) {
        self.unset(flag);
        self.arguments.push(format!("--{flag}={value}"));
    }

    /// Leaves a flag out from the next start on.
    pub fn unset(&mut self, flag: &str) {
        let prefix = format!("--{flag}=");
        self.arguments.retain(|argument| !argument.starts_with(&prefix));
    }

    /// Starts its process, and waits until it listens.
    ///
    /// # Errors
    /// When it can't be started or does not become ready.
    pub async fn restart(&mut self) -> Result<(), ClusterError> {
        let mut child = self.spawn().map_err(|source| self.error("start", source))?;
        let stdout = child.stdout.take().expect("standard output is piped");
        let mut line = String::new();
        let mut stdout = BufReader::new(stdout);
        let read = stdout.read_line(&mut line);
        let reason = match tokio::time::timeout(TIMEOUT, read).await {
            Err(_) => format!("it printed nothing for {} s", TIMEOUT.as_secs()),
            Ok(Err(error)) => error.to_string(),
            Ok(Ok(0)) => "it ended".into(),
            Ok(Ok(_)) => match serde_json::from_str::<Ready>(&line) {
                Ok(ready) => {
                    self.listen = ready.listen;
                    self.child = Some(child);
                    return Ok(());
                }
                Err(_) => format!("it said {line:?}"),
            },
        };
        let log = self.log.clone();
        Err(ClusterError::NotReady { number: self.number, reason, last: last_line(&log), log })
    }

    /// Its standard input stays open as long as this process lives: that is how it knows.
    fn spawn(&self) -> io::Result<Child> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        let mut words = self.place.prefix.iter().map(OsStr::new).chain([self.program.as_os_str()]);
        let program = words.next().expect("there is a program at least");
        Command::new(program)
            .args(words)
            .args(["serve", "--json", "--while-stdin-open", "--init"])
            .arg(format!("--listen={}", self.listen))
            .args(&self.arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
    }

    /// Asks it to stop, as an operator would, and waits; kills it if it does not stop in time.
    ///
    /// # Errors
    /// When the process can't be asked or watched.
    pub async fn stop(&mut self, timeout: Duration) -> Result<(), ClusterError> {
        self.signal(Signal::TERM)?;
        self.wait_or_kill(timeout).await
    }

    /// Kills it at once, as a crash would.
    ///
    /// # Errors
    /// When the process can't be killed.
    pub async fn kill(&mut self) -> Result<(), ClusterError> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        child.kill().await.map_err(|source| self.error("kill", source))
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<(), ClusterError> {
        let process = self.process().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        let Some(process) = process else { return Ok(()) };
        rustix::process::kill_process(process, signal)
            .map_err(|errno| self.error("signal", errno.into()))
    }

    pub(super) async fn wait_or_kill(&mut self, timeout: Duration) -> Result<(), ClusterError> {
        let Some(child) = &mut self.child else { return Ok(()) };
        // Waiting would close it, and the node would end by that before it has stopped.
        let _open = child.stdin.take();
        if let Ok(ended) = tokio::time::timeout(timeout, child.wait()).await {
            self.child = None;
            return ended.map(|_| ()).map_err(|source| self.error("watch", source));
        }
        self.kill().await
    }

    fn error(&self, action: &'static str, source: io::Error) -> ClusterError {
        ClusterError::Process { action, number: self.number, source }
    }
}

fn last_line(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    text.lines().next_back().unwrap_or("nothing").to_owned()
}
