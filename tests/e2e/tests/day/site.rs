//! The environment of the day-of-operations test: nodes, disks, the archive, and helpers that run commands.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::LazyLock;

use anyhow::{Context, anyhow, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;
use waltz_bench::cluster::{ClusterPlan, LocalCluster, NodeProcess};
use waltz_client::{Client, ClientConfig, NoDatabase, Partitions};
use waltz_databases::Held;

use crate::small_disk::SmallDisk;
use crate::{TIMEOUT, first_release};

const WALTZ: &str = env!("CARGO_BIN_EXE_waltz-tested");
/// How large a disk is while nobody fills it on purpose.
pub(crate) const DISK_MEBIBYTES: u64 = 3000;
/// What would take days takes seconds with these. Disks are filled to the brim.
const SETTINGS: &str =
    "[storage]\nslack = \"256M\"\ncheckpoint_every = \"32M\"\nkeep_free = \"0\"\n";
/// Only the steps of a day trim the logs of services, so that they know what is left.
const ARCHIVING: &str = "[archive]\nkeep = \"all\"\nlag = \"2s\"\n";

/// A node with what it stands on.
pub(crate) struct Machine {
    pub(crate) node: NodeProcess,
    health: Held,
    kafka: Held,
    /// `None` where this user may not mount one.
    pub(crate) disk: Option<SmallDisk>,
}

pub(crate) struct Site {
    plan: ClusterPlan,
    pub(crate) machines: BTreeMap<u32, Machine>,
    /// Nodes that are gone. Their ports stay reserved, so that dialing them never reaches another cluster.
    former: Vec<NodeProcess>,
    /// The highest number that a node has had.
    last: u32,
    /// Whether 0.1.0 (01b2313) made the cluster.
    pub(crate) is_old: bool,
    /// Whether its nodes write the archive.
    pub(crate) archives: bool,
}

impl Site {
    /// Starts a cluster of one node, with nothing or with data of 0.1.0 (01b2313). Its nodes may write
    /// the archive by themselves.
    pub(crate) async fn found(
        directory: &Path,
        is_old: bool,
        archives: bool,
    ) -> anyhow::Result<Self> {
        let settings = directory.join("waltz.toml");
        let archive = directory.join("archive");
        fs::write(&settings, [SETTINGS, if archives { ARCHIVING } else { "" }].concat())?;
        let arguments = vec![
            format!("--config={}", settings.display()),
            format!("--archive={}", archive.display()),
        ];
        let plan = ClusterPlan { partitions: 2, arguments, ..ClusterPlan::new(WALTZ, directory) };
        let mut site =
            Self { plan, machines: BTreeMap::new(), former: Vec::new(), last: 0, is_old, archives };
        let founder = site.add()?;
        if is_old {
            first_release::data("data", site.node(founder).data_directory());
            let sample = first_release::sample("archive");
            let copied = Command::new("cp").arg("-r").args([&sample, &archive]).status().await?;
            ensure!(copied.success(), "{} is not copied", sample.display());
        }
        fs::create_dir_all(archive)?;
        site.start(founder).await?;
        if is_old {
            site.admin("cluster upgrade").await?;
        }
        Ok(site)
    }

    /// Sets up one more machine, whose node does not run yet. Its number.
    pub(crate) fn add(&mut self) -> anyhow::Result<u32> {
        self.last += 1;
        let node = NodeProcess::new(&self.plan, self.last, None)?;
        let disk = SmallDisk::mount(node.data_directory().to_owned(), DISK_MEBIBYTES);
        let health = Held::new(Ipv4Addr::LOCALHOST.into())?;
        let kafka = Held::new(Ipv4Addr::LOCALHOST.into())?;
        self.machines.insert(self.last, Machine { node, health, kafka, disk });
        Ok(self.last)
    }

    /// Starts a node, and tells it where the others are.
    pub(crate) async fn start(&mut self, number: u32) -> anyhow::Result<()> {
        let mut others = self.addresses();
        let Machine { node, health, kafka, .. } =
            self.machines.get_mut(&number).expect("it is set up");
        others.retain(|other| other != node.address());
        ["roles", "replicas", "coordinator"].iter().for_each(|flag| node.unset(flag));
        if !others.is_empty() {
            node.set("coordinator", others.join(","));
        }
        node.set("health", health.number());
        node.set("kafka", kafka.number());
        Ok(node.restart().await?)
    }

    /// Gives a node that does not run another port, and its first settings.
    pub(crate) fn readdress(&mut self, number: u32) -> anyhow::Result<()> {
        let new = NodeProcess::new(&self.plan, number, None)?;
        let former = std::mem::replace(self.node(number), new);
        self.former.push(former);
        Ok(())
    }

    /// Kills a node, and empties its disk.
    pub(crate) async fn wipe(&mut self, number: u32) -> anyhow::Result<()> {
        let node = self.node(number);
        node.kill().await?;
        for path in entries(node.data_directory()) {
            if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
        }
        Ok(())
    }

    /// Takes a machine away for good.
    pub(crate) async fn scrap(&mut self, number: u32) -> anyhow::Result<()> {
        self.wipe(number).await?;
        self.former.extend(self.machines.remove(&number).map(|machine| machine.node));
        Ok(())
    }

    pub(crate) fn node(&mut self, number: u32) -> &mut NodeProcess {
        &mut self.machines.get_mut(&number).expect("it is set up").node
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.plan.directory
    }

    pub(crate) fn numbers(&self) -> Vec<u32> {
        self.machines.keys().copied().collect()
    }

    fn addresses(&self) -> Vec<String> {
        self.machines.values().map(|machine| machine.node.address().to_owned()).collect()
    }

    /// The settings of a patient client of a log.
    pub(crate) fn config(&self, log: &str) -> ClientConfig {
        let config = ClientConfig::new(self.addresses()).log(log).connect_timeout(TIMEOUT);
        config.mount_timeout(TIMEOUT).request_timeout(TIMEOUT)
    }

    /// A client that only asks and reads.
    pub(crate) async fn reader(&self, log: &str) -> anyhow::Result<Client> {
        let config = self.config(log).partitions(Partitions::none());
        Ok(Client::connect(config, NoDatabase::newest()).await?)
    }

    /// Runs `waltz` with these words in the day's directory; it has to succeed. `commands.log` has what it said.
    pub(crate) async fn waltz(&self, words: &str) -> anyhow::Result<()> {
        self.output_of(words).await.map(drop)
    }

    /// Like [`Self::waltz`], and returns the command's standard output and error.
    pub(crate) async fn output_of(&self, words: &str) -> anyhow::Result<String> {
        let mut command = Command::new(WALTZ);
        command.args(words.split(' ')).env("WALTZ_SERVER", self.addresses().join(","));
        command.current_dir(&self.plan.directory).stdin(Stdio::null()).kill_on_drop(true);
        let ended = timeout(2 * TIMEOUT, command.output()).await;
        let output = ended.with_context(|| format!("`waltz {words}` does not end"))??;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let log = self.plan.directory.join("commands.log");
        let now = humantime::format_rfc3339_millis(std::time::SystemTime::now());
        write!(File::options().create(true).append(true).open(log)?, "{now} $ {words}\n{said}")?;
        ensure!(output.status.success(), "`waltz {words}` fails:\n{said}");
        Ok(said)
    }

    /// Runs kcat until the end of a log. Returns what it has printed, and whether it has succeeded.
    pub(crate) async fn kcat(&self, words: &str) -> anyhow::Result<(String, anyhow::Result<()>)> {
        let ports = self.machines.values().map(|machine| machine.kafka.number());
        let brokers: Vec<_> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        let mut command = Command::new("kcat");
        command.args(["-e", "-b", &brokers.join(",")]).args(words.split(' '));
        let ended =
            timeout(TIMEOUT, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
        let output = ended.with_context(|| format!("`kcat {words}` does not end"))??;
        let failure =
            || anyhow!("`kcat {words}` fails: {}", String::from_utf8_lossy(&output.stderr));
        let ending = if output.status.success() { Ok(()) } else { Err(failure()) };
        Ok((String::from_utf8(output.stdout)?, ending))
    }

    /// Starts a node outside the cluster, and restores the archive's newest restore point there.
    pub(crate) async fn restored(&self) -> anyhow::Result<LocalCluster> {
        let directory = self.plan.directory.join("restored");
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        fs::create_dir(&directory)?;
        let plan = ClusterPlan::new(WALTZ, directory);
        let plan = ClusterPlan { nodes: 1, partitions: 1, replicas: 1, ..plan };
        let cluster = LocalCluster::start(&plan).await?;
        self.waltz(&format!("restore archive --server={}", cluster.addresses()[0])).await?;
        Ok(cluster)
    }

    /// Writes each node's metrics beside its log, as far as that can be done: its disk ends with the day.
    pub(crate) async fn save_metrics(&self) {
        for (number, machine) in &self.machines {
            if let Ok(metrics) = machine.get("/metrics").await {
                drop(fs::write(
                    self.plan.directory.join(format!("node-{number}.metrics")),
                    metrics,
                ));
            }
        }
    }

    /// Runs a command of `waltz admin` that changes something.
    pub(crate) async fn admin(&self, words: &str) -> anyhow::Result<()> {
        self.waltz(&format!("admin {words} --yes --timeout=30s")).await
    }
}

impl Machine {
    /// What its health endpoint answers, if that is a success.
    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.health.number())).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut answer = String::new();
        timeout(TIMEOUT, stream.read_to_string(&mut answer)).await??;
        ensure!(answer.split(' ').nth(1) == Some("200"), "{path}: {answer}");
        Ok(answer)
    }

    /// The space that each shard's journal takes.
    pub(crate) fn journal_mebibytes(&self) -> Vec<u64> {
        let space = |files: Vec<PathBuf>| {
            // The node removes files meanwhile.
            files
                .iter()
                .filter_map(|file| file.metadata().ok())
                .map(|file| file.blocks() * 512)
                .sum::<u64>()
                >> 20
        };
        self.journal_files().map(space).collect()
    }

    /// The files in each shard's journal directory.
    pub(crate) fn journal_files(&self) -> impl Iterator<Item = Vec<PathBuf>> {
        let data = self.node.data_directory();
        let shards = [data.to_owned()].into_iter().chain(entries(&data.join("shards")));
        shards.map(|shard| entries(&shard.join("journal")).collect())
    }
}

/// Whether the Kafka client is installed. Without it, the day says once that it skips Kafka.
pub(crate) fn has_kcat() -> bool {
    static HAS: LazyLock<bool> = LazyLock::new(|| waltz_databases::has(&[("kcat", "kcat")]));
    *HAS
}

/// What is in a directory, if that is there.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}
