//! The driver's end of the channel that handles send their calls on.

use std::task::{Context, Poll};

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::mpsc::error::TryRecvError;

use crate::call::Call;

/// Leaves no call in the channel, whose caller would wait for ever.
///
/// A sender is let in first, and stores its call a moment later. A receiver that ends between the two leaves that
/// call in the channel for as long as any sender lives.
pub(crate) struct Calls<T = Call>(UnboundedReceiver<T>);

impl<T> From<UnboundedReceiver<T>> for Calls<T> {
    fn from(receiver: UnboundedReceiver<T>) -> Self {
        Self(receiver)
    }
}

impl<T> Calls<T> {
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        calls: &mut Vec<T>,
        most: usize,
    ) -> Poll<usize> {
        self.0.poll_recv_many(cx, calls, most)
    }

    /// Lets nobody in any more, and gives the calls of all who were let in.
    pub(super) fn close(&mut self) -> impl Iterator<Item = T> {
        self.0.close();
        std::iter::from_fn(|| {
            loop {
                match self.0.try_recv() {
                    Ok(call) => return Some(call),
                    Err(TryRecvError::Disconnected) => return None,
                    Err(TryRecvError::Empty) => std::thread::yield_now(),
                }
            }
        })
    }
}

impl<T> Drop for Calls<T> {
    fn drop(&mut self) {
        self.close().for_each(drop);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread;

    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn no_call_stays_in_the_channel_of_a_driver_that_ends_while_it_is_called() {
        for _ in 0..200 {
            let ((sender, receiver), call) = (mpsc::unbounded_channel(), Arc::new(()));
            thread::scope(|scope| {
                scope.spawn(|| while sender.send(call.clone()).is_ok() {});
                while receiver.is_empty() {
                    thread::yield_now();
                }
                drop(Calls::from(receiver));
            });
            assert_eq!(Arc::strong_count(&call), 1);
        }
    }
}
