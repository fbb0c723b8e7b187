//! `ReadQuery`, which decodes the rows of a `Reader` as `sqlx` would.

use sqlx::query::{Map, Query, QueryAs, QueryScalar};
use sqlx::{AssertSqlSafe, Database, FromRow};

/// A query that a [`Reader`](crate::Reader) can execute.
///
/// | query | each row becomes |
/// |---|---|
/// | [`sqlx::query_as`](fn@sqlx::query_as) | a tuple, or another type with [`FromRow`] |
/// | [`sqlx::query_scalar`](fn@sqlx::query_scalar) | the value of its first column |
/// | [`sqlx::query`](fn@sqlx::query), or a string | the database's row |
/// | a macro such as `query!`, or a query with `map` | the database's row, because `sqlx` keeps the mapping private |
pub trait ReadQuery<DB: Database> {
    /// A decoded row.
    type Output;

    /// Decodes one row.
    ///
    /// # Errors
    /// When a column is missing or has another type.
    fn decode(row: DB::Row) -> sqlx::Result<Self::Output>;
}

impl<DB: Database, O, A> ReadQuery<DB> for QueryAs<'_, DB, O, A>
where
    O: for<'r> FromRow<'r, DB::Row>,
{
    type Output = O;

    fn decode(row: DB::Row) -> sqlx::Result<O> {
        O::from_row(&row)
    }
}

impl<DB: Database, O, A> ReadQuery<DB> for QueryScalar<'_, DB, O, A>
where
    (O,): for<'r> FromRow<'r, DB::Row>,
{
    type Output = O;

    fn decode(row: DB::Row) -> sqlx::Result<O> {
        <(O,)>::from_row(&row).map(|(value,)| value)
    }
}

macro_rules! returns_rows {
    ($query:ty $(, $parameter:ident)*) => {
        impl<DB: Database, $($parameter),*> ReadQuery<DB> for $query {
            type Output = DB::Row;

            fn decode(row: DB::Row) -> sqlx::Result<DB::Row> {
                Ok(row)
            }
        }
    };
}

returns_rows!(Query<'_, DB, A>, A);
returns_rows!(Map<'_, DB, F, A>, F, A);
returns_rows!(&str);
returns_rows!(AssertSqlSafe<T>, T);
