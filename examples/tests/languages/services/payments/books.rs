//! Replays the wallet's log, and checks the course of every payment.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use serde_json::Value;
use waltz_client::{
    Client, EventKind, HistoryOptions, Json, Marks, PartitionId, Query, Transaction,
};

use crate::services::provider::Provider;

pub(super) const RESERVATION: Duration = Duration::from_millis(500);

/// The events of each finished payment, sorted.
pub(super) const COURSES: [&str; 6] = [
    "deposited",
    "transferred",
    "received sent",
    "charged ordered",
    "expired reserved",
    "captured received reserved",
];

pub(super) struct Books {
    provider: Provider,
    /// The events of each payment, with their commit times.
    pub(super) payments: BTreeMap<String, BTreeMap<String, SystemTime>>,
    pub(super) balances: BTreeMap<String, i64>,
    /// The money that has come from outside.
    pub(super) paid_in: i64,
    pub(super) results: usize,
    /// The orders of each account that are not charged yet.
    orders: BTreeMap<String, VecDeque<String>>,
    marks: Marks,
}

impl Books {
    pub(super) fn new(provider: Provider) -> Self {
        let (payments, balances, orders, marks) = Default::default();
        Self { provider, payments, balances, paid_in: 0, results: 0, orders, marks }
    }

    /// Checks the transactions that are new.
    pub(super) async fn read(&mut self, client: &Client) -> anyhow::Result<()> {
        for partition in (0..client.partitions()).map(PartitionId) {
            let new = HistoryOptions::new().after(self.marks.mark(partition));
            let history = client.history_with(partition, &Query::new(), new).await?;
            for one in &history.transactions {
                ensure!(
                    !String::from_utf8_lossy(&one.record().await?).contains("@example.com"),
                    "the log has an address"
                );
                if let Some(event) = one
                    .event()
                    .filter(|it| one.event_kind() == EventKind::Application && *it != "registered")
                {
                    let data = one.data(&Json).await?;
                    self.add(one, event, &data).with_context(|| format!("{event} {data}"))?;
                }
            }
            self.marks.set(partition, history.mark, None);
        }
        Ok(())
    }

    fn add(&mut self, one: &Transaction, event: &str, data: &Value) -> anyhow::Result<()> {
        let [key, payer, payee] = ["key", "payer", "payee"]
            .map(|field| data[field].as_str().unwrap_or_default().to_owned());
        let cents = data["cents"].as_i64().context("no amount")?;
        let time = one.time().context("no time")?;
        let events = self.payments.entry(key.clone()).or_default();
        ensure!(events.insert(event.to_owned(), time).is_none(), "it is in the log twice");
        let orders = self.orders.entry(payee.clone()).or_default();
        let (of_payer, of_payee) = match event {
            "deposited" | "received" => (0, cents),
            "transferred" => (-cents, cents),
            "sent" | "reserved" => (-cents, 0),
            "captured" => (0, 0),
            "expired" => {
                ensure!(time >= events["reserved"] + RESERVATION, "it is early");
                (cents, 0)
            }
            "ordered" => {
                orders.push_back(key);
                (0, 0)
            }
            "charged" => {
                ensure!(orders.pop_front() == Some(key), "it has overtaken an earlier order");
                let receipt = one.label("receipt").context("no receipt")?;
                ensure!(
                    self.provider.effects().get(receipt) == Some(data),
                    "the provider has not charged it"
                );
                (0, cents)
            }
            _ => bail!("the event is unknown"),
        };
        self.paid_in += if payer.is_empty() { of_payee } else { 0 };
        self.results += usize::from(["received", "expired", "charged"].contains(&event));
        for (owner, change) in
            [(payer, of_payer), (payee, of_payee)].into_iter().filter(|it| it.1 != 0)
        {
            let balance = self.balances.entry(format!("/EUR/accounts/{owner}")).or_default();
            *balance += change;
            ensure!(*balance >= 0, "it overdraws {owner}");
        }
        Ok(())
    }

    /// Counts the payments by their events.
    pub(super) fn courses(&self) -> BTreeMap<String, usize> {
        let mut courses = BTreeMap::new();
        for events in self.payments.values() {
            *courses.entry(Vec::from_iter(events.keys().cloned()).join(" ")).or_default() += 1;
        }
        courses
    }
}
