//! The commands, requests and checks of the kill test of `examples/billing`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use reqwest::{Method, Url};
use serde_json::json;
use tokio::process::Command;
use waltz_core::time::Random;

use super::audit::Entry;
use super::jobs::{DELAY, Deadlines, Jobs, PERIOD, address_of};
use super::load::Operation;
use super::{Launch, Service, pick};
use crate::root;

const ACCOUNTS: [&str; 3] = ["acme", "globex", "initech"];

pub(super) struct Billing;

impl Service for Billing {
    const LOG: &str = "billing";
    const PARTITIONS: u32 = 1;
    const DATABASES: &[&str] = &["billing", "billing"];
    const FORKS_WORKERS: bool = true;
    const HEALTH_PATH: &str = "/health";
    const AMOUNT_FIELD: &str = "cents";
    const KEY_FIELD: &str = "reference";
    const BALANCES_TABLE: &str = "billing_account";
    const SELECT_BALANCES: &str = "SELECT '/accounts/' || id, cents FROM billing_account";
    const SELECT_JOURNAL: &str = "SELECT transaction_id, event, reference FROM billing_entry";
    const JOBS: Option<Jobs> = Some(Jobs {
        results: &[("activated", 0), ("notified", 0), ("invoiced", 1)],
        balance_of: |data| format!("/accounts/{}", data["account"].as_str().unwrap_or_default()),
        timer_result: "activated",
        mail_result: "notified",
        courses: &["subscribed cancelled", "subscribed activated notified", "invoiced", "paid"],
        rare_courses: &[
            "subscribed activated notified cancelled",
            "subscribed activated cancelled notified",
        ],
        schedule: "period-ended",
        recurring_result: "billed",
        recurring_mail: None,
        check_runs: check_invoices,
        person_field: "subscriber",
        erasure_path: "/subscribers",
        select_addresses: "SELECT email FROM billing_entry WHERE email <> ''",
    });

    fn migration(launch: &Launch) -> anyhow::Result<Option<Command>> {
        command(launch, "python", &["manage.py", "migrate", "--verbosity=0"]).map(Some)
    }

    fn commands(launch: &Launch) -> anyhow::Result<Vec<Command>> {
        let bind = format!("--bind=127.0.0.1:{}", launch.port);
        let web = ["--preload", "--threads=8", "--no-control-socket", &bind, "billing.wsgi"];
        let workers = ["manage.py", "waltz_run"];
        Ok(vec![command(launch, "gunicorn", &web)?, command(launch, "python", &workers)?])
    }

    fn operation(random: &mut Random, key: String, committed: &[(Operation, u64)]) -> Operation {
        // The last subscription is usually in its trial, and an older one races with the billing run.
        let earlier = match random.bits() % 6 {
            0..=2 => committed.last(),
            3 => committed.get(random.bits() as usize % committed.len().max(1)),
            _ => None,
        };
        if let Some((subscription, _)) = earlier.filter(|(it, _)| it.event == "subscribed") {
            let method = Method::DELETE;
            let event = "cancelled";
            return Operation { method, body: None, event, ..subscription.clone() };
        }
        let account = pick(random, &ACCOUNTS);
        let (resource, event, change, body) = if random.bits().is_multiple_of(2) {
            // Some payments are larger than what the account owes.
            let cents = pick(random, &[1, 10, 5000]);
            ("payments", "paid", -cents, json!({"cents": cents, "subscriber": ""}))
        } else {
            let body = json!({"cents": 10, "subscriber": key, "email": address_of(&key)});
            ("subscriptions", "subscribed", 0, body)
        };
        let cents = &body["cents"];
        let subscriber = &body["subscriber"];
        Operation {
            method: Method::PUT,
            path: format!("/accounts/{account}/{resource}/{key}"),
            event,
            data: json!({"account": account, "reference": key, "cents": cents, "subscriber": subscriber}),
            body: Some(body),
            key,
            changes: vec![(format!("/accounts/{account}"), change)],
            races_with_timer: false,
        }
    }
}

fn command(launch: &Launch, program: &str, arguments: &[&str]) -> anyhow::Result<Command> {
    let database = Url::parse(&launch.database_url)?;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .current_dir(root().join("examples/billing"))
        .env("WALTZ_CLIENT_SERVER", &launch.nodes)
        .env("BILLING_MAIL_URL", &launch.provider_url)
        .env("BILLING_TRIAL_SECONDS", DELAY.as_secs().to_string())
        .env("BILLING_PERIOD_SECONDS", PERIOD.as_secs().to_string())
        .env("BILLING_POSTGRES", "1")
        .env("PGHOST", database.host_str().context("the database has no host")?)
        .env("PGPORT", database.port().context("the database has no port")?.to_string())
        .env("PGUSER", database.username())
        .env("PGAPPNAME", &launch.name)
        .env("no_proxy", "*");
    Ok(command)
}

/// Checks that each run has invoiced exactly the subscriptions that were active from before its deadline to its commit.
fn check_invoices(log: &[Entry], deadlines: &Deadlines<'_>) -> anyhow::Result<()> {
    let mut active = BTreeMap::new();
    let mut invoiced = BTreeSet::new();
    for Entry { event, data, time, .. } in log {
        match (event.as_str(), data["reference"].as_str().or(data.as_str())) {
            ("activated", Some(reference)) => _ = active.insert(reference, *time),
            ("cancelled", Some(reference)) => _ = active.remove(reference),
            ("invoiced", Some(reference)) => _ = invoiced.insert(reference.to_owned()),
            ("billed", Some(period)) => {
                let due = active.iter().filter(|(_, since)| **since < deadlines[period]);
                let due = BTreeSet::from_iter(due.map(|(it, _)| format!("{it}@{period}")));
                ensure!(invoiced == due, "{invoiced:?} were invoiced, but {due:?} were due");
                invoiced.clear();
            }
            _ => {}
        }
    }
    Ok(())
}
