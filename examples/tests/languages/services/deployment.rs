//! Three nodes, PostgreSQL, a provider and the instances of a service, and the faults that they have to survive.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context;
use reqwest::StatusCode;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::task::block_in_place;
use tokio::time::sleep;
use waltz_bench::cluster::{ClusterPlan, LocalCluster};
use waltz_client::{Client, ClientConfig, NoDatabase};
use waltz_databases::{Held, Kind, Server};
use waltz_sql::sqlx::{self, AssertSqlSafe, PgPool, Postgres, Transaction};
use waltz_test_proxy::Proxy;

use super::jobs::{wait_for_retries, without_failed_jobs};
use super::load::{Endpoints, http_client};
use super::process::Process;
use super::provider::Provider;
use super::{Launch, Service, TIMEOUT, wait_for};
use crate::{program, run};

/// The application that waits for a lock on the table `$1`.
const SELECT_WAITER: &str = "SELECT application_name FROM pg_locks JOIN pg_stat_activity USING (pid) \
    WHERE NOT granted AND relation = $1::regclass AND datname = current_database() \
    AND backend_type = 'client backend'";
/// How long a handler still waits for the provider after its instance has got `SIGTERM`.
const DRAIN: Duration = Duration::from_secs(1);

/// What gets `SIGKILL`, unless another signal is named. It is started again afterwards.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// One gunicorn worker or one JVM, and the instance's other processes, whatever they are doing.
    Worker,
    /// The workers or the JVM of an instance that is halfway through `apply`.
    WorkersDuringApply,
    Node(usize),
    /// The nodes stay down until all instances report that they are unhealthy.
    AllNodes,
    Postgres,
    /// PostgreSQL, while an instance is halfway through `apply`.
    PostgresDuringApply,
    /// PostgreSQL gets `SIGINT`, as from `pg_ctl restart`, and ends each session with an error.
    PostgresShutdown,
    /// This instance gets `SIGTERM` while a handler waits for the provider, and stays down. No job may fail.
    Drain(usize),
    /// The same, but the instance starts again.
    Redeploy(usize),
}

struct Instance {
    name: String,
    /// The first serves HTTP. There are none after [`Fault::Drain`].
    processes: Vec<Process>,
    /// Stays reserved while that process is down.
    port: Held,
}

impl Instance {
    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port.number())
    }

    fn is_deployed(&self) -> bool {
        !self.processes.is_empty()
    }

    fn send_sigterm(&mut self) -> anyhow::Result<()> {
        self.processes.iter_mut().try_for_each(Process::send_sigterm)
    }

    async fn wait_for_exit(&mut self) -> anyhow::Result<()> {
        for process in &mut self.processes {
            process.wait_for_exit().await.with_context(|| format!("stopping {}", self.name))?;
        }
        Ok(())
    }
}

pub(super) struct Deployment<S> {
    instances: Vec<Instance>,
    cluster: LocalCluster,
    databases: BTreeMap<&'static str, PgPool>,
    keys: PgPool,
    postgres: Server,
    provider: Provider,
    http: reqwest::Client,
    _postgres_proxy: Proxy,
    _folder: TempDir,
    _service: PhantomData<S>,
}

impl<S: Service> Deployment<S> {
    pub(super) async fn start() -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let cluster = LocalCluster::start(&ClusterPlan::new(program(), folder.path())).await?;
        let nodes = cluster.addresses().join(",");
        let mut create_log = Command::new(program());
        create_log.args(["admin", "log", "create", S::LOG, "--server", &nodes]);
        create_log.args(["--partitions", &S::PARTITIONS.to_string()]);
        run(create_log).await?;
        waltz_databases::install(Kind::Postgres.programs())?;
        let postgres = Server::start(Kind::Postgres)?;
        let postgres_proxy = Proxy::start(postgres.socket());
        let postgres_port = postgres_proxy.port();
        let keys_name = format!("{}_keys", S::LOG);
        let keys = PgPool::connect_lazy(&postgres.create_database(&keys_name)?)?;
        let provider = Provider::start(S::HAS_FLAKY_PROVIDER).await?;
        let mut instances = Vec::new();
        let mut databases = BTreeMap::new();
        for (number, &database) in S::DATABASES.iter().enumerate() {
            let name = format!("instance-{number}");
            let port = Held::new(Ipv4Addr::LOCALHOST.into())?;
            let launch = Launch {
                name: name.clone(),
                port: port.number(),
                nodes: nodes.clone(),
                database_url: postgres.url_at(postgres_port, database),
                keys_url: postgres.url_at(postgres_port, &keys_name),
                provider_url: provider.url_for(&name),
            };
            if !databases.contains_key(database) {
                let url = postgres.create_database(database)?;
                databases.insert(database, PgPool::connect(&url).await?);
                if let Some(migration) = S::migration(&launch)? {
                    run(migration).await?;
                }
            }
            let mut processes = Vec::new();
            for (index, command) in S::commands(&launch)?.into_iter().enumerate() {
                let log = folder.path().join(format!("{name}-{index}.log"));
                processes.push(Process::start(command, log)?);
            }
            instances.push(Instance { name, processes, port });
        }
        let http = http_client()?;
        Ok(Self {
            instances,
            cluster,
            databases,
            keys,
            postgres,
            provider,
            http,
            _postgres_proxy: postgres_proxy,
            _folder: folder,
            _service: PhantomData,
        })
    }

    pub(super) fn endpoints(&self) -> Endpoints {
        let urls_on = |database| {
            let instances = self.instances.iter().zip(S::DATABASES);
            instances.filter(|(_, its)| Some(*its) == database).map(|(it, _)| it.url()).collect()
        };
        let writers = urls_on(S::DATABASES.first());
        let readers = urls_on(S::DATABASES.last());
        Endpoints { http: self.http.clone(), writers, readers }
    }

    pub(super) fn client_config(&self) -> ClientConfig {
        ClientConfig::new(self.cluster.addresses()).log(S::LOG).request_timeout(TIMEOUT)
    }

    pub(super) async fn connect(&self) -> anyhow::Result<Client> {
        Ok(Client::connect(self.client_config(), NoDatabase::newest()).await?)
    }

    pub(super) fn deployed_instances(&self) -> usize {
        self.instances.iter().filter(|it| it.is_deployed()).count()
    }

    pub(super) fn keys(&self) -> &PgPool {
        &self.keys
    }

    pub(super) fn provider(&self) -> &Provider {
        &self.provider
    }

    pub(super) fn databases(&self) -> &BTreeMap<&'static str, PgPool> {
        &self.databases
    }

    pub(super) async fn inject(&mut self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Worker => self.kill_workers(0, 1).await,
            Fault::WorkersDuringApply => {
                let (lock, instance) = self.block_apply().await?;
                self.kill_workers(instance, usize::MAX).await?;
                Ok(lock.rollback().await?)
            }
            Fault::Node(node) => {
                self.cluster.kill(node).await?;
                Ok(self.cluster.restart(node).await?)
            }
            Fault::AllNodes => self.kill_all_nodes().await,
            Fault::Postgres => self.kill_postgres(),
            Fault::PostgresDuringApply => {
                let _lock = self.block_apply().await?;
                self.kill_postgres()
            }
            Fault::PostgresShutdown => self.shut_down_postgres().await,
            Fault::Drain(instance) => {
                self.drain(instance).await?;
                self.instances[instance].processes.clear();
                Ok(())
            }
            Fault::Redeploy(instance) => {
                self.drain(instance).await?;
                self.instances[instance].processes.iter_mut().try_for_each(Process::restart)
            }
        }
    }

    pub(super) async fn wait_until_healthy(&mut self) -> anyhow::Result<()> {
        self.wait_for_health(StatusCode::OK).await
    }

    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        for instance in &mut self.instances {
            instance.send_sigterm()?;
            instance.wait_for_exit().await?;
        }
        Ok(self.cluster.stop(TIMEOUT).await?)
    }

    pub(super) fn log_tails(&self) -> String {
        let tails = self.instances.iter().flat_map(|Instance { name, processes, .. }| {
            processes.iter().map(move |it| format!("A log of {name} ends:\n{}\n", it.log_tail()))
        });
        tails.collect()
    }

    pub(super) async fn kill_workers(
        &mut self,
        instance: usize,
        limit: usize,
    ) -> anyhow::Result<()> {
        for (index, process) in self.instances[instance].processes.iter_mut().enumerate() {
            if index == 0 && S::FORKS_WORKERS {
                process.kill_children(limit)?;
            } else {
                process.kill_and_restart().await?;
            }
        }
        Ok(())
    }

    async fn drain(&mut self, instance: usize) -> anyhow::Result<()> {
        let client = self.connect().await?;
        let instance = &mut self.instances[instance];
        let provider = &self.provider;
        wait_for_retries(&client).await?;
        provider.delay(&instance.name).await?;
        let drain = async {
            instance.send_sigterm()?;
            sleep(DRAIN).await;
            provider.resume();
            instance.wait_for_exit().await
        };
        without_failed_jobs(&client, drain).await?;
        client.close().await;
        Ok(())
    }

    async fn kill_all_nodes(&mut self) -> anyhow::Result<()> {
        for node in 0..self.cluster.len() {
            self.cluster.kill(node).await?;
        }
        self.wait_for_health(StatusCode::SERVICE_UNAVAILABLE).await?;
        for node in 0..self.cluster.len() {
            self.cluster.restart(node).await?;
        }
        Ok(())
    }

    fn kill_postgres(&self) -> anyhow::Result<()> {
        block_in_place(|| {
            self.postgres.kill()?;
            Ok(self.postgres.restart()?)
        })
    }

    async fn shut_down_postgres(&self) -> anyhow::Result<()> {
        let query = "SELECT split_part(pg_read_file('postmaster.pid'), chr(10), 1)::int";
        let id: i32 = sqlx::query_scalar(query).fetch_one(&self.keys).await?;
        kill_process(Pid::from_raw(id).context("the process id is 0")?, Signal::INT)?;
        wait_for("PostgreSQL to shut down", || async {
            Ok((!self.postgres.socket().exists()).then_some(()))
        })
        .await?;
        // This only collects the process, which has finished its shutdown.
        self.kill_postgres()
    }

    /// Locks the balances against writes, and waits until an `apply` has written to the journal and
    /// is blocked. Returns the transaction that holds the lock, and the index of that instance.
    async fn block_apply(&self) -> anyhow::Result<(Transaction<'static, Postgres>, usize)> {
        let pool = &self.databases[S::DATABASES[0]];
        let mut lock = pool.begin().await?;
        let statement = format!("LOCK TABLE {} IN EXCLUSIVE MODE", S::BALANCES_TABLE);
        sqlx::raw_sql(AssertSqlSafe(statement)).execute(&mut *lock).await?;
        let name: String = wait_for("an apply to block", || async {
            let waiter = sqlx::query_scalar(SELECT_WAITER).bind(S::BALANCES_TABLE);
            Ok(waiter.fetch_optional(pool).await?)
        })
        .await?;
        let instance = self.instances.iter().position(|instance| instance.name == name);
        Ok((lock, instance.with_context(|| format!("no instance is named {name:?}"))?))
    }

    async fn wait_for_health(&mut self, expected: StatusCode) -> anyhow::Result<()> {
        for instance in self.instances.iter_mut().filter(|it| it.is_deployed()) {
            let what = format!("the health check of {} to return {expected}", instance.name);
            let url = instance.url() + S::HEALTH_PATH;
            wait_for(&what, || {
                let running = instance.processes.iter_mut().try_for_each(Process::ensure_running);
                let response = self.http.get(&url).send();
                async {
                    running.with_context(|| format!("waiting for {what}"))?;
                    Ok(response.await.ok().filter(|response| response.status() == expected))
                }
            })
            .await?;
        }
        Ok(())
    }
}
