//! Draws the calls that an instance makes during the storm, and the transactions of other programs.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join_all};
use madsim::time::timeout;
use waltz_client::{AppendRequest, LockKind, PartitionLocalLock};
use waltz_core::time::Random;

use super::fold::FOREIGN;
use super::instance::Instance;
use super::model::{BUSY, Change, EntityId, KEYS, Memo, Note, PRIVATE_KEYS, Posting};
use super::request::{Answer, Attachment, Decision, Name, NameStyle, OnShortage};
use super::service::tag_of;

/// The longest timeout of a call. It is about one round trip in a storm, so that calls expire at every stage.
const SHORT_TIME: Duration = Duration::from_millis(20);
/// All instances draw the same request name for this long.
const NAME_PERIOD: Duration = Duration::from_millis(250);

const REMOTE_ATTEMPTS: usize = 5;

pub(super) fn below(random: &mut Random, bound: usize) -> usize {
    (random.bits() % bound as u64) as usize
}

fn one_in(random: &mut Random, count: usize) -> bool {
    below(random, count) == 0
}

/// Withdrawals are larger than deposits, so that balances stay low and many withdrawals are refused.
fn amount(random: &mut Random) -> i64 {
    below(random, 13) as i64 - 7
}

/// A transaction with which another program changes the lock of an account.
#[derive(Debug, Clone, Copy)]
pub(super) enum Foreign {
    /// A change that only one of the two releases can read.
    Note,
    /// A change with an optional field, its author, that only one of the two releases has.
    Memo(Option<u32>),
    /// A change for which `apply` panics.
    Overdraft,
    NotJson,
    /// An event that is only tagged with the account, and whose data could be a change.
    Tag,
    /// The same with a lock in place of the tag.
    Lock,
}

impl<N: Note> Instance<N> {
    /// Makes one call, or several at once.
    pub(super) async fn act(&self, random: &mut Random) {
        let service = &self.service;
        let home = below(random, KEYS.len());
        let account = EntityId::account(KEYS[home][below(random, 3)]);
        match below(random, 100) {
            0..3 => {
                use Foreign::{Lock, Memo, NotJson, Note, Overdraft, Tag};
                let memos = [Memo(None), Memo(Some(1)), Memo(Some(2))];
                let all = [&[Note, Overdraft, NotJson, Tag, Tag, Lock][..], &memos].concat();
                let foreign = all[below(random, all.len())];
                self.append_foreign(account, foreign).await;
            }
            3..6 if self.run.has_jobs => self.append_job(account).await,
            6..14 => {
                let cancel_after = random.between(Duration::ZERO, SHORT_TIME);
                _ = timeout(cancel_after, service.decide(self.draw(home, random))).await;
            }
            14..24 if self.run.padding.load(Ordering::Relaxed) > 0 => {
                self.exceed_limit(random).await;
            }
            // The change has no conflict, so only the read's own lock shows that its state is outdated.
            24..36 => {
                let private = EntityId::account(PRIVATE_KEYS[self.number as usize][home]);
                let read = Decision::on([(private, None), (account, None)]);
                join(service.decide(Decision::on([(private, Some(1))])), service.decide(read))
                    .await;
            }
            // These calls run on each other's uncommitted changes.
            36..64 => {
                let calls =
                    (0..2 + below(random, 4)).map(|_| service.decide(self.draw(home, random)));
                join_all(calls).await;
            }
            // The writer races a decision, and retries as a caller of the HTTP routes does.
            64..72 => {
                let legs = self.draw(home, random).legs;
                let write = async {
                    for _ in 0..REMOTE_ATTEMPTS {
                        if service.write_remotely(legs.clone()).await != Some(Answer::Stale) {
                            break;
                        }
                    }
                };
                join(write, service.decide(Decision::on([(legs[0].0, Some(1))]))).await;
            }
            _ => {
                let decision = self.draw(home, random);
                if let Answer::Decided(_) = service.decide(decision.clone()).await {
                    *self.run.acknowledged.lock().expect("no holder panics") =
                        (self.number, decision);
                    self.run.news.notify_waiters();
                }
            }
        }
    }

    /// Repeats a decision that another instance has just been told of, reads its entities, or undoes it. So a deposit is
    /// withdrawn at once, which `apply` refuses on a stale state.
    pub(super) async fn follow(&self, decision: Decision, random: &mut Random) {
        let is_read = one_in(random, 3);
        let undo = |(entity, amount): &(EntityId, Option<i64>)| {
            (*entity, amount.filter(|_| !is_read).map(|amount| -amount))
        };
        match decision.name {
            Some(_) => self.service.decide(decision).await,
            None => self.service.decide(Decision::on(decision.legs.iter().map(undo))).await,
        };
    }

    /// Draws a decision on up to two accounts and one stock.
    fn draw(&self, home: usize, random: &mut Random) -> Decision {
        let mut row = KEYS[home];
        row.rotate_left(below(random, 3));
        let mut entities = vec![EntityId::account(row[0])];
        entities.extend(one_in(random, 3).then_some(EntityId::account(row[1])));
        entities.extend(one_in(random, 3).then_some(EntityId::stock(row[0])));
        let is_read = one_in(random, 5);
        let leg = |entity| (entity, (!is_read && !one_in(random, 6)).then(|| amount(random)));
        let mut decision = Decision::on(entities.into_iter().map(leg));
        use OnShortage::{Decline, Overdraw, Panic};
        decision.on_shortage =
            [Overdraw, Overdraw, Overdraw, Decline, Decline, Panic][below(random, 6)];
        decision.attachment = match below(random, 16) {
            0 | 1 => Some(Attachment::Receipt),
            2 if decision.may_append() => Some(Attachment::Tag(EntityId::account(row[2]))),
            3 if decision.may_append() => Some(Attachment::Lock),
            _ => None,
        };
        decision.name = one_in(random, 4).then(|| self.draw_name(random));
        decision.timeout = one_in(random, 6).then(|| random.between(Duration::ZERO, SHORT_TIME));
        if one_in(random, 60) {
            decision.padding = self.run.record_bytes;
        }
        decision
    }

    /// Draws the name of this period or of the previous one, which other instances use too, also for other keys.
    fn draw_name(&self, random: &mut Random) -> Name {
        let number = self.run.world.now().0 / NAME_PERIOD.as_nanos() as u64 + random.bits() % 2;
        let fingerprint = [None, Some(1), Some(1), Some(2)][below(random, 4)];
        let style = match below(random, 4) {
            0 => NameStyle::Once,
            choice => NameStyle::Call { fingerprint, stores_answer: choice > 1 },
        };
        Name { number, style }
    }

    /// Makes deposits at once that each fit in a record, but not together. They also lead to snapshots of their accounts.
    pub(super) async fn exceed_limit(&self, random: &mut Random) {
        let limit = self.run.record_bytes;
        let calls = (0..3 + below(random, 3)).map(|_| {
            let other = EntityId::account(KEYS[0][1 + below(random, 2)]);
            let legs = [(BUSY, Some(0)), (other, Some(0))];
            let padding = limit / 2 + below(random, limit / 4);
            let decision =
                Decision { padding, ..Decision::on(legs[..1 + below(random, 2)].to_vec()) };
            async move {
                let is_committed =
                    matches!(self.service.decide(decision).await, Answer::Decided(_));
                if is_committed {
                    self.run.padding.fetch_sub(padding as i64, Ordering::Relaxed);
                }
                is_committed
            }
        });
        if join_all(calls).await.into_iter().all(|is_committed| is_committed) {
            self.run.observations.lock().splits += 1;
        }
    }

    pub(super) async fn append_foreign(&self, account: EntityId, foreign: Foreign) {
        let posting =
            |amount| Change::Post(Posting { call: None, amount, seen: vec![] }, "".into());
        let json = |change: Change<u64>| {
            AppendRequest::new(serde_json::to_vec(&change).expect("it has only numbers and texts"))
        };
        let lock = PartitionLocalLock::keyed(account.kind, account.key);
        let as_change =
            |request: AppendRequest| request.append_lock(lock).label("key.0", account.key);
        let request = match foreign {
            Foreign::Note => as_change(json(Change::Note(7))),
            Foreign::Memo(author) => {
                as_change(json(Change::Memo(Memo { text: "".into(), author })))
            }
            Foreign::Overdraft => as_change(json(posting(i64::MIN))),
            Foreign::NotJson => as_change(AppendRequest::new("{cents: 20}")),
            Foreign::Tag => json(posting(5)).tag(LockKind::Append, &tag_of(account)),
            Foreign::Lock => json(posting(5)).append_lock(lock),
        };
        let request =
            request.event(FOREIGN).label("account", account.key).retries(u32::MAX).forwarded();
        // The oracle learns from the log what was committed.
        _ = self.service.client.append(account.partition(self.service.partitions), request).await;
    }
}
