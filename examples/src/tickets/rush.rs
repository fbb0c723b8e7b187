//! A workload for the ticket service: many customers compete for few seats, some can't pay, and some return tickets.

use anyhow::{bail, ensure};
use tokio::task::JoinSet;
use waltz_client::Client;
use waltz_client::errors::DecideError;

use super::account::BOX_OFFICE;
use super::report::Report;
use super::show::Refusal;
use super::{BoxOffice, Order};

const SHOWS: [&str; 3] = ["matinee", "premiere", "encore"];
const PRICE: i64 = 30;
const CUSTOMERS: u64 = 50;

/// What a customer has at first: every fifth one has nothing.
fn money(customer: u64) -> i64 {
    if customer.is_multiple_of(5) { 0 } else { 1_000_000 }
}

/// Has all customers make so many orders, for half as many seats. Every instance makes the same ones.
///
/// # Errors
/// Why a step failed. It can all be run again.
pub async fn run(office: &BoxOffice, orders: Order) -> anyhow::Result<()> {
    let seats = (orders / 2 / SHOWS.len() as u64) as u32;
    for show in SHOWS {
        answered(office.shows.decide(show, move |show| Ok(show.announce(seats, PRICE))).await)?;
        answered(office.finish_all(show).await)?;
    }
    let mut customers = JoinSet::new();
    for customer in 0..CUSTOMERS {
        let office = office.clone();
        let name = format!("customer {customer}");
        customers.spawn(async move {
            answered(office.accounts.decide(&name, move |it| Ok(it.open(money(customer)))).await)?;
            for order in (customer..orders).step_by(CUSTOMERS as usize) {
                let show = SHOWS[order as usize % SHOWS.len()];
                if answered(office.buy(show, order, &name).await)? && order.is_multiple_of(7) {
                    answered(office.refund(show, order).await)?;
                }
            }
            Ok(())
        });
    }
    customers.join_all().await.into_iter().collect()
}

/// Whether it was granted. A refusal is an answer, too.
fn answered<T>(result: Result<T, DecideError<Refusal>>) -> anyhow::Result<bool> {
    match result {
        Err(DecideError::Failed(error)) => bail!(error),
        result => Ok(result.is_ok()),
    }
}

/// Makes sure, once no instance sells any more, that seats and money add up.
///
/// # Errors
/// What does not.
pub async fn audit(client: &Client, office: &BoxOffice) -> anyhow::Result<Report> {
    let report = Report::build(client).await?;
    let takings = office.balance(BOX_OFFICE).await?;
    ensure!(report.doubles == 0, "{} seats were sold twice", report.doubles);
    ensure!(takings == report.sold * PRICE, "{} tickets brought {takings}", report.sold);
    let mut spent = 0;
    for customer in 0..CUSTOMERS {
        spent += money(customer) - office.balance(&format!("customer {customer}")).await?;
    }
    ensure!(spent == takings, "customers have spent {spent}, and the box office has {takings}");
    Ok(report)
}
