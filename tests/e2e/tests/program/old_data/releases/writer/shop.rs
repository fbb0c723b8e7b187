//! The application's SQL service, as each release needs it. The tests continue its database with their own.

use waltz_client::{CallbackError, Transaction, Utf8};
use waltz_sql::sqlx::{self, Sqlite};
use waltz_sql::{Connection, SqlApply};

/// Inserts the data of each transaction into the table `applied`. The table has no unique key, so it shows a transaction
/// that was applied twice.
pub(crate) struct Shop;

impl SqlApply<Sqlite> for Shop {
    #[cfg(feature = "since-0-2-0")]
    fn events(&self) -> waltz_sql::Events {
        waltz_sql::Events::new(["(none)", "registered"])
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        let data: String = transaction.data(&Utf8).await?;
        connection.execute(sqlx::query("INSERT INTO applied VALUES (?)").bind(data)).await?;
        Ok(())
    }
}
