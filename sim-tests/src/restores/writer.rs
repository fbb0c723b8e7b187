//! An application that keeps appending to one log, and notes each append in the ledger.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use madsim::task::{JoinHandle, spawn_local};
use waltz_client::operator::LogId;
use waltz_client::{AppendRequest, Client, NoDatabase, PartitionId, Partitions, TransactionId};

use super::ledger::{Append, Ledger, NEVER, NOT_FIRST, NOT_LAST};
use super::site::Site;
use super::{Scene, retry};

pub(super) struct Writer {
    is_stopping: Rc<Cell<bool>>,
    task: JoinHandle<()>,
}

impl Writer {
    pub(super) async fn start(
        scene: &Scene,
        site: &Site,
        (log, name): (LogId, &str),
        ledger: Rc<RefCell<Ledger>>,
    ) -> anyhow::Result<Self> {
        let connect = async || {
            let config = site.config(name).partitions(Partitions::All);
            let client =
                Client::connect_on(scene.runtime.clone(), config, NoDatabase::newest()).await?;
            anyhow::ensure!(
                client.log_number().unwrap_or(LogId::DEFAULT) == log,
                "{name} is another log"
            );
            Ok(client)
        };
        let client = retry(connect).await?;
        let is_stopping = Rc::new(Cell::new(false));
        let scene = scene.clone();
        let stop = is_stopping.clone();
        let task = spawn_local(async move {
            while !stop.get() {
                scene.pause_up_to(300).await;
                append(&scene, &client, log, &ledger).await;
            }
        });
        Ok(Self { is_stopping, task })
    }

    /// Returns right after the answer to its last append.
    pub(super) async fn stop(mut self) {
        self.is_stopping.set(true);
        (&mut self.task).await.expect("only `drop` aborts it");
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn append(scene: &Scene, client: &Client, log: LogId, ledger: &RefCell<Ledger>) {
    let serial = scene.serial();
    let number = scene.below(client.partitions() as usize) as u32;
    let partition = PartitionId::of(log, number);
    let begun = scene.now();
    let last = scene.group_length - 1;
    let serial_of = |index| {
        serial | if index > 0 { NOT_FIRST } else { 0 } | if index < last { NOT_LAST } else { 0 }
    };
    let note = |answered, id: Option<TransactionId>| {
        for index in 0..=last {
            let id = id.map(|id| TransactionId(id.0 - last + index));
            let append = Append { partition, span: begun..=answered, id, given_up: None };
            ledger.borrow_mut().appends.insert((partition, serial_of(index)), append);
        }
    };
    note(NEVER, None);
    let member = |index| AppendRequest::new(serial_of(index).to_le_bytes().to_vec());
    let request = (1..=last).map(member).fold(member(0), AppendRequest::followed_by);
    if let Ok(id) = client.append(PartitionId(number), request).await {
        note(scene.now(), Some(id));
        scene.committed.update(|count| count + 1);
    }
}
