//! Implements each public trait with only its required items. `SqlDatabase` is sealed, so it is not among them.

#![allow(dead_code, reason = "compiling the implementations is the test")]

use std::path::Path;
use std::task::{Context, Poll};

use bytes::Bytes;
use waltz_client::erasure::KeyStore;
use waltz_client::{
    Address, CallbackError, ClientCallbacks, Delivery, Entity, FromSettings, Mark, Origin,
    PartitionId, Recipient, Runtime, Serializer, SettingsError, Transaction, TransactionBuilder,
    TransactionContext,
};
use waltz_core::io::ConnectionId;
use waltz_core::time::Time;
use waltz_core::wire::Frame;
use waltz_runtime::{Net, NetEvent, Timer};
use waltz_sql::{Connection, SqlApply, SqlDatabase};

type Fallible<T> = Result<T, CallbackError>;

#[derive(Clone, Default)]
struct Application;

impl ClientCallbacks for Application {
    async fn high_water_mark(&self, _: PartitionId) -> Fallible<Mark> {
        unreachable!()
    }
    async fn apply_transaction(&self, _: &Transaction) -> Fallible<()> {
        unreachable!()
    }
}

impl TransactionContext for Application {
    fn partition(&self, _: u32) -> PartitionId {
        unreachable!()
    }
    async fn execute(&mut self, _: &mut TransactionBuilder) -> Fallible<bool> {
        unreachable!()
    }
}

impl Recipient for Application {
    async fn destinations(&self, _: &Transaction, _: u32) -> Fallible<Vec<PartitionId>> {
        unreachable!()
    }
    async fn last_received(&self, _: PartitionId, _: PartitionId) -> Fallible<Option<Origin>> {
        unreachable!()
    }
    async fn receive(&self, _: &Delivery, _: &mut TransactionBuilder) -> Fallible<()> {
        unreachable!()
    }
}

impl Entity for Application {
    const KIND: &'static str = "application";
    type Change = u64;
    fn apply(&mut self, _: &u64) {}
}

impl KeyStore for Application {
    async fn get(&self, _: &str) -> Fallible<Option<String>> {
        unreachable!()
    }
    async fn insert(&self, _: &str, _: &str) -> Fallible<()> {
        unreachable!()
    }
    async fn update(&self, _: &str, _: &str) -> Fallible<()> {
        unreachable!()
    }
}

impl<T> Serializer<T> for Application {
    fn serialize(&self, _: &T) -> Fallible<Bytes> {
        unreachable!()
    }
    fn deserialize(&self, _: &Bytes) -> Fallible<T> {
        unreachable!()
    }
}

impl FromSettings for Application {
    fn from_env() -> Result<Self, SettingsError> {
        unreachable!()
    }
    fn from_file(_: impl AsRef<Path>) -> Result<Self, SettingsError> {
        unreachable!()
    }
}

impl<DB: SqlDatabase> SqlApply<DB> for Application {
    async fn apply(&self, _: &Transaction, _: &mut Connection<'_, DB>) -> Fallible<()> {
        unreachable!()
    }
}

impl Runtime for Application {
    type Net = Self;
    type Timer = Self;
    fn spawn(&self, _: impl Future<Output = ()> + Send + 'static) {}
    fn net(&self) -> Self {
        Self
    }
    fn timer(&self) -> Self {
        Self
    }
    fn random(&self) -> u64 {
        unreachable!()
    }
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }
}

impl Net for Application {
    fn connect(&mut self, _: ConnectionId, _: &Address) {}
    fn send(&mut self, _: ConnectionId, _: Frame) {}
    fn close(&mut self, _: ConnectionId) {}
    fn flush(&mut self) {}
    fn poll(&mut self, _: &mut Context<'_>, _: &mut Vec<NetEvent>) -> Poll<()> {
        Poll::Pending
    }
}

impl Timer for Application {
    fn now(&self) -> Time {
        unreachable!()
    }
    fn poll_until(&mut self, _: &mut Context<'_>, _: Option<Time>) -> Poll<()> {
        Poll::Pending
    }
}
