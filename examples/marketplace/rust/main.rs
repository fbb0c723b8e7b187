//! The core of the marketplace in Rust. It shares its log with the Python service, which pays and expires its orders.
//!
//! It reads the commands of `../README.md` from standard input.
#![expect(clippy::print_stdout, reason = "it answers commands")]

mod entities;
mod money;

use std::time::Duration;

use anyhow::bail;
use clap::Parser;
use waltz_client::errors::EntityError;
use waltz_client::workers::Timer;
use waltz_client::{Client, DecideError, Entities, NoDatabase, Request};
use waltz_examples::own_log;

use crate::entities::{Listing, ListingChange, Order, OrderChange, Wallet, WalletChange};
use crate::money::Money;

const TIME_TO_CONFIRM: Duration = Duration::from_mins(15);

/// Runs the marketplace's commands from standard input.
#[derive(Debug, Parser)]
struct Arguments {
    /// The address of any node
    #[arg(long, default_value = "127.0.0.1:7400")]
    node: String,
}

type Outcome = Result<(), DecideError<&'static str>>;

struct Market {
    client: Client,
    listings: Entities<Listing>,
    wallets: Entities<Wallet>,
    orders: Entities<Order>,
}

impl Market {
    async fn list(&self, item: &str, seller: String, price: Money, units: u32) -> Outcome {
        let request =
            Request::new(format!("list/{item}")).fingerprint(format!("{seller} {price} {units}"));
        let list = self.client.decide(self.listings.entity(item), move |_| {
            Ok((vec![ListingChange::Listed { seller: seller.clone(), price, units }], ()))
        });
        list.request(request).await
    }

    async fn deposit(&self, owner: &str, id: &str, amount: Money) -> Outcome {
        let request = Request::new(format!("deposit/{owner}/{id}")).fingerprint(amount.to_string());
        let deposit = self.client.decide(self.wallets.entity(owner), move |_| {
            Ok((vec![WalletChange::Credited { amount }], ()))
        });
        deposit.request(request).await
    }

    /// Takes the stock, spends what the buyer's wallet has, places the order and starts its timer, all atomically.
    async fn checkout(&self, id: String, buyer: String, item: String, units: u32) -> Outcome {
        let request =
            Request::new(format!("checkout/{id}")).fingerprint(format!("{buyer} {item} {units}"));
        let entities =
            (self.listings.entity(&item), self.wallets.entity(&buyer), self.orders.entity(&id));
        let checkout = self.client.decide_with(entities, move |(listing, wallet, _), builder| {
            if !(1..=listing.stock).contains(&units) {
                return Err("not in stock");
            }
            let total = listing.price.0 * u128::from(units);
            let prepaid = Money(total.min(wallet.balance.0));
            let placed = OrderChange::Placed {
                buyer: buyer.clone(),
                seller: listing.seller.clone(),
                item: item.clone(),
                units,
                prepaid,
                due: Money(total - prepaid.0),
            };
            builder.followed_by(Timer::new("expire", id.clone()).after(TIME_TO_CONFIRM, ""));
            let debited = WalletChange::Debited { amount: prepaid };
            Ok(((vec![ListingChange::Taken { units }], vec![debited], vec![placed]), ()))
        });
        checkout.request(request).await
    }

    async fn execute(&self, line: &str) -> anyhow::Result<String> {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["list", item, seller, price, units] => {
                once(self.list(item, seller.into(), price.parse()?, units.parse()?).await)?;
                Ok(format!("stock {}", self.listings.read(item, |it| it.stock).await?))
            }
            ["deposit", owner, id, amount] => {
                once(self.deposit(owner, id, amount.parse()?).await)?;
                Ok(format!("balance {}", self.wallets.read(owner, |it| it.balance).await?))
            }
            ["checkout", id, buyer, item, units] => {
                once(self.checkout(id.into(), buyer.into(), item.into(), units.parse()?).await)?;
                Ok(format!("due {}", self.orders.read(id, |it| it.due).await?))
            }
            _ => bail!("unknown command {line:?}"),
        }
    }
}

/// A repeated request has succeeded too.
fn once(outcome: Outcome) -> anyhow::Result<()> {
    match outcome {
        Ok(()) | Err(DecideError::Failed(EntityError::Repeated(_))) => Ok(()),
        Err(DecideError::Declined(reason)) => bail!(reason),
        Err(DecideError::Failed(error)) => Err(error.into()),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let config = own_log(&Arguments::parse().node, "marketplace").await?;
    let client = Client::connect(config, NoDatabase::newest()).await?;
    let market = Market {
        listings: client.entities(1),
        wallets: client.entities(1),
        orders: client.entities(1),
        client,
    };
    for line in std::io::stdin().lines() {
        let answer = market.execute(&line?).await;
        println!("{}", answer.unwrap_or_else(|error| format!("failed: {error}")));
    }
    market.client.close().await;
    Ok(())
}
