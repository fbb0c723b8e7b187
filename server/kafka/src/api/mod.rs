//! Answers the requests of an authenticated client. These modules translate, and decide nothing.

mod groups;
mod reading;
mod refused;
mod topics;

use std::net::IpAddr;

use crate::error::Disconnect;
use crate::read::Fetcher;
use crate::wire::Writer;
use crate::wire::request::Call;
use crate::{Broker, Caller};

/// Kafka's value for authorized operations that a broker does not report.
const OPERATIONS_OMITTED: i32 = i32::MIN;

pub(crate) async fn answer(
    broker: &Broker,
    caller: &Caller,
    from: IpAddr,
    fetcher: &mut Fetcher,
    call: Call,
    w: &mut Writer,
) -> Result<(), Disconnect> {
    match call {
        Call::Metadata(names) => topics::metadata(broker, caller, names, w).await?,
        Call::DescribeConfigs(resources) => topics::configs(caller, resources, w).await?,
        Call::DescribeLogDirs => _ = w.throttle(0).empty_array(),
        Call::CreateTopics(names) => refused::create_topics(caller, names, w).await?,
        Call::Fetch(fetch) => reading::fetch(broker, caller, fetcher, fetch, w).await?,
        Call::ListOffsets(topics) => {
            reading::list_offsets(caller, &fetcher.gaps, topics, w).await?
        }
        Call::OffsetForLeaderEpoch(topics) => reading::epoch_ends(caller, topics, w).await?,
        Call::Group(name, call) => {
            groups::answer(broker.groups.get(caller, &name), from, call, w).await
        }
        Call::DescribeGroups(names) => groups::describe(&broker.groups, caller, names, w).await,
        Call::ListGroups { states } => groups::list(&broker.groups, caller, &states, w).await,
        Call::DeleteGroups(names) => groups::delete(&broker.groups, caller, names, w).await,
        Call::Write(write) => refused::answer(write, w)?,
    }
    Ok(())
}
