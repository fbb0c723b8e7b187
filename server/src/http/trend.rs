//! `GET /v1/trend`: merges the nodes' statistics of the last hour, and lists the addresses of their consoles.

use std::collections::BTreeMap;

use axum::response::Response;
use serde::Serialize;
use waltz_client::Client;
use waltz_client::operator::{NodeTrend, TrendStep};
use waltz_client::tools::survey::ask_all;

use super::answer::json;
use super::callers::Caller;
use super::refusal::Refusal;

#[derive(Serialize)]
struct Trend {
    /// How long a step is.
    step_seconds: u64,
    /// The oldest one first.
    steps: Vec<Step>,
    consoles: Vec<Console>,
}

#[derive(Debug, PartialEq, Serialize)]
struct Step {
    /// When it ended, in seconds since 1970.
    end: u64,
    committed: u64,
    conflicts: u64,
    /// The mean time from admission to commit.
    latency_seconds: Option<f64>,
    /// Transactions that the slowest consumer had not applied.
    lag: u64,
}

#[derive(Serialize)]
struct Console {
    node: u32,
    /// Host and port.
    address: String,
}

/// Answers with the steps of all nodes that answer.
///
/// # Errors
/// When no node tells which nodes there are.
pub(super) async fn tell(caller: &Caller) -> Result<Response, Refusal> {
    let told = async {
        let view = caller.client.cluster().await?;
        let ask = |client: Client, node| async move { client.trend(node).await };
        ask_all(&caller.client, &view, ask).await
    };
    let told = told.await?;
    let mut steps = Vec::new();
    let mut consoles = Vec::new();
    for (node, trend) in told {
        // Nodes that don't respond are skipped.
        let Ok(NodeTrend { steps: own, console }) = trend else { continue };
        steps.extend(own);
        consoles.extend(console.map(|address| Console { node: node.0, address }));
    }
    Ok(json(&Trend { step_seconds: TrendStep::LENGTH.as_secs(), steps: joined(&steps), consoles }))
}

/// One step for all that ended together, of the newest hour.
fn joined(steps: &[TrendStep]) -> Vec<Step> {
    let mut by_end = BTreeMap::<_, TrendStep>::new();
    for step in steps {
        by_end.entry(step.end).or_default().join(step);
    }
    let old = by_end.len().saturating_sub(TrendStep::KEPT);
    let told = by_end.into_iter().skip(old).map(|(end, step)| Step {
        end: end.0 / 1_000_000,
        committed: step.committed,
        conflicts: step.conflicts,
        latency_seconds: (step.committed > 0)
            .then(|| step.waited as f64 / step.committed as f64 / 1e6),
        lag: step.lag,
    });
    told.collect()
}

#[cfg(test)]
mod tests {
    use waltz_core::time::WallTime;

    use super::*;

    #[test]
    fn steps_of_several_nodes_add_up() {
        let step = |second: u64, committed, waited, lag| {
            let end = WallTime(second * 1_000_000);
            TrendStep { end, committed, waited, conflicts: 1, lag }
        };
        let expected = [
            Step { end: 10, committed: 0, conflicts: 1, latency_seconds: None, lag: 0 },
            Step { end: 20, committed: 4, conflicts: 2, latency_seconds: Some(0.5), lag: 7 },
        ];
        let steps = [step(20, 1, 1_000_000, 7), step(10, 0, 0, 0), step(20, 3, 1_000_000, 2)];
        assert_eq!(joined(&steps), expected);
    }
}
