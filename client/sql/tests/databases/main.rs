//! Tests the same promises on PostgreSQL, MariaDB and SQLite, each a real one.

mod balances;
mod checks;
mod comparison;
mod crash;
mod defaults;
mod end_to_end;
mod failover;
mod imports;
mod job_results;
mod keys;
mod ledger;
mod operations;
mod other_log;
mod overload;
mod parallel;
mod pgbouncer;
mod proxy;
mod read_model;
mod read_model_failures;
mod rolling;
mod scripted;
mod skips;
mod suite;
mod support;
mod trials;
mod workers;

/// Runs each test on PostgreSQL and MariaDB.
macro_rules! on_every_server {
    ($($test:ident),* $(,)?) => {
        mod postgres {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                waltz_databases::needs!(waltz_databases::Kind::Postgres.programs());
                super::$test::<sqlx::Postgres>().await;
            })*
        }
        mod mariadb {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                waltz_databases::needs!(waltz_databases::Kind::MariaDb.programs());
                super::$test::<sqlx::MySql>().await;
            })*
        }
    };
}
pub(crate) use on_every_server;

/// Runs each test on every database.
macro_rules! on_every_database {
    ($($test:ident),* $(,)?) => {
        crate::on_every_server!($($test),*);
        mod sqlite {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                super::$test::<sqlx::Sqlite>().await;
            })*
        }
    };
}
pub(crate) use on_every_database;
