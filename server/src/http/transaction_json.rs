//! Transactions as JSON. Data that is text stays text; other bytes are in base64, and a batch is shown as
//! its records, each with its entity.

use std::collections::BTreeMap;

use humantime::format_rfc3339_micros;
use serde::Serialize;
use waltz_admin::contents::{Data, ShownContents};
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

/// A transaction.
#[derive(Debug, Serialize)]
pub(super) struct Shown<'a> {
    /// Where a feed goes on after this, where nothing else says it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) mark: Option<&'a str>,
    partition: u32,
    id: u64,
    header: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<&'a str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<&'a str>,
    /// The first and last id of its atomic group.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<[u64; 2]>,
    #[serde(flatten)]
    content: Option<Data<'a>>,
    #[serde(flatten)]
    contents: ShownContents,
}

impl<'a> Shown<'a> {
    /// A transaction with these bytes of data.
    pub(super) fn new(transaction: &'a Transaction, data: &'a bytes::Bytes, form: Form) -> Self {
        let mut contents = ShownContents::of(transaction, data, None);
        contents.records.take_if(|_| form != Form::Readable);
        let content = match form {
            Form::Readable => contents.records.is_none().then(|| Data::of(data)),
            Form::Base64 => Some(Data::base64(data)),
            Form::Absent => None,
        };
        Self {
            mark: None,
            partition: transaction.partition().0,
            id: transaction.id().0,
            header: transaction.header(),
            time: transaction.time().map(|time| format_rfc3339_micros(time).to_string()),
            event: transaction.event(),
            labels: transaction.labels().collect(),
            tags: transaction.tags().collect(),
            group: transaction.group().map(|ids| [ids.start().0, ids.end().0]),
            content,
            contents,
        }
    }
}

/// A transaction with all that the log has of it.
#[derive(Debug, Serialize)]
pub(super) struct Whole<'a> {
    #[serde(flatten)]
    shown: Shown<'a>,
    /// The last transaction that was known when this one was computed.
    at: Option<u64>,
    locks: Vec<ShownLock>,
    /// A worker's binary record in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    bookkeeping: Option<String>,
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

impl<'a> Whole<'a> {
    pub(super) fn new(transaction: &'a Transaction, data: &'a bytes::Bytes, form: Form) -> Self {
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
            let tag =
                tags.get(&lock.id()).into_iter().flatten().find(|(it, _)| it.has_key_of(lock));
            ShownLock {
                kind,
                id: lock.id().to_string(),
                name: tag.map(|(_, tag)| (*tag).to_owned()),
            }
        };
        Self {
            shown: Shown::new(transaction, data, form),
            at: transaction.computed_at().id().map(|id| id.0),
            locks: transaction.view().exact_locks().map(lock).collect(),
            bookkeeping: (form == Form::Readable)
                .then(|| describe_bookkeeping(transaction))
                .flatten(),
        }
    }
}

/// A transaction's data, if it is to be shown.
///
/// # Errors
/// When it can't be fetched.
pub(super) async fn data_of(
    transaction: &Transaction,
    form: Form,
) -> Result<bytes::Bytes, FetchError> {
    match form {
        Form::Absent => Ok(bytes::Bytes::new()),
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
        let locks = Whole::new(&transaction, &bytes::Bytes::new(), Form::Absent).locks;
        assert_eq!(locks[0].id, locks[1].id);
        assert_eq!(Vec::from_iter(locks.into_iter().filter_map(|lock| lock.name)), tags);
    }
}
