//! Tests the mailbox between loops and the journal's threads.

use std::sync;

#[path = "../../src/mailbox.rs"]
mod mailbox;

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use mailbox::{Disconnected, mailbox};

fn polled<T>(poll: impl FnOnce(&Context<'_>) -> Poll<T>) -> Poll<T> {
    poll(&Context::from_waker(Waker::noop()))
}

#[test]
fn no_more_goes_in_than_there_is_room_for_and_all_comes_out_in_order() {
    let (mut sender, mut receiver) = mailbox(3);
    let mut items: VecDeque<_> = (0..5).collect();
    sender.offer(&mut items).unwrap();
    assert_eq!(items, [3, 4]);
    assert!(polled(|cx| sender.poll_offer(cx, &mut items)).is_pending());
    let mut taken = Vec::new();
    receiver.take(&mut taken).unwrap();
    assert!(polled(|cx| sender.poll_offer(cx, &mut items)).is_ready());
    receiver.take(&mut taken).unwrap();
    assert_eq!(taken, [0, 1, 2, 3, 4]);
    assert!(polled(|cx| receiver.poll_take(cx, &mut taken)).is_pending());
}

#[test]
fn what_was_sent_before_the_sender_went_can_be_taken() {
    let (mut sender, mut receiver) = mailbox(3);
    sender.send(1).unwrap();
    drop(sender);
    let mut taken = Vec::new();
    receiver.take(&mut taken).unwrap();
    assert_eq!(taken, [1]);
    assert_eq!(receiver.take(&mut taken), Err(Disconnected));
    assert_eq!(polled(|cx| receiver.poll_take(cx, &mut taken)), Poll::Ready(Err(Disconnected)));
}

#[test]
fn nothing_goes_in_once_the_receiver_is_gone() {
    let (mut sender, receiver) = mailbox(1);
    sender.send(1).unwrap();
    drop(receiver);
    assert_eq!(sender.send(2), Err(Disconnected));
    assert_eq!(sender.offer(&mut VecDeque::from([2])), Err(Disconnected));
    let outcome = polled(|cx| sender.poll_offer(cx, &mut VecDeque::from([2])));
    assert_eq!(outcome, Poll::Ready(Err(Disconnected)));
}
