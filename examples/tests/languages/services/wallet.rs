//! How to run and call `examples/wallet`.

use reqwest::Method;
use serde_json::json;
use tokio::process::Command;
use waltz_client::partition_of;
use waltz_core::time::Random;

use super::load::Operation;
use super::{Launch, Service, pick};
use crate::root;

const CURRENCIES: [&str; 3] = ["CHF", "EUR", "USD"];
/// Few, so that transfers conflict.
const OWNERS: usize = 3;

pub(super) struct Wallet;

impl Service for Wallet {
    const LOG: &str = "wallet";
    const DATABASES: &[&str] = &["writers", "readers"];
    const FORKS_WORKERS: bool = true;
    const HEALTH_PATH: &str = "/health";
    const AMOUNT_FIELD: &str = "cents";
    const KEY_FIELD: &str = "key";
    const BALANCES_TABLE: &str = "accounts";
    const SELECT_BALANCES: &str =
        "SELECT '/' || currency || '/accounts/' || owner, cents FROM accounts";
    const SELECT_JOURNAL: &str = "SELECT transaction_id, event, key FROM payments";
    const HAS_FLAKY_PROVIDER: bool = true;

    fn commands(launch: &Launch) -> anyhow::Result<Vec<Command>> {
        let for_sqlalchemy = |url: &str| url.replacen("postgres:", "postgresql+psycopg:", 1);
        let mut gunicorn = Command::new("gunicorn");
        gunicorn
            .args(["--preload", "--workers=3", "--worker-class=uvicorn_worker.UvicornWorker"])
            .args([&format!("--bind=127.0.0.1:{}", launch.port), "wallet.api:app"])
            // Otherwise all masters would use one socket in the home directory.
            .arg("--no-control-socket")
            .current_dir(root().join("examples"))
            .env("WALTZ_CLIENT_SERVER", &launch.nodes)
            .env("KEYS_URL", for_sqlalchemy(&launch.keys_url))
            .env("DATABASE_URL", for_sqlalchemy(&launch.database_url))
            .env("PROVIDER_URL", &launch.provider_url)
            .env("no_proxy", "*")
            .env("PGAPPNAME", &launch.name);
        Ok(vec![gunicorn])
    }

    fn operation(random: &mut Random, key: String, _: &[(Operation, u64)]) -> Operation {
        let currency = pick(random, &CURRENCIES);
        // These accounts share a partition, so a transfer is one transaction. `payments` tests other transfers.
        let is_local = |owner: &String| {
            partition_of(format!("{currency}/{owner}"), 4) == partition_of(currency, 4)
        };
        let owners: Vec<_> =
            (0..).map(|number| format!("owner-{number}")).filter(is_local).take(OWNERS).collect();
        let owners: Vec<_> = owners.iter().map(String::as_str).collect();
        let payee = pick(random, &owners);
        // One operation in three is a deposit. Deposits are small, so that accounts run dry.
        let payer = Some(pick(random, &owners)).filter(|payer| *payer != payee);
        let cents = pick(random, if payer.is_some() { &[30, 200, 5000] } else { &[1, 20, 50] });
        let account = |owner| format!("/{currency}/accounts/{owner}");
        let mut changes = vec![(account(payee), cents)];
        let mut body = json!({"payee": payee, "cents": cents});
        if let Some(payer) = payer {
            changes.push((account(payer), -cents));
            body["payer"] = payer.into();
        }
        let (resource, event) =
            if payer.is_some() { ("transfers", "transferred") } else { ("deposits", "deposited") };
        Operation {
            method: Method::POST,
            path: format!("/{currency}/{resource}"),
            body: Some(body),
            event,
            data: json!({"currency": currency, "key": key, "payer": payer, "payee": payee, "cents": cents}),
            key,
            changes,
            races_with_timer: false,
        }
    }
}
