//! An exact amount of money. Its JSON is a decimal string, like that of `rust_decimal::Decimal`, which would do as well.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

/// A number of cents.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Money(pub(crate) u128);

impl FromStr for Money {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (whole, cents) = text.split_once('.').unwrap_or((text, ""));
        ensure!(cents.len() <= 2, "{text} has more than two decimal places");
        let cents = format!("{whole}{cents:0<2}").parse();
        cents.map(Self).with_context(|| format!("{text} is not an amount"))
    }
}

impl fmt::Display for Money {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{:02}", self.0 / 100, self.0 % 100)
    }
}

impl TryFrom<String> for Money {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<Self> {
        text.parse()
    }
}

impl From<Money> for String {
    fn from(money: Money) -> Self {
        money.to_string()
    }
}
