//! The application's typed entities and their workers, which releases have from 0.2.0 on.

use std::convert::Infallible;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_client::workers::{Job, WorkerOptions, WorkerStart};
use waltz_client::{Answer, AppendRequest, Client, DecideError, Entities, Entity, Home, Request};

/// The shows `tosca`, `aida` and `salome` are in different ones.
pub(crate) const PARTITIONS: u32 = 4;

/// An entity with a declared home, which is its show. Its state lists its changes.
#[derive(Default, Clone)]
pub(crate) struct Seat(pub(crate) Vec<SeatChange>);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum SeatChange {
    #[serde(rename = "Sold.v2")]
    Sold {
        cents: u32,
    },
    Returned,
}

impl Entity for Seat {
    const KIND: &str = "seat";
    const HOME: Home = Home::Before("/");
    type Change = SeatChange;

    fn apply(&mut self, change: &SeatChange) {
        self.0.push(change.clone());
    }
}

/// An entity whose home is a function, so each one gets a place record.
#[derive(Default, Clone)]
pub(crate) struct Show {
    pub(crate) visitors: u32,
}

impl Entity for Show {
    const KIND: &str = "show";
    type Change = u32;

    fn apply(&mut self, visitors: &u32) {
        self.visitors += visitors;
    }

    fn home(key: &str) -> &str {
        key
    }
}

pub(crate) fn seats(client: &Client) -> Entities<Seat> {
    client.entities(PARTITIONS)
}

pub(crate) fn shows(client: &Client) -> Entities<Show> {
    client.entities(PARTITIONS)
}

/// Adds a visitor to a show, and returns how many it had before.
pub(crate) async fn admit(shows: &Entities<Show>, key: &str) -> u32 {
    shows.decide(key, |show| Ok::<_, Infallible>((vec![1], show.visitors))).await.unwrap()
}

/// A named decision on two types, with the price as its fingerprint. Its stored answer is the visitor's number.
pub(crate) async fn check_out(
    client: &Client,
    cents: u32,
) -> Result<Answer<u32>, DecideError<Infallible>> {
    let entities = (seats(client).entity("tosca/1"), shows(client).entity("tosca"));
    let decision = client.decide(entities, move |(_, show)| {
        Ok(((vec![SeatChange::Sold { cents }], vec![1]), show.visitors + 1))
    });
    let request = Request::new("checkout-17").fingerprint(cents.to_string());
    decision.request(request).store_answer().await
}

/// A worker with one job for each sale, also if a transaction has several.
pub(crate) fn ticket_worker(client: &Client) -> WorkerOptions {
    let options = WorkerOptions::new("tickets").changes(&seats(client), &["Sold"]);
    options.start(WorkerStart::Beginning).backoff(Duration::from_millis(10))
}

/// Completes a job of [`ticket_worker`] with the event `printed`, whose data is the seat and its price.
pub(crate) async fn print_ticket(job: Job) {
    let Some(SeatChange::Sold { cents }) = job.change::<Seat>() else { panic!("this is no sale") };
    let ticket = format!("{} {cents}", job.key().unwrap());
    job.complete(Some(AppendRequest::new(ticket).event("printed"))).await.unwrap();
}

/// A worker that gets a job once more after its only attempt, in order to end it.
pub(crate) fn refund_worker() -> WorkerOptions {
    let options = WorkerOptions::new("refunds").event("cancelled").start(WorkerStart::Beginning);
    options.attempts(1).hand_out_exhausted()
}
