//! The application's read model of entities, which releases have from 0.1.5 on.

use waltz_client::CallbackError;
use waltz_sql::sqlx::{self, Sqlite};
use waltz_sql::{ApplyChange, Connection};

use super::application::{Account, Booked};

/// Inserts each change into the table `applied`.
pub(crate) struct Statements {
    /// The read model stalls at a change of this amount.
    pub(crate) stalls_at: Option<i64>,
}

impl ApplyChange<Sqlite> for Statements {
    type Entity = Account;

    async fn apply(
        &self,
        key: &str,
        change: &Booked,
        connection: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        if self.stalls_at == Some(change.cents) {
            return Err("the sample's read model stops here".into());
        }
        let row = format!("{key} {}", change.cents);
        connection.execute(sqlx::query("INSERT INTO applied VALUES (?)").bind(row)).await?;
        Ok(())
    }
}
