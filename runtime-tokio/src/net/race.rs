//! Waits for the first of two futures.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// The output of the future that won a [`race`].
pub(super) enum Winner<A, B> {
    First(A),
    Second(B),
}

/// Waits for one of two futures, and prefers the first if both are ready. This is a biased `tokio::select!`, whose
/// procedural macros a client would otherwise have to compile.
pub(super) fn race<A: Future + Unpin, B: Future + Unpin>(
    mut first: A,
    mut second: B,
) -> impl Future<Output = Winner<A::Output, B::Output>> {
    poll_fn(move |cx| match Pin::new(&mut first).poll(cx) {
        Poll::Ready(output) => Poll::Ready(Winner::First(output)),
        Poll::Pending => Pin::new(&mut second).poll(cx).map(Winner::Second),
    })
}
