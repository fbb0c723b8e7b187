//! Transactions as JSON. Data that is text stays text; other bytes are in base64, and a batch is shown as
//! its records, each with its entity.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use waltz_admin::contents::{Data, ShownContents, ShownTransaction};
use waltz_admin::json::Object;
use waltz_admin::timeline::describe_bookkeeping;
use waltz_client::errors::FetchError;
use waltz_client::{LockId, LockKind, PartitionLocalLock, Transaction};

/// How data is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Form {
    /// As text or records, where it is that.
    #[default]
    Readable,
    /// In base64, whatever it is.
    Base64,
    /// Not at all.
    Absent,
}

impl Form {
    pub(super) fn read(text: &str) -> Result<Self, &'static str> {
        match text {
            "text" => Ok(Self::Readable),
            "base64" => Ok(Self::Base64),
            "none" => Ok(Self::Absent),
            _ => Err("write text, base64 or none"),
        }
    }
}

/// Adds the fields of a transaction that has these bytes of data.
pub(super) fn write_transaction(
    object: &mut Object<'_>,
    transaction: &Transaction,
    data: &Bytes,
    form: Form,
) {
    let mut contents = ShownContents::of(transaction, data, None);
    contents.records.take_if(|_| form != Form::Readable);
    let data = match form {
        Form::Readable => contents.records.is_none().then(|| Data::of(data)),
        Form::Base64 => Some(Data::base64(data)),
        Form::Absent => None,
    };
    ShownTransaction { transaction, has_partition: true, data, contents }.write(object);
}

/// Like [`write_transaction`], with all else that the log has of it.
pub(super) fn write_whole(
    object: &mut Object<'_>,
    transaction: &Transaction,
    data: &Bytes,
    form: Form,
) {
    write_transaction(object, transaction, data, form);
    object.value("at", &transaction.computed_at().id().map(|id| id.0));
    object.value("locks", &locks_of(transaction));
    if form == Form::Readable
        && let Some(words) = describe_bookkeeping(transaction)
    {
        object.text("bookkeeping", &words);
    }
}

#[derive(Debug, Serialize)]
struct ShownLock {
    kind: &'static str,
    /// Its hash.
    id: String,
    /// Its text, if it was stored as a tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

fn locks_of(transaction: &Transaction) -> Vec<ShownLock> {
    // Different keys can have the same id.
    let mut tags = BTreeMap::<LockId, Vec<_>>::new();
    for tag in transaction.tags() {
        if let Ok(lock) = tag.parse::<PartitionLocalLock>() {
            tags.entry(lock.id()).or_default().push((lock, tag));
        }
    }
    let lock = |(kind, lock): (LockKind, PartitionLocalLock)| {
        let kind = match kind {
            LockKind::Write => "write",
            LockKind::Read => "read",
            LockKind::Append => "append",
        };
        let tag = tags.get(&lock.id()).into_iter().flatten().find(|(it, _)| it.has_key_of(lock));
        ShownLock { kind, id: lock.id().to_string(), name: tag.map(|(_, tag)| (*tag).to_owned()) }
    };
    transaction.view().exact_locks().map(lock).collect()
}

/// A transaction's data, if it is to be shown.
///
/// # Errors
/// When it can't be fetched.
pub(super) async fn data_of(transaction: &Transaction, form: Form) -> Result<Bytes, FetchError> {
    match form {
        Form::Absent => Ok(Bytes::new()),
        Form::Readable | Form::Base64 => transaction.bytes().await,
    }
}

#[cfg(test)]
mod tests {
    use waltz_client::{AppendRequest, PartitionId, Tag, TransactionId};

    use super::*;

    #[test]
    fn locks_with_the_same_id_are_shown_with_their_own_tags() {
        let tags = ["account=grZmANE-wUM2K08uPi1M", "account=grZmNED-9576N8sU9hx7"];
        let tagged = |request: AppendRequest, tag: &str| {
            request.tag(LockKind::Write, &tag.parse::<Tag>().unwrap())
        };
        let request = tags.into_iter().fold(AppendRequest::new(""), tagged);
        let transaction = Transaction::new(PartitionId(0), TransactionId(0), request).unwrap();
        let locks = locks_of(&transaction);
        assert_eq!(locks[0].id, locks[1].id);
        assert_eq!(Vec::from_iter(locks.into_iter().filter_map(|lock| lock.name)), tags);
    }
}
