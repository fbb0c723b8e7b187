//! The first object of a language: it opens clients, and computes what all languages have to agree on.

use std::sync::Arc;

use bytes::Bytes;
use waltz_client::{Batch, BatchRecord, partition_of};

use crate::call::Call;
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::draft::take_lock;
use crate::fault::Fault;
use crate::value::{Arguments, Object, Target, Value, list};

/// The object that leads to all others.
pub fn library() -> Object {
    Arc::new(Library)
}

struct Library;

impl Target for Library {
    fn call(self: Arc<Self>, name: &str, mut arguments: Arguments) -> Result<Call, Fault> {
        Ok(match name {
            "open" => Connection::open(arguments, None)?,
            "test_cluster" => Cluster::start(arguments)?,
            "lock" => Call::answer(take_lock(&mut arguments)?.0),
            "partition_of" => match (arguments.bytes("a key")?, arguments.number("partitions")?) {
                (_, 0) => return Err(Fault::invalid("a log has at least one partition")),
                (key, partitions) => Call::answer(partition_of(key, partitions)),
            },
            "write_batch" => {
                let mut batch = Batch::new();
                arguments.each("records", |records| {
                    let mut record = records.list("a record")?;
                    batch.push(record.number("a header")?, record.bytes("data")?);
                    Ok(())
                })?;
                Call::answer(Bytes::from(batch))
            }
            "read_batch" => {
                let records = Batch::read(&arguments.bytes("data")?).map_err(Fault::invalid)?;
                let shown = |BatchRecord { header, data }| list![header, data];
                Call::answer(records.into_iter().map(shown).collect::<Value>())
            }
            _ => return Err(Fault::unknown(name)),
        })
    }
}
