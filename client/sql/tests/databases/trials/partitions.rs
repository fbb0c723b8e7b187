//! Tests the trials of two partitions that are open at the same time. SQLite has only one writer.

use std::sync::atomic::Ordering;

use futures_util::future::try_join_all;

use super::{INCREMENT, READ};
use crate::scripted::{Service, with_trials};
use crate::support::TestDatabase;

crate::on_every_server!(
    independent_partitions_do_not_hold_each_other_up,
    a_row_that_partitions_share_loses_no_update,
    a_deadlock_restarts_the_trial_even_if_the_decision_catches_it,
);

async fn independent_partitions_do_not_hold_each_other_up<DB: TestDatabase>() {
    let service = Service::<DB>::start(with_trials().independent_partitions(), 3).await;
    // PostgreSQL scans the whole table once it knows how small it is.
    DB::execute(
        &service.pool,
        if DB::NAME == "MySQL" { "ANALYZE TABLE accounts" } else { "ANALYZE" },
    )
    .await;
    let mut repeated_rounds = 0;
    for _ in 0..5 {
        let calls = [0, 1].map(|id| {
            let own = |sql: &str| sql.replace("id = 0", &format!("id = {id}"));
            service.submit(id, &own(READ), &format!("{}; meet", own(INCREMENT)))
        });
        try_join_all(calls).await.unwrap();
        let applies = service.database.application().arrivals.swap(0, Ordering::Relaxed);
        repeated_rounds += u32::from(applies != 2);
    }
    // Trials that can't be open at once repeat every round. One repeat may be due to a slow append.
    assert!(repeated_rounds <= 1, "{repeated_rounds} rounds were applied twice");
    service.finish(&[[0, 5], [1, 5]]).await;
}

/// This holds even if the promise of independence is broken.
async fn a_row_that_partitions_share_loses_no_update<DB: TestDatabase>() {
    let service = Service::<DB>::start(with_trials().independent_partitions(), 3).await;
    let script = format!("{READ}; meet; UPDATE accounts SET cents = {{}} + 1 WHERE id = 0");
    try_join_all(Vec::from_iter((0..20).map(|call| service.submit(call % 2, "", &script))))
        .await
        .unwrap();
    service.finish(&[[0, 20]]).await;
}

async fn a_deadlock_restarts_the_trial_even_if_the_decision_catches_it<DB: TestDatabase>() {
    let service = Service::<DB>::start(with_trials().independent_partitions(), 3).await;
    let lock = |id| match DB::NAME {
        "MySQL" => format!("SELECT COUNT(*) FROM accounts WHERE id = {id} FOR UPDATE"),
        _ => format!("SELECT COUNT(*) FROM pg_advisory_xact_lock({id})"),
    };
    let calls = [0, 1].map(|id| {
        let reads = format!("{}; meet; try {}", lock(id), lock(1 - id));
        service.submit(
            id,
            &reads,
            &format!("UPDATE accounts SET cents = cents + {{read}} WHERE id = {id}"),
        )
    });
    try_join_all(calls).await.unwrap();
    assert!(service.database.application().arrivals.load(Ordering::Relaxed) > 2);
    service.finish(&[[0, 1], [1, 1]]).await;
}
