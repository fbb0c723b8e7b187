//! Writes the log `theatre`.

use std::convert::Infallible;
use std::time::Duration;

use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::block_in_place;
use waltz_client::{AppendRequest, Client, Mark, Query};

use crate::theatre::SeatChange::{Returned, Sold};
use crate::theatre::{
    Seat, Show, admit, check_out, print_ticket, refund_worker, seats, shows, ticket_worker,
};
use crate::{FIRST, client_of, save, until};

pub(crate) async fn run() {
    let client = client_of("theatre").await;
    sell_seats(&client).await;
    leave_exhausted_job(&client).await;
    leave_place(&client).await;
    leave_claim(&client).await;
    client.close().await;
}

/// Stops the worker after the first of three sales in one transaction, when the second has failed once.
async fn sell_seats(client: &Client) {
    let worker = client.worker(ticket_worker(client)).await.unwrap();
    check_out(client, 50).await.unwrap();
    print_ticket(worker.next().await.unwrap()).await;

    let changes = [vec![Sold { cents: 1 }, Returned, Sold { cents: 2 }], vec![Sold { cents: 3 }]];
    let sell = move |_: [&Seat; 2]| Ok::<_, Infallible>((changes.clone(), ()));
    seats(client).decide_together(["aida/1", "aida/2"], sell).await.unwrap();
    print_ticket(worker.next().await.unwrap()).await;
    let second = worker.next().await.unwrap();
    save("part-id", &json!(second.id()));
    second.fail("the printer is out of paper").await.unwrap();
    worker.close().await;
}

async fn leave_exhausted_job(client: &Client) {
    let worker = client.worker(refund_worker()).await.unwrap();
    client.append(FIRST, AppendRequest::new("tosca/1").event("cancelled")).await.unwrap();
    worker.next().await.unwrap().fail("the bank is closed").await.unwrap();
    worker.close().await;
}

/// Leaves the show `aida` with a place and no change, because its first decision loses a conflict on its condition.
async fn leave_place(client: &Client) {
    let (shows, rival) = (shows(client), client_of("theatre").await);
    let partition = shows.partition("aida");
    let decision = client.decide_with(shows.entity("aida"), move |_, builder| {
        blocking(rival.append(partition, AppendRequest::new("aida").event("postponed"))).unwrap();
        builder.unless(&Query::new().event("postponed")).computed_at(Mark::NONE);
        Ok::<_, Infallible>((vec![1], ()))
    });
    decision.await.unwrap_err();
    let claims = client.history(FIRST, &Query::new().event("waltz-claim")).await.unwrap();
    assert!(claims.transactions.iter().any(|place| place.label("of") == Some("aida")));
}

/// Has a slow instance lose conflicts on the show `salome` until it claims the show. It then hangs until the process exits.
async fn leave_claim(rival: &Client) {
    let claimant = shows(&client_of("theatre").await);
    let client = rival.clone();
    let decide = move |_: &Show| {
        let interfere = async {
            if has_claim(&client).await {
                std::future::pending::<()>().await;
            }
            admit(&shows(&client), "salome").await;
            // The lease is a multiple of an attempt's duration.
            tokio::time::sleep(Duration::from_millis(250)).await;
        };
        blocking(interfere);
        Ok::<_, Infallible>((vec![100], ()))
    };
    admit(&shows(rival), "salome").await;
    tokio::spawn(async move { claimant.decide("salome", decide).await });
    until(async || has_claim(rival).await).await;
}

async fn has_claim(client: &Client) -> bool {
    let partition = shows(client).partition("salome");
    let claims = client.history(partition, &Query::new().event("waltz-claim")).await.unwrap();
    claims.transactions.iter().any(|claim| claim.label("lease").is_some())
}

/// Waits for a future inside a decision.
fn blocking<F: IntoFuture>(future: F) -> F::Output {
    block_in_place(|| Handle::current().block_on(future.into_future()))
}
