//! A payment or mail provider on loopback, which the services' handlers call.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use anyhow::Context;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use waltz_core::time::Random;

use super::wait_for;

/// A request that has had its effect.
#[derive(Debug, Clone)]
pub(super) struct Call {
    /// The idempotency key, which is also the receipt.
    pub(super) key: String,
    pub(super) body: Value,
    /// Whether its answer had to wait for [`Provider::resume`].
    pub(super) was_delayed: bool,
}

#[derive(Clone, Copy)]
enum Outcome {
    Succeeds,
    FailsBeforeEffect,
    FailsAfterEffect,
}

#[derive(Clone)]
pub(super) struct Provider {
    address: SocketAddr,
    calls: Arc<Mutex<Vec<Call>>>,
    /// The instance whose calls are not answered.
    delayed: watch::Sender<Option<String>>,
}

impl Provider {
    /// It listens as long as the runtime lives. A flaky provider fails a quarter of its calls.
    pub(super) async fn start(is_flaky: bool) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let delayed = watch::Sender::new(None);
        let provider = Self { address, calls: Arc::default(), delayed };
        let serving = provider.clone();
        tokio::spawn(async move {
            let mut random = Random::new(1);
            while let Ok((connection, _)) = listener.accept().await {
                let outcome = match random.bits() % 8 {
                    0 if is_flaky => Outcome::FailsBeforeEffect,
                    1 if is_flaky => Outcome::FailsAfterEffect,
                    _ => Outcome::Succeeds,
                };
                // A caller can be killed at any point, so errors are ignored.
                tokio::spawn(serving.clone().answer(connection, outcome));
            }
        });
        Ok(provider)
    }

    pub(super) fn url_for(&self, instance: &str) -> String {
        format!("http://{}/{instance}", self.address)
    }

    pub(super) fn calls(&self) -> Vec<Call> {
        self.calls.lock().expect("nobody panics").clone()
    }

    /// The first body of each idempotency key.
    pub(super) fn effects(&self) -> BTreeMap<String, Value> {
        self.calls().into_iter().rev().map(|call| (call.key, call.body)).collect()
    }

    /// Stops answering an instance, and returns once one of its handlers is waiting.
    pub(super) async fn delay(&self, instance: &str) -> anyhow::Result<()> {
        let earlier = self.calls().len();
        self.delayed.send_replace(Some(instance.to_owned()));
        wait_for(&format!("{instance} to call the provider"), || async {
            Ok(self.calls()[earlier..].iter().any(|call| call.was_delayed).then_some(()))
        })
        .await
    }

    pub(super) fn resume(&self) {
        self.delayed.send_replace(None);
    }

    async fn answer(self, connection: TcpStream, outcome: Outcome) -> anyhow::Result<()> {
        let mut lines = BufReader::new(connection).lines();
        let first = lines.next_line().await?.unwrap_or_default();
        let instance = first.split([' ', '/']).nth(2).context("no path")?.to_owned();
        let mut key = String::new();
        let mut body = Vec::new();
        while let Some(line) = lines.next_line().await?.filter(|line| !line.is_empty()) {
            match line.to_lowercase().split_once(": ") {
                Some(("idempotency-key", value)) => key = value.to_owned(),
                Some(("content-length", value)) => body.resize(value.parse()?, 0),
                _ => {}
            }
        }
        let mut connection = lines.into_inner();
        connection.read_exact(&mut body).await?;

        let is_delayed = |delayed: &Option<String>| delayed.as_ref() == Some(&instance);
        if !matches!(outcome, Outcome::FailsBeforeEffect) {
            let was_delayed = is_delayed(&self.delayed.borrow());
            let call = Call { key: key.clone(), body: serde_json::from_slice(&body)?, was_delayed };
            self.calls.lock().expect("nobody panics").push(call);
        }
        self.delayed.subscribe().wait_for(|delayed| !is_delayed(delayed)).await?;
        let status =
            if matches!(outcome, Outcome::Succeeds) { "200 OK" } else { "503 Unavailable" };
        let response = format!(
            "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{key}",
            key.len()
        );
        Ok(connection.write_all(response.as_bytes()).await?)
    }
}
