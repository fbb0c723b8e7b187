//! Keys in SQLite, where durability and the overwriting of old values are settings of the connection.

use super::KeyDriver;
use super::attempt::{Attempt, Kind, Outcome, Request};

/// Only `synchronous = EXTRA` also syncs the deletion of a rollback journal, which is what commits a transaction.
/// `fullfsync` makes macOS flush the disk's cache. Inserts need `secure_delete` too, because they move keys between pages.
const FOR_WRITES: [(&str, &str); 3] =
    [("synchronous", "3"), ("fullfsync", "1"), ("secure_delete", "1")];
/// In WAL mode, both the database file and the write-ahead log keep the former pages until this has run.
const DROP_OLD_PAGES: &str = "PRAGMA wal_checkpoint(TRUNCATE)";

pub(super) async fn perform<D: KeyDriver>(
    attempt: &mut Attempt<'_, D>,
    request: Request,
) -> Outcome<D> {
    let kind = request.kind;
    if kind.writes_keys() {
        for (name, wanted) in FOR_WRITES {
            let [former] = attempt.row(&format!("PRAGMA {name}")).await?;
            if former != wanted {
                let set = |value: &str| format!("PRAGMA {name} = {value}");
                attempt.set(&set(wanted), set(&former)).await?;
            }
        }
    }
    let result = attempt.send(request).await?;
    if kind == Kind::Update {
        attempt.execute(DROP_OLD_PAGES).await?;
    }
    Ok(result)
}
