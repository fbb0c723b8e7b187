//! Injects faults during the operator's steps in the restore scenario.

use waltz_runtime_sim::{Chance, Crash, Latency};

use super::Scene;
use super::site::Site;

/// Lets one fault or none strike a site or the store, and ends it after a while.
pub(super) async fn strike(scene: &Scene, site: &Site) {
    scene.pause_up_to(500).await;
    let world = &scene.world;
    let node = scene.below(site.hosts.len());
    let host = &site.hosts[node];
    let fault = scene.below(9);
    match fault {
        0 => world.crash(host, Crash::Power),
        1 => world.pause(host),
        2 => {
            let others: Vec<_> =
                site.hosts.iter().filter(|other| *other != host).cloned().collect();
            world.network().partition(&[std::slice::from_ref(host), &others]);
        }
        3 => world.store().change_quality(|store| store.is_away = true),
        4 => world.store().change_quality(|store| {
            store.failing = Chance::percent(20);
            store.tardy = Some(Latency::micros(1_000, 2_000_000));
        }),
        5 => world.store().change_quality(|store| {
            store.slow = Chance::percent(10);
            store.slow_latency = Latency::micros(500_000, 4_000_000);
        }),
        _ => return,
    }
    scene.note(format_args!("fault {fault} strikes {host} or the store"));
    scene.pause_up_to(3_000).await;
    world.calm();
    match fault {
        0 => site.boot(node),
        1 => world.resume(host),
        _ => {}
    }
}
