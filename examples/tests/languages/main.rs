//! Tests the clients for Java and Python, on real databases and nodes.
//!
//! Those that are ignored need a wheel and a jar: `bindings/test` builds them, and runs these.

mod instance;
mod services;
mod storm;
mod tickets;

use std::path::{Path, PathBuf};

use anyhow::Context;
use tokio::process::Command;
use waltz_client::{PartitionLocalLock, partition_of};
use waltz_databases::{Kind, Server};
use waltz_test_proxy::Proxy;

/// The repository.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The program `waltz`.
fn program() -> PathBuf {
    std::env::var_os("WALTZ_TEST_PROGRAM").expect("bindings/test names the program").into()
}

/// Whether this is a long run, with more tests and kills. `bindings/test` asks for one, unless it is given `--short`.
fn is_long() -> bool {
    std::env::var_os("WALTZ_TEST_LONG").is_some_and(|value| value == "1")
}

/// The number of kills: `WALTZ_TEST_KILLS`, or else the default of a short or a long run.
fn kills(short: usize, long: usize) -> anyhow::Result<usize> {
    match std::env::var("WALTZ_TEST_KILLS") {
        Ok(kills) => kills.parse().context("WALTZ_TEST_KILLS must be a number"),
        Err(_) => Ok(if is_long() { long } else { short }),
    }
}

/// An empty database on a server of its own, which runs until this is dropped.
struct Database {
    /// The URL names the proxy's TCP port, because not every driver can use the server's Unix socket.
    url: String,
    _proxy: Proxy,
    _server: Server,
}

impl Database {
    fn start(kind: Kind) -> anyhow::Result<Self> {
        waltz_databases::install(kind.programs())?;
        let server = Server::start(kind)?;
        server.create_database("test")?;
        let proxy = Proxy::start(server.socket());
        Ok(Self { url: server.url_at(proxy.port(), "test"), _proxy: proxy, _server: server })
    }
}

/// Runs a suite with one MariaDB, and one PostgreSQL for each of its processes.
async fn run_suite(mut command: Command, processes: usize) -> anyhow::Result<()> {
    let postgres = (0..processes).map(|_| Database::start(Kind::Postgres));
    let postgres = postgres.collect::<anyhow::Result<Vec<_>>>()?;
    let urls: Vec<_> = postgres.iter().map(|database| database.url.as_str()).collect();
    let mariadb = Database::start(Kind::MariaDb)?;
    command.env("WALTZ_TEST_POSTGRES", urls.join(" ")).env("WALTZ_TEST_MARIADB", &mariadb.url);
    run(command).await
}

async fn run(mut command: Command) -> anyhow::Result<()> {
    let status = command.kill_on_drop(true).status().await?;
    anyhow::ensure!(status.success(), "{command:?} fails");
    Ok(())
}

/// The command that runs these executions of a Maven project's compiled tests.
fn surefire(project: &str, executions: &[&str]) -> Command {
    let mut maven = Command::new("mvn");
    maven.arg("--batch-mode").current_dir(root().join(project));
    maven.args(executions.iter().map(|execution| format!("surefire:test@{execution}")));
    maven
}

/// Tests start in the order of their names. This one takes longest, so it comes first.
#[tokio::test]
#[ignore = "needs a wheel"]
async fn python_passes_its_tests() -> anyhow::Result<()> {
    // Many tests wait for a timeout or a server, so there are more processes than CI has cores.
    let processes = 4;
    let mut pytest = Command::new("pytest");
    pytest.args(["--quiet", "-rfs"]).current_dir(root().join("bindings/python"));
    pytest.args(["--dist=worksteal", &format!("--numprocesses={processes}")]);
    run_suite(pytest, processes).await
}

#[tokio::test]
#[ignore = "needs Maven"]
async fn the_tests_of_java_pass() -> anyhow::Result<()> {
    run_suite(surefire("bindings/java", &["default-test"]), 1).await
}

#[tokio::test]
#[ignore = "needs Maven"]
async fn the_tests_of_spring_pass() -> anyhow::Result<()> {
    let mut executions = vec!["default-test", "without-optional-dependencies"];
    executions.extend(is_long().then_some("with-spring-boot-3"));
    run_suite(surefire("bindings/spring", &executions), 1).await
}

#[tokio::test]
#[ignore = "needs Maven"]
async fn the_tests_of_the_shop_pass() -> anyhow::Result<()> {
    run(surefire("examples/shop", &["default-test"])).await
}

#[tokio::test]
#[ignore = "needs a wheel"]
async fn the_tests_of_the_billing_service_pass() -> anyhow::Result<()> {
    let mut django = Command::new("python");
    django.args(["manage.py", "test", "--noinput"]).current_dir(root().join("examples/billing"));
    django.env_remove("BILLING_POSTGRES");
    run(django).await
}

#[tokio::test]
#[ignore = "needs a wheel and a jar"]
async fn the_tests_of_the_marketplace_pass() -> anyhow::Result<()> {
    waltz_databases::install(Kind::Postgres.programs())?;
    let mut pytest = Command::new("pytest");
    pytest.args(["--quiet", "-p", "no:django", "examples/marketplace"]).current_dir(root());
    pytest.env("WALTZ_TEST_RUST_MARKETPLACE", env!("CARGO_BIN_EXE_marketplace"));
    run(pytest).await
}

#[tokio::test]
#[ignore = "needs a wheel and the consumer programs"]
async fn the_conformance_suite_passes() -> anyhow::Result<()> {
    // The suite starts its own servers, because it promotes and reconfigures them.
    let others = &[("pgbouncer", "pgbouncer"), ("locale-gen", "locales")];
    for programs in [Kind::Postgres.programs(), Kind::MariaDb.programs(), others] {
        waltz_databases::install(programs)?;
    }
    let inventory = Path::new(env!("CARGO_BIN_EXE_inventory"));
    let mut pytest = Command::new("pytest");
    pytest.args(["--quiet", "-rfs"]).current_dir(root().join("bindings/conformance"));
    pytest.env("WALTZ_TEST_SQLX_CONSUMER", inventory.with_file_name("examples/conformance-sqlx"));
    run(pytest).await
}

#[test]
fn partitions_and_locks_are_those_of_the_other_languages() {
    let vectors = include_str!("../../../bindings/vectors.tsv");
    assert!(vectors.lines().count() > 1);
    for line in vectors.lines().skip(1) {
        let [kind, first, second, result] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line} has other columns");
        };
        let hash = |lock: PartitionLocalLock| format!("{:016x}", lock.id().0);
        let computed = match kind {
            "partition" => partition_of(first, second.parse().unwrap()).0.to_string(),
            "number" => hash(PartitionLocalLock::new(first, second.parse().unwrap())),
            _ => hash(PartitionLocalLock::keyed(first, second)),
        };
        assert_eq!(computed, result, "{line}");
    }
}
