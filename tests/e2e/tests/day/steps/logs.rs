//! Steps that create, change, archive and delete logs, and start and stop their services.

use anyhow::Context;
use futures_util::future::try_join_all;
use waltz_client::{ClientCallbacks, PartitionId};
use waltz_core::cluster::DEFAULT_LOG;

use crate::database::Database;
use crate::service::Service;
use crate::{Day, application, until};

/// How many partitions a service's log begins with.
const PARTITIONS: u32 = 2;
/// No transaction of 0.1.0 (01b2313) has this header, or a higher one.
const FIRST_HEADER: u32 = 1000;

impl Day {
    /// Starts the service of a new log.
    pub(crate) async fn serve(&mut self, log: &str) -> anyhow::Result<()> {
        self.resume(log, Service::new(FIRST_HEADER + self.names, PARTITIONS)).await
    }

    async fn resume(&mut self, log: &str, mut service: Service) -> anyhow::Result<()> {
        service.start(self.site.config(log)).await?;
        service.until_commits().await.with_context(|| format!("the service of {log}"))?;
        assert!(self.services.insert(log.to_owned(), service).is_none(), "{log} has one service");
        Ok(())
    }

    async fn suspend(&mut self, log: &str) -> anyhow::Result<Service> {
        let mut service = self.services.remove(log).expect("each log has a service");
        service.stop().await?;
        Ok(service)
    }

    /// Stops the application and the services.
    pub(crate) async fn stop_all(&mut self) -> anyhow::Result<()> {
        self.application.stop().await?;
        self.stop_services().await
    }

    async fn stop_services(&mut self) -> anyhow::Result<()> {
        try_join_all(self.services.values_mut().map(Service::stop)).await.map(drop)
    }

    pub(super) async fn start_services(&mut self) -> anyhow::Result<()> {
        for (log, service) in &mut self.services {
            service.start(self.site.config(log)).await?;
        }
        Ok(())
    }

    /// Makes a log without a service.
    pub(super) async fn make(&self, log: &str, partitions: u32) -> anyhow::Result<()> {
        self.site.admin(&format!("log create {log} --partitions={partitions}")).await
    }

    pub(super) async fn delete(&self, log: &str) -> anyhow::Result<()> {
        self.site.admin(&format!("log delete {log}")).await
    }

    fn any_named_log(&mut self) -> String {
        let mut logs = self.logs();
        logs.retain(|log| log != DEFAULT_LOG);
        self.any(&logs)
    }

    pub(super) async fn create_log(&mut self) -> anyhow::Result<String> {
        let log = self.new_name();
        self.make(&log, PARTITIONS).await?;
        self.serve(&log).await?;
        Ok(log)
    }

    /// The service goes on with its log under the new name.
    pub(super) async fn rename_log(&mut self) -> anyhow::Result<()> {
        let former = self.any_named_log();
        let new = self.new_name();
        self.site.admin(&format!("log alter {former} --rename={new}")).await?;
        let service = self.services.remove(&former).expect("each log has a service");
        self.services.insert(new, service);
        self.make(&former, PARTITIONS).await?;
        self.serve(&former).await
    }

    pub(super) async fn delete_log(&mut self) -> anyhow::Result<()> {
        self.audit().await?;
        let log = self.any_named_log();
        self.delete(&log).await?;
        self.suspend(&log).await.map(drop)
    }

    pub(super) async fn add_partition(&mut self) -> anyhow::Result<()> {
        let log = self.any_named_log();
        let total = self.services[&log].partitions + 1;
        self.site.admin(&format!("partition add --log={log} --total={total}")).await?;
        let mut service = self.suspend(&log).await?;
        service.partitions = total;
        self.resume(&log, service).await
    }

    pub(super) async fn archive(&mut self) -> anyhow::Result<()> {
        let log = self.any(&self.logs());
        if self.any(&[true, false]) {
            self.site.waltz(&format!("archive follow archive --log={log} --once")).await?;
        }
        let Service { partitions, database, .. } = &self.services[&log];
        for partition in 0..*partitions {
            let mark = database.high_water_mark(PartitionId(partition)).await;
            let to = mark.map_err(anyhow::Error::from_boxed)?;
            let words = format!("--log={log} --partition={partition} --to={to} --archive=archive");
            self.site.admin(&format!("partition trim {words}")).await?;
        }
        let mut service = self.suspend(&log).await?;
        service.database = Database::default();
        self.resume(&log, service).await
    }

    pub(super) async fn restore_log(&mut self) -> anyhow::Result<()> {
        let log = self.any_named_log();
        let service = self.suspend(&log).await?;
        self.delete(&log).await?;
        self.site.waltz(&format!("restore archive --log={log} --timeout=30s")).await?;
        self.resume(&log, service).await
    }

    pub(super) async fn restore_application(&mut self) -> anyhow::Result<()> {
        self.application.stop().await?;
        self.delete(application::LOG).await?;
        self.site
            .waltz(&format!("restore archive --log={} --timeout=30s", application::LOG))
            .await?;
        self.application.judge_stopped(self.site.config(application::LOG)).await?;
        self.application.start(&self.site, false).await
    }

    /// The command refuses an archive that has no restore point yet, and a time at which a log was being deleted.
    pub(super) async fn expire(&mut self) -> anyhow::Result<()> {
        let words = format!("archive expire archive --before=1s --log={} --yes", application::LOG);
        until(async || self.site.waltz(&words).await).await
    }

    pub(super) async fn seal(&mut self) -> anyhow::Result<()> {
        self.stop_services().await?;
        self.site.admin("cluster seal").await?;
        self.application.until_refused("the cluster is sealed").await?;
        self.audit().await?;
        self.site.admin("cluster seal --undo").await?;
        self.until_whole().await?;
        self.start_services().await
    }

    pub(super) async fn backup(&mut self) -> anyhow::Result<()> {
        let log = self.create_log().await?;
        let service = self.suspend(&log).await?;
        self.site.waltz("backup create --to=backup --without-archive --timeout=30s").await?;
        self.delete(&log).await?;
        self.site.waltz(&format!("restore backup --log={log} --timeout=30s")).await?;
        std::fs::remove_dir_all(self.site.directory().join("backup"))?;
        self.resume(&log, service).await
    }
}
