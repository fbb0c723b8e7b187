//! The handlers of `/livez`, `/readyz` and `/metrics`.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use tokio::task::JoinSet;
use waltz_core::diagnostics::measure::Measurements;
use waltz_core::text::escape::Escaped;

use super::port::Silent;
use super::{Told, Watched};
use crate::listener::HttpListener;
use crate::metrics::{self, Partitions, Snapshot};

pub(super) async fn serve(listener: HttpListener, told: Told) -> io::Result<()> {
    let router = Router::new()
        .route("/livez", get(lives))
        .route("/readyz", get(is_ready))
        .route("/metrics", get(counts))
        .with_state(Arc::new(told));
    axum::serve(listener, router).await
}

/// Asks all shards at the same time. The questions are withdrawn when the caller disconnects.
async fn measure(told: &Told) -> Vec<(&Watched, Result<Measurements, Silent>)> {
    let mut asked = JoinSet::new();
    let mut measured = Vec::new();
    for (index, shard) in told.shards.iter().enumerate() {
        let watcher = shard.watcher.clone();
        asked.spawn(async move { (index, watcher.measure().await) });
        measured.push((shard, Err(Silent::Ended)));
    }
    while let Some(answer) = asked.join_next().await {
        if let Ok((index, answer)) = answer {
            measured[index].1 = answer;
        }
    }
    measured
}

/// What is wrong with a shard, a line each.
fn complaint(shard: &Watched, what: impl Display) -> String {
    let what = Escaped(what);
    match shard.shard {
        0 => what.to_string(),
        number => format!("shard {number}: {what}"),
    }
}

async fn lives(State(told): State<Arc<Told>>) -> impl IntoResponse {
    let silent = measure(&told).await.into_iter();
    let silent = silent.filter_map(|(shard, said)| Some(complaint(shard, said.err()?)));
    answer("ok\n", silent.collect())
}

async fn is_ready(State(told): State<Arc<Told>>) -> impl IntoResponse {
    let missing = measure(&told).await.into_iter().flat_map(|(shard, said)| match said {
        Ok(said) => {
            let missing = said.missing();
            missing.iter().map(|what| complaint(shard, what.told(&said.names))).collect()
        }
        Err(silent) => vec![complaint(shard, silent)],
    });
    answer("ready\n", missing.collect())
}

async fn counts(State(told): State<Arc<Told>>, RawQuery(query): RawQuery) -> impl IntoResponse {
    let is_summed = |query: &str| query.split('&').any(|part| part == "partitions=sum");
    let partitions = match query.as_deref().is_some_and(is_summed) {
        true => Partitions::Sum,
        false => Partitions::Each,
    };
    let measured = measure(&told).await;
    let answers = measured.iter().filter_map(|(_, said)| said.as_ref().ok());
    let timers = told.timers.as_ref().map(|checks| checks.poll(answers));
    let snapshots = measured.iter().map(|(shard, said)| Snapshot {
        shard: shard.shard,
        node: shard.node,
        cluster: &told.cluster,
        data: &shard.data,
        measurements: said.as_ref().ok(),
        journal: &shard.journal,
        archive: shard.archive.as_deref(),
    });
    let text = metrics::encode_with_timers(
        &snapshots.collect::<Vec<_>>(),
        partitions,
        told.certificate(),
        timers.as_deref(),
    );
    ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text)
}

/// That all is well, or what is not.
fn answer(well: &str, complaints: Vec<String>) -> (StatusCode, String) {
    match complaints.is_empty() {
        true => (StatusCode::OK, well.to_owned()),
        false => (StatusCode::SERVICE_UNAVAILABLE, complaints.join("\n") + "\n"),
    }
}
