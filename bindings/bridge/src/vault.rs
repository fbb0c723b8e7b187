//! One call of a vault, for Python and Java. The caller's thread performs the key store's operations: `next` returns
//! either one of them or the result, and `answer` or `fail` takes the operation's outcome.

use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::{Either, FutureExt, select};
use tokio::sync::{mpsc, oneshot};
use waltz_client::erasure::KeyStore;
use waltz_client::{CallbackError, Client};

use crate::call::{Call, Ended};
use crate::engine::locked;
use crate::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

type Reply = Result<Option<String>, CallbackError>;
type Operation = (Value, oneshot::Sender<Reply>);
type Work = Pin<Box<dyn Future<Output = Ended> + Send>>;

struct RemoteStore(mpsc::Sender<Operation>);

impl RemoteStore {
    async fn ask(&self, operation: Value) -> Reply {
        let (sender, reply) = oneshot::channel();
        self.0.send((operation, sender)).await.map_err(|_| Fault::closed())?;
        reply.await?
    }
}

impl KeyStore for RemoteStore {
    async fn get(&self, name: &str) -> Reply {
        self.ask(list!["get", name]).await
    }

    async fn insert(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.ask(list!["insert", name, value]).await.map(drop)
    }

    async fn update(&self, name: &str, value: &str) -> Result<(), CallbackError> {
        self.ask(list!["update", name, value]).await.map(drop)
    }
}

struct VaultCall {
    work: tokio::sync::Mutex<(Work, mpsc::Receiver<Operation>)>,
    asked: Mutex<Option<oneshot::Sender<Reply>>>,
}

/// Takes the name of the vault's method, and its arguments.
pub(crate) fn begin(client: &Client, mut given: Arguments) -> Call {
    let (sender, operations) = mpsc::channel(1);
    let vault = client.vault(RemoteStore(sender));
    let work = async move {
        Ok(match given.text("a method")?.as_str() {
            "encrypt" => {
                vault.encrypt(&given.text("a person")?, given.bytes("the value")?).await?.into()
            }
            "decrypt" => {
                vault.decrypt(&given.text("an encrypted value")?).await?.map(Bytes::from).into()
            }
            "blind" => vault.blind(given.bytes("the value")?).await?.into(),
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
            "answer" => Ok(given.optional(|it| it.text("a stored value"))?),
            "fail" => Err(given.text("a message")?.into()),
            _ => return Err(Fault::unknown(name)),
        };
        // The work holds the receiver until it has the reply.
        let _ = locked(&self.asked).take().map(|asked| asked.send(reply));
        Ok(Call::answer(()))
    }
}
