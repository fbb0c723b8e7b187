//! A real Prometheus that scrapes the nodes and evaluates the alerts in `deploy/`.

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use waltz_databases::Held;

use crate::{http_get, until};

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/prometheus/alerts.yml");

/// The labels of a firing alert about a sick node.
#[derive(Debug, Deserialize)]
pub(crate) struct Alert {
    pub(crate) node: String,
    pub(crate) reason: String,
}

/// Killed when dropped.
pub(crate) struct Prometheus {
    port: Held,
    _process: Child,
}

impl Prometheus {
    /// Starts it with the scrape interval that the rules assume, and waits until it has scraped all these ports.
    pub(crate) async fn start(directory: &Path, ports: &[u16]) -> anyhow::Result<Self> {
        let targets: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let settings = json!({
            "global": { "scrape_interval": "15s", "evaluation_interval": "15s" },
            "rule_files": [RULES],
            "scrape_configs": [{ "job_name": "waltz", "static_configs": [{ "targets": targets }] }],
        });
        std::fs::write(directory.join("prometheus.yml"), settings.to_string())?;
        let port = Held::new(Ipv4Addr::LOCALHOST.into())?;
        let process = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"])
            .arg(format!("--web.listen-address=127.0.0.1:{}", port.number()))
            .current_dir(directory)
            .stderr(File::create(directory.join("prometheus.log"))?)
            .kill_on_drop(true)
            .spawn()
            .context("could not start prometheus")?;
        let prometheus = Self { port, _process: process };
        until(async || {
            let scraped = prometheus.labels("waltz_node_info").await?.len();
            ensure!(scraped == ports.len(), "Prometheus has scraped {scraped} nodes");
            Ok(())
        })
        .await?;
        Ok(prometheus)
    }

    /// The firing alerts that name a node of this cluster and a reason.
    pub(crate) async fn alerts(&self, cluster: &str) -> anyhow::Result<Vec<Alert>> {
        let query = format!("ALERTS{{alertstate='firing',cluster='{cluster}',reason!=''}}");
        Ok(serde_json::from_value(self.labels(&query).await?.into())?)
    }

    /// The labels of each series that a query selects.
    async fn labels(&self, query: &str) -> anyhow::Result<Vec<Value>> {
        let body = http_get(self.port.number(), &format!("/api/v1/query?query={query}")).await?;
        let answer: Value = serde_json::from_str(&body)?;
        let series = answer["data"]["result"].as_array().context(body)?;
        Ok(series.iter().map(|one| one["metric"].clone()).collect())
    }
}
