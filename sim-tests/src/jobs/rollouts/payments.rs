//! A worker whose jobs often use up their attempts, and are then ended with a refund. Each payment must get exactly one
//! outcome through all deployments and faults, and none may be parked.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use madsim::time::sleep;
use waltz_client::workers::{
    Exhaustion, FinalFailure, Job, Unpark, Worker, WorkerOptions, WorkerStart,
};
use waltz_client::{AppendRequest, CallbackError, Client, PartitionId, Query};
use waltz_core::time::Random;

use super::{append_all, wait_for_status};
use crate::jobs::{PARTITIONS, PAUSE};

const PAYMENTS: &str = "payments";
const ATTEMPTS: u32 = 2;
/// What the provider does with a payment's charge.
const CARDS: [&str; 4] = ["works", "declined", "unreachable", "slow"];
const TIMEOUT: Duration = PAUSE;

pub(super) fn options() -> WorkerOptions {
    let options = WorkerOptions::new(PAYMENTS).event("payment").start(WorkerStart::Beginning);
    options.key("key").attempts(ATTEMPTS).backoff(PAUSE / 8).max_backoff(PAUSE).timeout(TIMEOUT)
}

fn payment(key: u64, card: &'static str) -> AppendRequest {
    AppendRequest::new(card).event("payment").label("key", key.to_string())
}

fn outcome(job: &Job, event: &str) -> Option<AppendRequest> {
    Some(AppendRequest::new(job.transaction().id().to_string()).event(event))
}

/// A broken process fails every refund.
pub(super) async fn handle(worker: &Worker, is_broken: bool) {
    let charge = async |job: &Job| -> Result<_, CallbackError> {
        sleep(if job.data() == b"slow" { 2 * TIMEOUT } else { PAUSE / 10 }).await;
        match job.data() {
            b"declined" => Err(FinalFailure::new("the card was declined").into()),
            b"unreachable" => Err("the provider does not answer".into()),
            _ => Ok(outcome(job, "paid")),
        }
    };
    let refund = async move |job: &Job, exhaustion: &Exhaustion| -> Result<_, CallbackError> {
        let is_early = exhaustion.attempts < ATTEMPTS && job.data() != b"declined";
        sleep(PAUSE / 10).await;
        match is_broken {
            true => Err("the secret is wrong".into()),
            false => Ok(outcome(job, if is_early { "refunded-early" } else { "refunded" })),
        }
    };
    worker.run_with(2, charge, refund).await;
}

pub(super) async fn produce(client: &Client, mut random: Random) {
    loop {
        sleep(random.between(PAUSE, 3 * PAUSE)).await;
        let partition = PartitionId((random.bits() % u64::from(PARTITIONS)) as u32);
        let card = CARDS[random.bits() as usize % CARDS.len()];
        // The check learns from the log what was committed.
        let _ = client.append(partition, payment(random.bits() % 6, card)).await;
    }
}

pub(super) async fn check(client: &Client) -> anyhow::Result<()> {
    append_all(client, (0..).zip(CARDS).map(|(key, card)| payment(key, card))).await?;
    loop {
        let status =
            wait_for_status(client, PAYMENTS, |it| it.backlog == 0 || it.parked > 0).await?;
        if status.parked == 0 {
            break;
        }
        // Kills in a row look as if the refund had caused them.
        let mut parked = status.parked_jobs.iter();
        let other = parked.find(|job| !job.error.contains("the process ended"));
        ensure!(other.is_none(), "an exhausted payment is parked: {other:?}");
        client.unpark(PAYMENTS, None, Unpark::Retry).await?;
    }
    for partition in (0..PARTITIONS).map(PartitionId) {
        let mut open = BTreeMap::new();
        for one in client.history(partition, &Query::new()).await?.transactions {
            let data = String::from_utf8_lossy(one.loaded_bytes().unwrap_or_default()).into_owned();
            match one.event().unwrap_or_default() {
                "payment" => _ = open.insert(one.id().to_string(), data),
                event @ ("paid" | "refunded" | "refunded-early") => {
                    let card = open.remove(&data);
                    let card = card.with_context(|| format!("payment {data} has two outcomes"))?;
                    // Faults can use up the attempts of any payment.
                    let is_right = event == "refunded" || (event == "paid" && card == "works");
                    ensure!(is_right, "payment {data}, whose card is {card:?}, ends as {event:?}");
                }
                _ => {}
            }
        }
        ensure!(open.is_empty(), "the payments {open:?} of partition {partition} have no outcome");
    }
    Ok(())
}
