//! How to run and call `examples/shop`.

use reqwest::Method;
use serde_json::json;
use tokio::process::Command;
use waltz_core::time::Random;

use super::load::Operation;
use super::{Service, pick};
use crate::instance::jdbc_url;
use crate::root;

const PRODUCTS: [&str; 4] = ["apples", "figs", "pears", "plums"];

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

    fn command(name: &str, port: u16, nodes: &str, database_url: &str) -> anyhow::Result<Command> {
        let mut java = Command::new("java");
        java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-jar"])
            .arg(root().join("examples/shop/target/shop.jar"))
            .args(["--server.address=127.0.0.1", &format!("--server.port={port}")])
            .arg(format!("--waltz.client.server={nodes}"))
            .arg(format!(
                "--spring.datasource.url={}&ApplicationName={name}",
                jdbc_url(database_url)?
            ));
        Ok(java)
    }

    fn operation(random: &mut Random, key: String, previous: Option<&Operation>) -> Operation {
        if let Some(order) = previous.filter(|it| it.event == "ordered")
            && random.bits().is_multiple_of(3)
        {
            let changes = order.changes.iter().map(|(path, change)| (path.clone(), -change));
            let (method, event, changes) = (Method::DELETE, "cancelled", changes.collect());
            return Operation { method, body: None, event, changes, ..order.clone() };
        }
        // More is ordered than delivered, so that orders compete for the last pieces.
        let (product, quantity) = (pick(random, &PRODUCTS), pick(random, &[1, 2, 5]));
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
        }
    }
}
