//! Kills the wallet's processes and the nodes while it charges cards, expires reservations and transfers between
//! partitions. `WALTZ_TEST_KILLS` sets the number of kills.

mod books;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{bail, ensure};
use books::{Books, COURSES, RESERVATION};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use waltz_client::{Client, NoDatabase, Partitions};
use waltz_core::time::Random;
use waltz_sql::sqlx;

use super::deployment::{Deployment, Fault};
use super::load::Endpoints;
use super::wallet::Wallet;
use super::{Service, TIMEOUT, pick, wait_for};

const OWNERS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// How many kills follow each other directly, and how many jobs have to finish before the next burst.
const BURST: usize = 4;
const RESULTS: usize = 6;
const PAUSE: Duration = Duration::from_millis(100);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a wheel"]
async fn the_wallet_finishes_every_job_once_through_kills() -> anyhow::Result<()> {
    let mut deployment = Deployment::<Wallet>::start().await?;
    let result = run(&mut deployment).await;
    result.map_err(|error| anyhow::anyhow!("{}\n{error:?}", deployment.log_tails()))
}

#[expect(clippy::print_stdout, reason = "it reports what the test has covered")]
async fn run(deployment: &mut Deployment<Wallet>) -> anyhow::Result<()> {
    let kills = crate::kills(4, 12)?;
    deployment.wait_until_healthy().await?;
    let config = deployment.client_config().partitions(Partitions::none());
    let client = Client::connect(config, NoDatabase::newest()).await?;
    let api = deployment.endpoints();
    let stop = AtomicBool::new(false);
    let mut books = Books::new(deployment.provider().clone());
    erase_a_customer(&api).await?;
    let killing = async {
        for kill in 0..kills {
            if kill % BURST == 0 {
                let wanted = books.results + RESULTS;
                read_until(&mut books, &client, |books| books.results >= wanted).await?;
            }
            match kill % 3 {
                2 => deployment.inject(Fault::Node(kill / 3 % 3)).await?,
                instance => deployment.kill_workers(instance, 1).await?,
            }
        }
        read_until(&mut books, &client, |books| {
            COURSES.iter().all(|it| books.courses().contains_key(*it))
        })
        .await?;
        stop.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let (first, second, third, ()) =
        tokio::try_join!(pay(&api, 1, &stop), pay(&api, 2, &stop), pay(&api, 3, &stop), killing)?;
    read_until(&mut books, &client, |books| {
        books.courses().keys().all(|it| COURSES.contains(&it.as_str()))
    })
    .await?;

    for key in [first, second, third].concat() {
        ensure!(
            books.payments.contains_key(&key),
            "payment {key} was acknowledged, but is not in the log"
        );
    }
    ensure!(books.balances.values().sum::<i64>() == books.paid_in, "money is not conserved");
    let charges = deployment.provider().effects().len();
    ensure!(
        charges == books.courses()["charged ordered"],
        "the provider has made {charges} charges"
    );
    for (name, pool) in deployment.databases() {
        wait_for(&format!("the database {name} to have the log's balances"), || async {
            let balances: Vec<(String, i64)> =
                sqlx::query_as(Wallet::SELECT_BALANCES).fetch_all(pool).await?;
            Ok((BTreeMap::from_iter(balances) == books.balances).then_some(()))
        })
        .await?;
    }
    println!("wallet: {kills} kills, {} results, {:?}", books.results, books.courses());
    deployment.stop().await
}

async fn read_until(
    books: &mut Books,
    client: &Client,
    holds: impl Fn(&Books) -> bool,
) -> anyhow::Result<()> {
    let end = Instant::now() + TIMEOUT;
    while Instant::now() < end {
        books.read(client).await?;
        if holds(books) {
            return Ok(());
        }
        sleep(PAUSE).await;
    }
    bail!("the payments are stuck at {:?}", books.courses())
}

/// Repeats a request until it has a final response.
async fn send(
    api: &Endpoints,
    method: Method,
    url: &str,
    key: &str,
    body: &Value,
) -> anyhow::Result<u16> {
    wait_for(url, || async {
        let request = api.http.request(method.clone(), url).header("Idempotency-Key", key);
        let response =
            request.header("Content-Type", "application/json").body(body.to_string()).send().await;
        Ok(response
            .ok()
            .map(|it| it.status())
            .filter(|status| *status != StatusCode::SERVICE_UNAVAILABLE)
            .map(u16::from))
    })
    .await
}

/// Makes random payments, and returns the keys of those that were acknowledged.
async fn pay(api: &Endpoints, caller: u64, stop: &AtomicBool) -> anyhow::Result<Vec<String>> {
    let mut random = Random::new(caller);
    let mut acknowledged = Vec::new();
    for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let key = format!("{caller}-{number}");
        let payer = pick(&mut random, &OWNERS);
        let instance = pick(&mut random, &[&api.writers[0], &api.readers[0]]);
        let post = async |path: &str, body: &Value| {
            let status =
                send(api, Method::POST, &format!("{instance}/EUR/{path}"), &key, body).await?;
            ensure!([200, 409].contains(&status), "{path} {body} got {status}");
            Ok(status == 200)
        };
        let kind = pick(
            &mut random,
            &["deposits", "charges", "charges", "transfers", "transfers", "reservations"],
        );
        let mut body =
            json!({"payee": pick(&mut random, &OWNERS), "cents": 1 + random.bits() % 100});
        if ["transfers", "reservations"].contains(&kind) {
            body["payer"] = payer.into();
        }
        if post(&format!("{kind}?seconds={}", RESERVATION.as_secs_f64()), &body).await? {
            if kind == "reservations" && !random.bits().is_multiple_of(4) {
                // The capture races with the expiry.
                sleep(random.between(Duration::ZERO, RESERVATION + PAUSE)).await;
                post(&format!("reservations/{payer}/{key}/capture"), &Value::Null).await?;
            }
            acknowledged.push(key);
        }
        sleep(PAUSE).await;
    }
    Ok(acknowledged)
}

async fn erase_a_customer(api: &Endpoints) -> anyhow::Result<()> {
    let body = json!({"email": "someone@example.com"});
    let call = async |method, instance: &str, id: &str| {
        send(api, method, &format!("{instance}/customers/{id}"), "", &body).await
    };
    for (method, id, status, of_first) in [
        (Method::PUT, "c1", 200, 200),
        (Method::PUT, "c2", 409, 200),
        (Method::DELETE, "c1", 204, 404),
        (Method::PUT, "c1", 410, 404),
        (Method::PUT, "c2", 200, 404),
    ] {
        let got = call(method.clone(), &api.writers[0], id).await?;
        ensure!(got == status, "{method} of customer {id} got {got}");
        wait_for("the other database", || async {
            Ok((call(Method::GET, &api.readers[0], "c1").await? == of_first).then_some(()))
        })
        .await?;
    }
    Ok(())
}
