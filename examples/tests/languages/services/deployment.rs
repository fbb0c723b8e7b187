//! Three nodes, PostgreSQL and the instances of a service, and the faults that they have to survive.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::Ipv4Addr;

use anyhow::Context;
use reqwest::StatusCode;
use tempfile::TempDir;
use tokio::task::block_in_place;
use waltz_bench::cluster::{ClusterPlan, LocalCluster};
use waltz_client::ClientConfig;
use waltz_databases::{Held, Kind, Server};
use waltz_examples::own_log;
use waltz_sql::sqlx::{self, AssertSqlSafe, PgPool, Postgres, Transaction};

use super::load::{Endpoints, http_client};
use super::process::Process;
use super::{Service, TIMEOUT, wait_for};
use crate::{program, proxy};

/// The application that waits for a lock on the table `$1`.
const SELECT_WAITER: &str = "SELECT application_name FROM pg_locks JOIN pg_stat_activity USING (pid) \
    WHERE NOT granted AND relation = $1::regclass AND datname = current_database() \
    AND backend_type = 'client backend'";

/// What gets `SIGKILL`. It is started again afterwards.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// One gunicorn worker or one JVM, whatever it is doing.
    Worker,
    /// The workers or the JVM of an instance that is halfway through `apply`.
    WorkersDuringApply,
    Node(usize),
    /// The nodes stay down until all instances report that they are unhealthy.
    AllNodes,
    Postgres,
    /// PostgreSQL, while an instance is halfway through `apply`.
    PostgresDuringApply,
}

struct Instance {
    name: String,
    process: Process,
    /// Stays reserved while the process is down.
    port: Held,
}

impl Instance {
    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port.number())
    }
}

pub(super) struct Deployment<S> {
    instances: Vec<Instance>,
    cluster: LocalCluster,
    databases: BTreeMap<&'static str, PgPool>,
    postgres: Server,
    http: reqwest::Client,
    _folder: TempDir,
    _service: PhantomData<S>,
}

impl<S: Service> Deployment<S> {
    pub(super) async fn start() -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let cluster = LocalCluster::start(&ClusterPlan::new(program(), folder.path())).await?;
        own_log(&cluster.addresses()[0], S::LOG).await?;
        let nodes = cluster.addresses().join(",");
        waltz_databases::install(Kind::Postgres.programs())?;
        let postgres = Server::start(Kind::Postgres)?;
        let postgres_port = proxy::start(postgres.socket()).await?;
        let (mut instances, mut databases) = (Vec::new(), BTreeMap::new());
        for (number, &database) in S::DATABASES.iter().enumerate() {
            if !databases.contains_key(database) {
                let url = postgres.create_database(database)?;
                databases.insert(database, PgPool::connect(&url).await?);
            }
            let (name, port) =
                (format!("instance-{number}"), Held::new(Ipv4Addr::LOCALHOST.into())?);
            let url = postgres.url_at(postgres_port, database);
            let command = S::command(&name, port.number(), &nodes, &url)?;
            let process = Process::start(command, folder.path().join(format!("{name}.log")))?;
            instances.push(Instance { name, process, port });
        }
        let http = http_client()?;
        Ok(Self {
            instances,
            cluster,
            databases,
            postgres,
            http,
            _folder: folder,
            _service: PhantomData,
        })
    }

    pub(super) fn endpoints(&self) -> Endpoints {
        let urls_on = |database| {
            let instances = self.instances.iter().zip(S::DATABASES);
            instances.filter(|(_, its)| Some(*its) == database).map(|(it, _)| it.url()).collect()
        };
        let (writers, readers) = (urls_on(S::DATABASES.first()), urls_on(S::DATABASES.last()));
        Endpoints { http: self.http.clone(), writers, readers }
    }

    pub(super) fn client_config(&self) -> ClientConfig {
        ClientConfig::new(self.cluster.addresses()).log(S::LOG)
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
        }
    }

    pub(super) async fn wait_until_healthy(&mut self) -> anyhow::Result<()> {
        self.wait_for_health(StatusCode::OK).await
    }

    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        for instance in &mut self.instances {
            instance.process.stop().await.with_context(|| format!("stopping {}", instance.name))?;
        }
        Ok(self.cluster.stop(TIMEOUT).await?)
    }

    pub(super) fn log_tails(&self) -> String {
        let tail =
            |it: &Instance| format!("The log of {} ends:\n{}\n", it.name, it.process.log_tail());
        self.instances.iter().map(tail).collect()
    }

    pub(super) async fn kill_workers(
        &mut self,
        instance: usize,
        limit: usize,
    ) -> anyhow::Result<()> {
        let process = &mut self.instances[instance].process;
        if S::FORKS_WORKERS {
            process.kill_children(limit)
        } else {
            process.kill_and_restart().await
        }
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
        for instance in &mut self.instances {
            let what = format!("the health check of {} to return {expected}", instance.name);
            let url = instance.url() + S::HEALTH_PATH;
            wait_for(&what, || {
                let running = instance.process.ensure_running();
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
