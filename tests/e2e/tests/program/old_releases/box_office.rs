//! Tests the log `theatre`: typed entities with their homes, places, claims and named requests, and their workers.

use std::time::{Duration, Instant};

use waltz_client::errors::EntityError;
use waltz_client::{Answer, DecideError, Entity, Home, Query};

use super::sample::{Release, client_of, data_of, for_each_sample};
use super::theatre::SeatChange::{Returned, Sold};
use super::theatre::{
    PARTITIONS, SeatChange, admit, check_out, print_ticket, refund_worker, seats, shows,
    ticket_worker,
};
use crate::restore::done;
use crate::support::json_lines;

const FIRST_RELEASE: Release = [0, 2, 0];

/// Seats with another home. It agrees for `tosca/1`, the key that the layout record has as its example.
#[derive(Default, Clone)]
struct MovedSeat;

impl Entity for MovedSeat {
    const KIND: &str = "seat";
    const HOME: Home = Home::Constant("tosca");
    type Change = SeatChange;

    fn apply(&mut self, _: &SeatChange) {}
}

/// Shows with another home function, which also agrees for the layout record's example.
#[derive(Default, Clone)]
struct MovedShow;

impl Entity for MovedShow {
    const KIND: &str = "show";
    type Change = u32;

    fn apply(&mut self, _: &u32) {}

    fn home(_: &str) -> &str {
        "tosca"
    }
}

#[test]
fn typed_entities_have_their_states_and_keep_their_homes_and_places() {
    for_each_sample(FIRST_RELEASE, async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "theatre").await;
        let changes = seats(&client).read("aida/1", |seat| seat.0.clone()).await.unwrap();
        assert_eq!(changes, [Sold { cents: 1 }, Returned, Sold { cents: 2 }]);

        // Neither entity has a change, so only the recorded home and the place record can refuse these reads.
        let moved = client_of(&node, "theatre").await;
        let seat = moved.entities::<MovedSeat>(PARTITIONS).read("aida/3", |_| ()).await;
        assert!(matches!(seat, Err(EntityError::Layout { .. })), "{seat:?}");
        let show = moved.entities::<MovedShow>(PARTITIONS).read("aida", |_| ()).await;
        assert!(matches!(show, Err(EntityError::Layout { .. })), "{show:?}");

        assert_eq!(admit(&shows(&client), "aida").await, 0);
        assert_eq!(admit(&shows(&client), "tosca").await, 1);
    });
}

#[test]
fn a_named_decision_keeps_its_fingerprint_and_its_answer() {
    for_each_sample(FIRST_RELEASE, async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "theatre").await;
        let repeat = check_out(&client, 50).await;
        assert!(matches!(repeat, Ok(Answer::Repeated(_, 1))), "{repeat:?}");
        let other = check_out(&client, 51).await;
        assert!(matches!(other, Err(DecideError::Failed(EntityError::Reused(_)))), "{other:?}");
    });
}

#[test]
fn a_decision_waits_for_the_lease_of_an_instance_that_has_exited() {
    for_each_sample(FIRST_RELEASE, async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "theatre").await;
        let shows = shows(&client);
        let history = async |event| {
            let query = Query::new().event(event);
            client.history(shows.partition("salome"), &query).await.unwrap().transactions
        };
        let claim = history("waltz-claim").await.pop().unwrap();
        let lease = Duration::from_millis(claim.label("lease").unwrap().parse().unwrap());
        let visitors = history("show").await.len();

        let began = Instant::now();
        assert_eq!(admit(&shows, "salome").await as usize, visitors);
        assert!(began.elapsed() >= lease, "{:?} for a lease of {lease:?}", began.elapsed());
    });
}

#[test]
fn a_worker_continues_a_transaction_at_its_first_unfinished_change() {
    for_each_sample(FIRST_RELEASE, async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "theatre").await;
        let worker = client.worker(ticket_worker(&client)).await.unwrap();
        let second = worker.next().await.unwrap();
        assert_eq!(sample.json("part-id"), [second.id()], "a part keeps its idempotency key");
        assert_eq!(second.attempt(), 2);
        print_ticket(second).await;
        print_ticket(worker.next().await.unwrap()).await;
        assert_eq!(client.worker_status("tickets").await.unwrap().backlog, 0);
        worker.close().await;

        let printed = |partition| data_of(&node, "theatre", partition, "printed");
        let mut tickets = Vec::from_iter((0..PARTITIONS).flat_map(printed));
        tickets.sort();
        assert_eq!(tickets, ["aida/1 1", "aida/1 2", "aida/2 3", "tosca/1 50"]);
    });
}

#[test]
fn an_exhausted_job_is_handed_out_to_be_ended() {
    for_each_sample(FIRST_RELEASE, async |sample| {
        let node = sample.start(&[]);
        let client = client_of(&node, "theatre").await;
        let worker = client.worker(refund_worker()).await.unwrap();
        let job = worker.next().await.unwrap();
        assert_eq!((job.data(), job.exhaustion().unwrap().attempts), (&b"tosca/1"[..], 1));
        job.complete(None).await.unwrap();
    });
}

#[test]
fn the_alias_of_a_lock_conflicts_and_is_in_no_history() {
    for_each_sample(FIRST_RELEASE, async |sample| {
        let node = sample.start(&[]);
        let (log, partition) = ("--log=theatre", "--partition=0");
        let history =
            |lock: &str| json_lines(&done(node.run(["feed", log, partition, lock, "--json"])));
        assert_eq!((history("--lock=row=12").len(), history("--lock=row:12").len()), (1, 0));
        let append = |at: &str| {
            node.run(["append", log, partition, "--write-lock=row:12", at, "--data=open"])
        };
        assert_eq!(append("--at=none").status.code(), Some(3), "transaction 0 has `row=12`");
        done(append("--at=0"));
    });
}
