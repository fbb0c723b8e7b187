//! How to run and call `examples/shop`.

use reqwest::Method;
use serde_json::json;
use tokio::process::Command;
use waltz_core::time::Random;

use super::jobs::{DELAY, Jobs, PERIOD, address_of};
use super::load::Operation;
use super::{Launch, Service, pick};
use crate::instance::jdbc_url;
use crate::root;

/// They hash to three different partitions.
const PRODUCTS: [&str; 4] = ["apples", "dates", "figs", "limes"];

pub(super) struct Shop;

impl Service for Shop {
    const LOG: &str = "shop";
    const DATABASES: &[&str] = &["shared", "shared"];
    const FORKS_WORKERS: bool = false;
    const HEALTH_PATH: &str = "/actuator/health";
    const AMOUNT_FIELD: &str = "quantity";
    const KEY_FIELD: &str = "reference";
    const BALANCES_TABLE: &str = "stock";
    const SELECT_BALANCES: &str = "SELECT '/products/' || product, quantity FROM stock";
    const SELECT_JOURNAL: &str = "SELECT transaction_id, event, reference FROM movements";
    const JOBS: Option<Jobs> = Some(Jobs {
        results: &[("expired", 1), ("confirmed", 0)],
        balance_of: |data| format!("/products/{}", data["product"].as_str().unwrap_or_default()),
        timer_result: "expired",
        mail_result: "confirmed",
        courses: &["delivered", "ordered expired", "ordered cancelled", "ordered paid confirmed"],
        rare_courses: &[],
        schedule: "report-schedule",
        recurring_result: "reported",
        recurring_mail: Some("manager@example.com"),
        check_runs: |_, _| Ok(()),
        person_field: "customer",
        erasure_path: "/customers",
        select_addresses: "SELECT email FROM movements WHERE email IS NOT NULL",
    });

    fn commands(launch: &Launch) -> anyhow::Result<Vec<Command>> {
        let Launch { name, port, nodes, database_url, keys_url, provider_url } = launch;
        let mut java = Command::new("java");
        java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-jar"])
            .arg(root().join("examples/shop/target/shop.jar"))
            .args(["--server.address=127.0.0.1", &format!("--server.port={port}")])
            .arg(format!("--waltz.client.server={nodes}"))
            .arg(format!("--waltz.vault.url={}", jdbc_url(keys_url)?))
            .arg(format!("--shop.mail-url={provider_url}"))
            .arg(format!("--shop.time-to-pay={}s", DELAY.as_secs()))
            .arg(format!("--shop.report-cron=*/{} * * * * *", PERIOD.as_secs()))
            .arg(format!(
                "--spring.datasource.url={}&ApplicationName={name}",
                jdbc_url(database_url)?
            ));
        Ok(vec![java])
    }

    fn operation(random: &mut Random, key: String, committed: &[(Operation, u64)]) -> Operation {
        if let Some((order, _)) = committed.last().filter(|(it, _)| it.event == "ordered") {
            match random.bits() % 4 {
                0 | 1 => return payment_of(order),
                2 => return cancellation_of(order),
                _ => {}
            }
        }
        // More is ordered than delivered, so that orders compete for the last pieces.
        let product = pick(random, &PRODUCTS);
        let quantity = pick(random, &[1, 2, 5]);
        let order = ("orders", "ordered", -quantity);
        let (resource, event, change) =
            pick(random, &[order, order, ("deliveries", "delivered", quantity)]);
        Operation {
            method: Method::PUT,
            path: format!("/products/{product}/{resource}/{key}"),
            body: Some(json!({"quantity": quantity})),
            event,
            data: json!({"product": product, "reference": key, "quantity": quantity}),
            key,
            changes: vec![(format!("/products/{product}"), change)],
            races_with_timer: false,
        }
    }
}

fn payment_of(order: &Operation) -> Operation {
    let mut data = order.data.clone();
    data["customer"] = order.key.as_str().into();
    Operation {
        path: format!("{}/payment", order.path),
        body: Some(json!({"customer": order.key, "email": address_of(&order.key)})),
        event: "paid",
        data,
        changes: order.changes.iter().map(|(path, _)| (path.clone(), 0)).collect(),
        races_with_timer: true,
        ..order.clone()
    }
}

fn cancellation_of(order: &Operation) -> Operation {
    Operation {
        method: Method::DELETE,
        body: None,
        event: "cancelled",
        changes: order.changes.iter().map(|(path, change)| (path.clone(), -change)).collect(),
        races_with_timer: true,
        ..order.clone()
    }
}
