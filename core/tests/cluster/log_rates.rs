//! Tests the append rate limit of a log.

use std::num::NonZeroU64;
use std::time::Duration;

use waltz_core::id::{Mark, TransactionId};
use waltz_core::node::LogRate;
use waltz_core::wire::{AppendRefusal, ServerReply};

use super::rig::{Mounted, Rig};

#[test]
fn a_log_takes_no_more_than_its_rate() {
    let mut rig = Rig::with(3, 3, |config| {
        let logs = "def*".parse().expect("it is a pattern");
        let bytes_per_second = NonZeroU64::new(100).expect("it is not zero");
        config.log_rates = vec![LogRate { logs, bytes_per_second }];
    });
    let mounted = Mounted::new(&mut rig);
    // Twenty records of 80 bytes: sixteen seconds' worth.
    mounted.grow(&mut rig, 0, 20);
    let next = (Mark::at(TransactionId(19)), 1);
    let heard = mounted.append(&mut rig, 20, &[next]);
    let refused = |(reply, _): &(ServerReply, _)| {
        matches!(reply, ServerReply::AppendRefused { reason: AppendRefusal::Busy, .. })
    };
    assert!(heard.iter().all(refused) && heard.len() == 1, "{heard:?}");
    rig.run(Duration::from_secs(17));
    let heard = mounted.append(&mut rig, 21, &[next]);
    assert!(matches!(heard[..], [(ServerReply::Feed { .. }, _)]), "{heard:?}");
}
