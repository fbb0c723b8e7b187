//! One call of a vault, for Python and Java. Its [`steps`] are the key store's operations.

mod sql;
mod steps;

use std::collections::BTreeMap;

use bytes::Bytes;
use steps::Caller;
use waltz_client::erasure::KeyStore;
use waltz_client::{CallbackError, Client};

use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Value, list};

/// The operations that every key store has. Its bulk operations are the trait's loops over them.
struct SingleOperations(Caller);

impl SingleOperations {
    async fn ask(&self, operation: Value) -> Result<Arguments, CallbackError> {
        self.0.ask(operation).await?.or_else(|mut failed| Err(failed.text("a message")?.into()))
    }
}

impl KeyStore for SingleOperations {
    async fn get(&self, name: &str) -> Result<Option<String>, CallbackError> {
        Ok(self.ask(list!["get", name]).await?.optional(|it| it.text("a stored value"))?)
    }

    async fn insert(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.ask(list!["insert", name, value]).await.map(drop)
    }

    async fn update(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.ask(list!["update", name, value]).await.map(drop)
    }
}

struct RemoteStore {
    single: SingleOperations,
    has_bulk_operations: bool,
}

impl KeyStore for RemoteStore {
    async fn get(&self, name: &str) -> Result<Option<String>, CallbackError> {
        self.single.get(name).await
    }

    async fn insert(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.single.insert(name, value).await
    }

    async fn update(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.single.update(name, value).await
    }

    async fn get_entries(
        &self,
        names: &[String],
    ) -> Result<BTreeMap<String, String>, CallbackError> {
        if !self.has_bulk_operations {
            return self.single.get_entries(names).await;
        }
        let names = Value::from_iter(names.iter().cloned());
        let mut found = self.single.ask(list!["get_entries", names]).await?;
        Ok(found.pairs("a stored entry")?.into_iter().collect())
    }

    async fn insert_entries(&self, entries: &[(String, String)]) -> Result<usize, CallbackError> {
        if !self.has_bulk_operations {
            return self.single.insert_entries(entries).await;
        }
        let entries = Value::from_iter(entries.iter().cloned().map(pair));
        let mut added = self.single.ask(list!["insert_entries", entries]).await?;
        Ok(added.number("the number of added entries")?)
    }
}

fn pair((name, value): (String, String)) -> Value {
    list![name, value]
}

fn person_and_value(given: &mut Arguments) -> Result<(String, Option<Bytes>), Fault> {
    let mut pair = given.pair("a person with a value")?;
    Ok((pair.text("a person")?, pair.optional(|it| it.bytes("the value"))?))
}

/// Takes the values of a bulk call. An error names the index of the invalid one.
fn values<T>(
    given: &mut Arguments,
    take: impl Fn(&mut Arguments) -> Result<T, Fault>,
) -> Result<Vec<T>, Fault> {
    let mut count = 0;
    given.each("the values", |it| {
        count += 1;
        take(it)
            .map_err(|fault| Fault::invalid(format!("the value at index {}: {fault}", count - 1)))
    })
}

fn decrypted(value: Option<Vec<u8>>) -> Value {
    value.map(Bytes::from).into()
}

/// Takes whether the key store has bulk operations, the name of the vault's method, and its arguments.
pub(crate) fn begin(client: &Client, mut given: Arguments) -> Call {
    let client = client.clone();
    steps::start(|caller| async move {
        let has_bulk_operations = given.flag("the kind of key store")?;
        let single = SingleOperations(caller);
        let vault = client.vault(RemoteStore { single, has_bulk_operations });
        Ok(match given.text("a method")?.as_str() {
            "encrypt" => {
                vault.encrypt(&given.text("a person")?, given.bytes("the value")?).await?.into()
            }
            "encrypt_many" => {
                let values = values(&mut given, person_and_value)?;
                Value::from_iter(vault.encrypt_nullable(&values).await?)
            }
            "decrypt" => decrypted(vault.decrypt(&given.text("an encrypted value")?).await?),
            "decrypt_many" => {
                let texts =
                    values(&mut given, |it| it.optional(|it| it.text("an encrypted value")))?;
                vault.decrypt_nullable(&texts).await?.into_iter().map(decrypted).collect()
            }
            "blind" => vault.blind(given.bytes("the value")?).await?.into(),
            "blind_many" => {
                let values = values(&mut given, |it| it.bytes("the value"))?;
                Value::from_iter(vault.blind_many(&values).await?)
            }
            "erase" => vault.erase(&given.text("a person")?).await?.into(),
            "replay" => vault.replay().await?.into(),
            other => return Err(Fault::unknown(other)),
        })
    })
}
