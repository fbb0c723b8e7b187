//! The service's commands as lines of text. The Python and Java programs in `examples/tickets/` take the same ones.
//!
//! | command | answer |
//! |---|---|
//! | `announce,SHOW,SEATS,PRICE` | `ok` |
//! | `open,CUSTOMER,MONEY` | `ok` |
//! | `buy,SHOW,ORDER,CUSTOMER` | `seat 7`, `sold out` or `no ticket` |
//! | `refund,SHOW,ORDER` | `ok` or `no ticket` |
//! | `balance,ACCOUNT` | a number |
//!
//! After the answer `failed: …`, or none, a command can be repeated at any instance.

use anyhow::bail;
use waltz_client::errors::DecideError;

use super::BoxOffice;
use super::show::Refusal;

/// Executes one command, and returns its answer.
pub async fn answer(office: &BoxOffice, line: &str) -> String {
    execute(office, line).await.unwrap_or_else(|error| format!("failed: {error}"))
}

async fn execute(office: &BoxOffice, line: &str) -> anyhow::Result<String> {
    let ok = |()| "ok".to_owned();
    let decided = match line.split(',').collect::<Vec<_>>()[..] {
        ["announce", show, seats, price] => {
            let seats = seats.parse()?;
            let price = price.parse()?;
            office.shows.decide(show, move |it| Ok(it.announce(seats, price))).await.map(ok)
        }
        ["open", customer, money] => {
            let money = money.parse()?;
            office.accounts.decide(customer, move |it| Ok(it.open(money))).await.map(ok)
        }
        ["buy", show, order, customer] => {
            office.buy(show, order.parse()?, customer).await.map(|seat| format!("seat {seat}"))
        }
        ["refund", show, order] => office.refund(show, order.parse()?).await.map(ok),
        ["balance", account] => Ok(office.balance(account).await?.to_string()),
        _ => bail!("unknown command {line:?}"),
    };
    match decided {
        Ok(answer) => Ok(answer),
        Err(DecideError::Declined(Refusal::SoldOut)) => Ok("sold out".to_owned()),
        Err(DecideError::Declined(Refusal::NoTicket)) => Ok("no ticket".to_owned()),
        Err(DecideError::Failed(error)) => Err(error.into()),
    }
}
