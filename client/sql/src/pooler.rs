//! Detects a pooler in transaction mode that would mix up the prepared statements of `sqlx`.
//!
//! `sqlx` prepares a statement in one round trip and executes it in later ones, under a name that its other connections
//! use too. If a pooler changes the server's session in between, another client's statement is executed.

use sqlx::Pool;
use sqlx::pool::PoolConnection;
use waltz_marks::Cell;

use crate::database::SqlDatabase;
use crate::database::statement::Statement;
use crate::execute::{execute, last_result};
use crate::pools::Pools;

pub(crate) const REFUSAL: &str = "the connections pass through a pooler in transaction mode, such as PgBouncer, where \
    a query of sqlx can return the rows of another one. Use session mode, or PgBouncer's `max_prepared_statements` \
    with the statement cache of sqlx turned on. If that cache is off and every query runs inside a transaction, set \
    `SqlOptions::allow_transaction_pooling`";

/// Under load, a pooler can hand out the same sessions by chance.
const ROUNDS: usize = 8;

/// Returns whether two clients share the server's sessions, and the pooler does not keep their statements apart.
pub(crate) async fn mixes_statements<DB: SqlDatabase>(
    pools: &Pools<DB>,
) -> Result<bool, sqlx::Error> {
    let mut one = connect(pools.fresh()).await?;
    let mut other = connect(pools.fresh()).await?;
    let own = session_of(&mut one).await?;
    for _ in 0..ROUNDS {
        if session_of(&mut other).await? == own || session_of(&mut one).await? != own {
            return Ok(!renames_statements(&mut one).await?);
        }
    }
    Ok(false)
}

async fn connect<DB: SqlDatabase>(pool: Pool<DB>) -> Result<PoolConnection<DB>, sqlx::Error> {
    let mut connection = pool.acquire().await?;
    connection.close_on_drop();
    Ok(connection)
}

async fn session_of<DB: SqlDatabase>(
    connection: &mut PoolConnection<DB>,
) -> Result<Vec<Cell>, sqlx::Error> {
    Ok(execute::<DB>(connection, "SELECT pg_backend_pid()::text").await?.first)
}

/// A pooler that tracks prepared statements gives them names of its own.
async fn renames_statements<DB: SqlDatabase>(
    connection: &mut PoolConnection<DB>,
) -> Result<bool, sqlx::Error> {
    const FINDS_ITSELF: &str = "SELECT name FROM pg_prepared_statements WHERE statement = current_query() AND name !~ '^sqlx_'";
    // The transaction stays open, so the pooler closes the session together with this statement.
    execute::<DB>(connection, "BEGIN").await?;
    match last_result::<DB>(connection, Statement::cached(FINDS_ITSELF)).await {
        Ok(rows) => Ok(rows.count > 0),
        // Another client's statement has this name already.
        Err(sqlx::Error::Database(_)) => Ok(false),
        Err(error) => Err(error),
    }
}
