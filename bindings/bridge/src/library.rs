//! The root object of the bridge. It creates clients, test clusters and marks tables, and implements the functions that
//! must match in all languages: lock hashes, key partitioning, and the formats of batches, timers and messages.

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use waltz_client::erasure::KeyTable;
use waltz_client::erasure::sql::KeyRules;
use waltz_client::legacy::{Batch, BatchRecord};
use waltz_client::untyped_entities::json_of;
use waltz_client::{AppendRequest, Layout, Layouts, Transaction, TransactionId, partition_of};

use crate::connection::Connection;
use crate::connection::cluster::Cluster;
use crate::draft::{Draft, take_lock};
use crate::envelopes;
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Object, Target, Value, list};

/// Returns the root object, through which all other objects are created.
pub fn library() -> Object {
    Arc::new(Library)
}

struct Library;

impl Target for Library {
    fn call(self: Arc<Self>, name: &str, mut arguments: Arguments) -> Result<Call, Fault> {
        Ok(match name {
            "open" => Connection::open(arguments, None)?,
            "test_cluster" => Cluster::start(arguments)?,
            "entity_changes" => crate::entities::changes(arguments)?,
            "change_losses" => crate::entities::decoding::losses(arguments)?,
            "recorded_changes" => crate::entities::decoding::recorded(arguments)?,
            "read_model_events" => crate::read_model::events(arguments)?,
            "read_model_steps" => crate::read_model::steps(arguments)?,
            "marks" => crate::marks::open(arguments)?,
            "checks" => crate::checks::open(arguments)?,
            "write_guard" => crate::write_guard::open(arguments)?,
            "database_query" => crate::write_guard::database_query(arguments)?,
            "check_marks_table" => {
                Call::answer(crate::marks::take_table(&mut arguments).map(drop)?)
            }
            "check_events" => Call::answer(crate::marks::take_events(&mut arguments).map(drop)?),
            "key_table" => Call::answer(KeyTable::CREATE),
            "key_rules" => Call::answer(Arc::new(KeyRules::default())),
            "lock" => Call::answer(take_lock(&mut arguments)?.id().0),
            "partition_of" => match (arguments.bytes("a key")?, arguments.number("partitions")?) {
                (_, 0) => return Err(Fault::invalid("a log has at least one partition")),
                (key, partitions) => Call::answer(partition_of(key, partitions)),
            },
            "newest_layout" => Call::answer(u32::from(take_layouts(&mut arguments)?.newest().0)),
            "layout_partition" => {
                let layouts = take_layouts(&mut arguments)?;
                let layout = arguments.number("a layout")?;
                let partition = layouts.partition(Layout(layout), arguments.bytes("a key")?);
                Call::answer(partition.map_err(Fault::invalid)?)
            }
            "layout_candidates" => {
                let candidates =
                    take_layouts(&mut arguments)?.candidates(arguments.bytes("a key")?);
                Call::answer(Value::from_iter(candidates))
            }
            "json_of" => {
                let data = arguments.bytes("data")?;
                let labels = arguments.pairs("a label")?;
                let label = |wanted: &str| {
                    labels.iter().find(|(name, _)| name == wanted).map(|(_, text)| &**text)
                };
                Call::answer(json_of(&data, label).map_err(Fault::invalid)?)
            }
            "timer_after" => Call::answer(envelopes::timer_after(arguments)?),
            "timer_at" => Call::answer(envelopes::timer_at(arguments)?),
            "timer_cancellation" => Call::answer(envelopes::cancellation(arguments)?),
            "next_deadline" => crate::schedules::next_deadline(arguments)?,
            "message" => Call::answer(envelopes::message(arguments)?),
            "appended_or_found" => Call::answer(appended_or_found(arguments)?),
            "transaction" => Call::answer(vec![make_transaction(arguments)?]),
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

/// Takes a list of partition counts.
fn take_layouts(arguments: &mut Arguments) -> Result<Layouts, Fault> {
    let counts = arguments.each("layouts", |it| it.number::<u32>("a number of partitions"))?;
    Layouts::new(counts).map_err(Fault::invalid)
}

/// The rule of `submit_or_find`. Takes the id that a decision has appended and the id that it has returned, each of
/// which may be missing. Returns the id that answers the request.
fn appended_or_found(mut arguments: Arguments) -> Result<Value, Fault> {
    let mut take_id = || arguments.optional(|it| it.number("a transaction's id"));
    take_id()?.or(take_id()?).map(Value::Number).ok_or_else(|| {
        Fault::invalid(
            "the decision has neither appended a transaction nor returned the id of an earlier one: \
             reject the request with an exception, or use `submit`",
        )
    })
}

/// Makes a transaction for an application's tests. Takes its partition, id, time and mark, and a draft.
fn make_transaction(mut arguments: Arguments) -> Result<Transaction, Fault> {
    let partition = arguments.partition()?;
    let id = TransactionId(arguments.number("an id")?);
    let time = arguments.optional(|it| Ok(SystemTime::UNIX_EPOCH + it.duration("a time")?))?;
    let computed_at = arguments.optional(Arguments::mark)?;
    let request = Draft::take(&mut arguments)?.into_request();
    let request = computed_at.into_iter().fold(request, AppendRequest::at);
    let transaction = Transaction::new(partition, id, request).map_err(Fault::invalid)?;
    Ok(time.into_iter().fold(transaction, Transaction::with_time))
}
