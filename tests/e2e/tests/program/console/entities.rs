//! Tests the console's view of entities, and the ways to it, with the entities of the marketplace.

#[expect(dead_code, reason = "the tests decide on only a part of the state")]
#[path = "../../../../../examples/marketplace/rust/entities.rs"]
mod marketplace;

use std::time::Duration;

use marketplace::{Listing, ListingChange, Order, OrderChange, Wallet, WalletChange};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use waltz_client::workers::Timer;
use waltz_client::{AppendRequest, Client, ClientConfig, LockKind, NoDatabase, PartitionId};

use super::MARKUP;
use super::browser::Browser;
use crate::http::asking::get;
use crate::money::Money;
use crate::restore::done;
use crate::support::{Node, json_lines};

/// With these, a wallet's changes need two pages.
const TRANSFERS: u128 = 55;
/// No `f64` is this amount.
const FORTUNE: &str = "123456789012345678901234567890.10";

/// The rows of the page of changes.
const ROWS: &str = "[...document.querySelectorAll('.changes tbody tr')].map((row) => ({
    id: Number(row.querySelector('.transaction').textContent.split('/')[1]),
    changes: [...row.querySelectorAll('.own > pre')].map((one) => JSON.parse(one.innerText)),
    others: [...row.querySelectorAll('.others a')].map((one) => one.textContent),
    is_repaired: row.querySelector('.repair') !== null,
}))";
const IS_TOO_WIDE: &str = "[...document.querySelectorAll('main *')]
    .some((one) => one.getBoundingClientRect().right > 375.5)";

struct Market {
    browser: Browser,
    client: Client,
    node: Node,
    _data: tempfile::TempDir,
}

impl Market {
    async fn start() -> Self {
        let browser = Browser::start();
        let data = tempfile::tempdir().unwrap();
        let node = Node::start(data.path(), &["--http=0", "--partitions=1"]);
        let config = ClientConfig::new([&node.address]);
        let client = Client::connect(config, NoDatabase::newest()).await.unwrap();
        Self { browser, client, node, _data: data }
    }

    fn http(&self) -> &str {
        self.node.http.as_deref().unwrap()
    }

    fn open(&mut self, view: &str) {
        let address = format!("http://{}/#{view}", self.http());
        self.browser.open(&address);
    }

    async fn deposit(&self, owner: &str, cents: u128) {
        let credit = move |_: &Wallet| Ok::<_, ()>((vec![credited(cents)], ()));
        self.client.entities::<Wallet>(1).decide(owner, credit).await.unwrap();
    }

    async fn transfer(&self, from: &str, to: &str, cents: u128, request: &str) {
        let wallets = self.client.entities::<Wallet>(1);
        let transfer = self.client.decide((wallets.entity(from), wallets.entity(to)), move |_| {
            let debited = WalletChange::Debited { amount: Money(cents) };
            Ok::<_, ()>(((vec![debited], vec![credited(cents)]), ()))
        });
        transfer.request(request).await.unwrap();
    }

    /// Ada orders a lamp, and the order gets its timer.
    async fn checkout(&self) {
        let entities = (
            self.client.entities::<Listing>(1).entity("lamp"),
            self.client.entities::<Wallet>(1).entity("ada"),
            self.client.entities::<Order>(1).entity("17"),
        );
        let checkout = self.client.decide_with(entities, |_, builder| {
            let (price, seller) = (Money(2500), || "bob".to_owned());
            let listed = ListingChange::Listed { seller: seller(), price, units: 1 };
            let placed = OrderChange::Placed {
                buyer: "ada".into(),
                seller: seller(),
                item: "lamp".into(),
                units: 1,
                prepaid: price,
                due: Money(0),
            };
            builder.followed_by(Timer::new("expire", "17").after(Duration::from_hours(1), ""));
            let stock = vec![listed, ListingChange::Taken { units: 1 }];
            Ok::<_, ()>(((stock, vec![WalletChange::Debited { amount: price }], vec![placed]), ()))
        });
        checkout.request("checkout/17").await.unwrap();
    }

    /// Appends a wallet's change as a script would, without the wallet's code.
    async fn append_change(&self, key: &str, data: &str) -> u64 {
        let request = tagged(data, &format!("wallet={key}")).event("wallet").label("key.0", key);
        self.client.append(PartitionId(0), request).await.unwrap().0
    }

    fn until_entity(&mut self, name: &str) {
        self.browser.until(&format!(
            "document.querySelector('.entity h2')?.textContent === {} && document.querySelector('.changes')",
            json!(name)
        ));
    }

    /// The texts of the elements that match a selector.
    fn texts(&mut self, selector: &str) -> Value {
        let all = format!("[...document.querySelectorAll('{selector}')]");
        self.browser.eval(&format!("{all}.map((one) => one.textContent)"))
    }
}

fn credited(cents: u128) -> WalletChange {
    WalletChange::Credited { amount: Money(cents) }
}

fn tagged(data: &str, tag: &str) -> AppendRequest {
    AppendRequest::new(data.to_owned()).tag(LockKind::Append, &tag.parse().unwrap())
}

/// The entries of an answer of the command or of HTTP, in the form of [`ROWS`].
fn rows_of(answer: &Value) -> Vec<Value> {
    let name = |it: &Value| format!("{}={}", text(&it["kind"]), text(&it["key"]));
    let row = |entry: &Value| {
        json!({
            "id": entry["id"],
            "changes": entry["changes"],
            "others": Vec::from_iter(entry["others"].as_array().unwrap().iter().map(name)),
            "is_repaired": entry["repair"].is_object(),
        })
    };
    answer["entries"].as_array().unwrap().iter().map(row).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_changes_of_a_wallet_add_up_to_its_balance_and_are_those_of_the_command_and_http() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut market = Market::start().await;
    market.deposit("ada", 100_000).await;
    market.deposit("bob", 99_900).await;
    for n in 1..=TRANSFERS {
        let (from, to) = if n % 3 == 0 { ("bob", "ada") } else { ("ada", "bob") };
        market.transfer(from, to, 7 * n, &format!("transfer/{n}")).await;
    }
    let large = format!(r#"{{"Credited":{}{{"amount":"{FORTUNE}"}}}}"#, " ".repeat(5000));
    market.append_change("ada", &large).await;
    market.checkout().await;
    let broken = market.append_change("ada", "twelve fifty").await.to_string();

    market.open("entities");
    market.browser.click("wallet");
    market.browser.click("ada");
    market.browser.until_shown("This entity is blocked.");
    market.browser.until_shown("is scheduled");
    market.browser.until_shown("worker expire · key 17");
    market.browser.screenshot("entity-blocked");

    let change = r#"--change={"Credited":{"amount":"12.50"}}"#;
    let reason = "--reason=a script wrote words";
    done(market.node.run(["entity", "repair", "wallet", "ada", &broken, change, reason, "--yes"]));
    market.browser.until_shown("The entity has changed.");
    market.browser.click("Show the current version");
    market.browser.until_shown("a script wrote words");
    market.browser.until("!document.querySelector('.notices li')");
    market.browser.click("Show oldest first");
    market.browser.until_shown("50 transactions, oldest first");
    let mut rows = market.browser.eval(ROWS).as_array().unwrap().clone();
    market.browser.click("Newer changes");
    market.browser.until_shown("on the last page");
    // The address alone leads to the same page.
    market.browser.eval("document.querySelector('.changes').remove(), location.reload()");
    market.until_entity("wallet=ada");
    rows.extend(market.browser.eval(ROWS).as_array().unwrap().clone());
    market.browser.click("Show newest first");
    market.browser.until_shown("50 transactions, newest first");
    market.browser.screenshot("entity");

    let mut sum = Wallet::default();
    for change in rows.iter().flat_map(|row| row["changes"].as_array().unwrap()) {
        waltz_client::Entity::apply(&mut sum, &serde_json::from_value(change.clone()).unwrap());
    }
    let wallets = market.client.entities::<Wallet>(1);
    assert_eq!(sum.balance.0, wallets.read("ada", |it| it.balance.0).await.unwrap());
    assert!(sum.balance.0 > FORTUNE.parse::<Money>().unwrap().0);
    assert_eq!(rows.len() as u128, TRANSFERS + 4);
    assert_eq!(rows[1]["others"][0], "wallet=bob");
    let [.., checkout, repaired] = &rows[..] else { unreachable!() };
    assert_eq!(checkout["others"], json!(["listing=lamp", "order=17"]));
    assert_eq!(repaired["is_repaired"], true);

    let command = done(market.node.run(["entity", "show", "wallet", "ada", "--json"]));
    assert_eq!(rows_of(&json_lines(&command)[0]), rows);
    let http = get(market.http(), "/v1/entities/changes?kind=wallet&key=ada").of_status(200);
    assert_eq!(rows_of(&http), rows);

    market.browser.be_phone();
    assert_eq!(market.browser.eval(IS_TOO_WIDE), false);
    market.browser.screenshot("entity-narrow");
    market.browser.click("order=17");
    market.until_entity("order=17");
    market.browser.click("← Keys of order");
    market.browser.until("document.querySelector('.keys a')?.offsetParent");
    market.browser.assert_untroubled();
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_changes_are_shown_as_text_with_exact_numbers() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut market = Market::start().await;
    let keys = [MARKUP, "../a/b?c=d&key=e#f%2F+ g", "..", "Müller 東京 🎻", "a\u{202e}b\n", ""];
    for (n, key) in (1..).zip(keys) {
        market.deposit(key, n).await;
    }
    market.open("entities?kind=wallet");
    market.browser.until("document.querySelectorAll('.keys li').length === 6");
    for (n, key) in (1..).zip(keys) {
        market
            .browser
            .eval(&format!("document.querySelector('.keys li:nth-child({n}) a').click()"));
        let shown = key.replace('\u{202e}', r"\u{202e}").replace('\n', r"\n");
        market.until_entity(&format!("wallet={shown}"));
        let change = format!(r#"{{"Credited": {{"amount": "0.0{n}"}}}}"#);
        assert_eq!(market.texts(".own > pre"), json!([change]), "{key}");
    }

    let change = format!(
        r#"{{"changes": [9007199254740993, 0.10, 1e400, -0.0, []], "],": "{MARKUP} M\u00fcller \u202e \"\\"}}"#
    );
    let shown = change.replace(r"\u00fc", "ü");
    let id = market.append_change(MARKUP, &change).await;
    let key = utf8_percent_encode(MARKUP, NON_ALPHANUMERIC);
    market.open(&format!("entities?kind=wallet&prefix=M&key={key}"));
    market.until_entity(&format!("wallet={MARKUP}"));
    assert_eq!(market.texts(".own > pre")[0], shown);
    market.browser.until("document.querySelector('.keys ul')?.textContent === 'Müller 東京 🎻'");
    market.browser.click(&format!("0/{id}"));
    market.browser.until("document.querySelector('.details pre')?.textContent.includes('740993,')");
    assert_eq!(market.browser.eval("document.querySelectorAll('img').length"), 0);

    market.open("entities?kind=wallet&key=nobody");
    market.browser.until_shown("This entity has no changes.");
    market.open("entities?kind=walet&key=ada");
    market
        .browser
        .until("document.querySelector('.entity .wrong-text')?.innerText.includes('walet')");
    market.browser.assert_untroubled();
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_and_histories_show_owners_and_lead_to_their_entities() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut market = Market::start().await;
    market.deposit("ada", 5000).await;
    market.transfer("ada", "bob", 2000, "rent").await;
    let debit = r#"{"Debited": {"amount": "20.00"}}"#;
    let credit = r#"{"Credited": {"amount": "20.00"}}"#;

    market.open("transactions?id=2");
    market.browser.until_shown(&format!("wallet=ada: {debit} | wallet=bob: {credit}"));
    market.browser.until_shown("the layout of the entities of the kind wallet");
    market.browser.until("document.querySelector('.details .records')");
    assert_eq!(
        market.texts(".records > li > *"),
        json!(["wallet=ada", debit, "wallet=bob", credit])
    );
    market.browser.screenshot("entity-transaction");
    market.browser.click("wallet=bob");
    market.until_entity("wallet=bob");

    // A tag is no change, but it is the lock of an entity.
    let visits = (0..200).map(|n| tagged(&format!("visit {n}."), "wallet=ada"));
    let visits = visits.map(|visit| market.client.append(PartitionId(0), visit));
    futures_util::future::try_join_all(visits).await.unwrap();
    market.open("transactions?id=3");
    market.browser.click("Show the entity");
    market.until_entity("wallet=ada");
    market.browser.until_shown("2 transactions in all");

    market.browser.click("History of the key");
    market.browser.until_shown("visit 0.");
    assert_eq!(market.texts(".records"), json!([]));
    market.browser.click("← Older transactions");
    market.browser.until_shown("1 record of other entities");
    assert_eq!(market.texts(".records pre")[1], debit);
    assert_eq!(market.texts(".records a"), json!(["wallet=ada", "wallet=ada"]));
    market.browser.eval("document.querySelector('.history summary').click()");
    market.browser.until_shown(credit);
    market.browser.screenshot("entity-history");
    market.browser.click("Show its own changes");
    market.until_entity("wallet=ada");
    market.browser.assert_untroubled();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trimmed_history_is_called_incomplete() {
    waltz_databases::needs!(&[("chromium", "chromium")]);
    let mut market = Market::start().await;
    // The kind's layout comes later, and so it survives the trim.
    market.append_change("ada", r#"{"Credited":{"amount":"1.00"}}"#).await;
    market.deposit("ada", 2).await;
    let trim = ["admin", "partition", "trim", "--partition=0", "--to=0", "--yes", "--force"];
    done(market.node.run(trim));
    market.open("entities?kind=wallet&key=ada");
    market.browser.until_shown("This history is incomplete.");
    market.browser.until_shown("Partition 0 is trimmed up to transaction 0");
    assert_eq!(market.texts(".own > pre"), json!([r#"{"Credited": {"amount": "0.02"}}"#]));
    market.browser.screenshot("entity-trimmed");
    market.browser.assert_untroubled();
}
