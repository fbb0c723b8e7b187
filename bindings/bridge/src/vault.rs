//! One call of a vault, for Python and Java. The caller's thread performs the key store's operations: `next` returns
//! either one of them or the result, and `answer` or `fail` takes the operation's outcome.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::{Either, FutureExt, select};
use tokio::sync::{mpsc, oneshot};
use waltz_client::erasure::{KeyStore, KeyTable};
use waltz_client::{CallbackError, Client};

use crate::call::{Call, Ended};
use crate::engine::locked;
use crate::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

/// The arguments of `answer`.
type Reply = Result<Arguments, CallbackError>;
type Operation = (Value, oneshot::Sender<Reply>);
type Work = Pin<Box<dyn Future<Output = Ended> + Send>>;

/// The operations that every key store has. Its bulk operations are the trait's loops over them.
struct SingleOperations(mpsc::Sender<Operation>);

impl SingleOperations {
    async fn ask(&self, operation: Value) -> Reply {
        let (sender, reply) = oneshot::channel();
        self.0.send((operation, sender)).await.map_err(|_| Fault::closed())?;
        reply.await?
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

/// Takes a bulk operation's name, whether the database is PostgreSQL, and the operation's argument. Returns the SQL and
/// its parameters.
pub(crate) fn key_statement(mut given: Arguments) -> Result<Call, Fault> {
    let (operation, is_postgres) = (given.text("an operation")?, given.flag("the dialect")?);
    let (sql, parameters) = match operation.as_str() {
        "get_entries" => {
            KeyTable::get_entries(is_postgres, &given.each("the names", |it| it.text("a name"))?)
        }
        "insert_entries" => KeyTable::insert_entries(is_postgres, &given.pairs("an entry")?),
        other => return Err(Fault::unknown(other)),
    };
    Ok(Call::answer(list![sql, Value::from_iter(parameters)]))
}

fn person_and_value(given: &mut Arguments) -> Result<(String, Bytes), Fault> {
    let mut pair = given.pair("a person with a value")?;
    Ok((pair.text("a person")?, pair.bytes("the value")?))
}

fn decrypted(value: Option<Vec<u8>>) -> Value {
    value.map(Bytes::from).into()
}

struct VaultCall {
    work: tokio::sync::Mutex<(Work, mpsc::Receiver<Operation>)>,
    asked: Mutex<Option<oneshot::Sender<Reply>>>,
}

/// Takes whether the key store has bulk operations, the name of the vault's method, and its arguments.
pub(crate) fn begin(client: &Client, mut given: Arguments) -> Call {
    let (sender, operations) = mpsc::channel(1);
    let client = client.clone();
    let work = async move {
        let has_bulk_operations = given.flag("the kind of key store")?;
        let single = SingleOperations(sender);
        let vault = client.vault(RemoteStore { single, has_bulk_operations });
        Ok(match given.text("a method")?.as_str() {
            "encrypt" => {
                vault.encrypt(&given.text("a person")?, given.bytes("the value")?).await?.into()
            }
            "encrypt_many" => {
                let values = given.each("the values", person_and_value)?;
                Value::from_iter(vault.encrypt_many(&values).await?)
            }
            "decrypt" => decrypted(vault.decrypt(&given.text("an encrypted value")?).await?),
            "decrypt_many" => {
                let texts = given.each("the values", |it| it.text("an encrypted value"))?;
                vault.decrypt_many(&texts).await?.into_iter().map(decrypted).collect()
            }
            "blind" => vault.blind(given.bytes("the value")?).await?.into(),
            "blind_many" => {
                let values = given.each("the values", |it| it.bytes("the value"))?;
                Value::from_iter(vault.blind_many(&values).await?)
            }
            "erase" => vault.erase(&given.text("a person")?).await?.into(),
            "replay" => vault.replay().await?.into(),
            other => return Err(Fault::unknown(other)),
        })
    };
    let work: Work = Box::pin(work.fuse());
    Call::answer(Arc::new(VaultCall { work: (work, operations).into(), asked: Mutex::default() }))
}

impl Target for VaultCall {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        let reply = match name {
            "next" => {
                return Ok(Call::polled(async move {
                    let (work, operations) = &mut *self.work.lock().await;
                    match select(work, pin!(operations.recv())).await {
                        Either::Left((result, _)) => Ok(list!["done", result?]),
                        Either::Right((operation, _)) => {
                            let (operation, asked) = operation.ok_or_else(Fault::closed)?;
                            *locked(&self.asked) = Some(asked);
                            Ok(operation)
                        }
                    }
                }));
            }
            "answer" => Ok(given),
            "fail" => Err(given.text("a message")?.into()),
            _ => return Err(Fault::unknown(name)),
        };
        // The work holds the receiver until it has the reply.
        let _ = locked(&self.asked).take().map(|asked| asked.send(reply));
        Ok(Call::answer(()))
    }
}
