//! The store's tables, and how each event changes them.

use waltz_client::erasure::Vault;
use waltz_client::errors::CallbackError;
use waltz_sql::sqlx::{Sqlite, query};
use waltz_sql::{Connection, SqlKeyStore};

use super::event::Event;

/// No column has a default that reads the clock, and `apply` sets each key.
pub const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS customers (
        id INTEGER PRIMARY KEY, name TEXT, town TEXT NOT NULL, wallet INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS orders (
        id INTEGER PRIMARY KEY, customer INTEGER NOT NULL REFERENCES customers,
        placed_at INTEGER NOT NULL, cents INTEGER NOT NULL, town TEXT)";

/// Inserts an order, and copies its customer's town.
pub const INSERT_ORDER: &str =
    "INSERT INTO orders VALUES ($1, $2, $3, $4, (SELECT town FROM customers WHERE id = $2))";
const DEBIT: &str = "UPDATE customers SET wallet = wallet - $2 WHERE id = $1";

/// Applies an event.
///
/// # Errors
/// When the database or the key store fails.
pub async fn apply(
    event: Event,
    vault: &Vault<SqlKeyStore<Sqlite>>,
    rows: &mut Connection<'_, Sqlite>,
) -> Result<(), CallbackError> {
    match event {
        Event::Registered { customer, name, town, cents } => {
            // The name of an erased customer is `None`, and the row is inserted all the same.
            let name = vault.decrypt(&name).await?.map(String::from_utf8).transpose()?;
            let insert = query("INSERT INTO customers VALUES ($1, $2, $3, $4)");
            rows.execute(insert.bind(customer).bind(name).bind(town).bind(cents)).await?;
        }
        Event::Ordered { customer, id, placed_at, cents } => {
            let insert = query(INSERT_ORDER).bind(id).bind(customer);
            rows.execute(insert.bind(placed_at).bind(cents)).await?;
            rows.execute(query(DEBIT).bind(customer).bind(cents)).await?;
        }
        Event::Withdrawn { customer, cents } => {
            rows.execute(query(DEBIT).bind(customer).bind(cents)).await?;
        }
    }
    Ok(())
}

/// Leaves the row as a replay would insert it.
///
/// # Errors
/// When the database fails.
pub async fn erase(customer: u32, rows: &mut Connection<'_, Sqlite>) -> Result<(), CallbackError> {
    rows.execute(query("UPDATE customers SET name = NULL WHERE id = $1").bind(customer)).await?;
    Ok(())
}
