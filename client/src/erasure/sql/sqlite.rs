//! Keys in SQLite, where durability is a setting of the connection.

use super::KeyDriver;
use super::attempt::{Attempt, Kind, Outcome, Request};

/// Only `synchronous = EXTRA` also syncs the deletion of a rollback journal, which is what commits a transaction.
/// `fullfsync` makes macOS flush the disk's cache.
const DURABLE: [(&str, &str); 2] = [("synchronous", "3"), ("fullfsync", "1")];

pub(super) async fn perform<D: KeyDriver>(
    attempt: &mut Attempt<'_, D>,
    request: Request,
) -> Outcome<D> {
    if request.kind == Kind::Write {
        for (name, durable) in DURABLE {
            let [former] = attempt.row(&format!("PRAGMA {name}")).await?;
            if former != durable {
                let set = |value: &str| format!("PRAGMA {name} = {value}");
                attempt.set(&set(durable), set(&former)).await?;
            }
        }
    }
    attempt.send(request).await
}
