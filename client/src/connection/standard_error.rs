//! Writes diagnostic lines to standard error, which may be a pipe that nobody reads, without blocking the caller.
//!
//! A thread of its own does the writing. While that thread keeps up, a caller waits briefly for its line, so that the
//! line precedes the caller's other output and survives a crash. Otherwise lines are queued, and dropped and counted once
//! the queue is full.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

const QUEUE_BYTES: usize = 1 << 20;
/// All callers together wait at most this long in each [`WAIT_PERIOD`].
const WAIT_BUDGET: Duration = Duration::from_millis(50);
const WAIT_PERIOD: Duration = Duration::from_secs(1);

static QUEUE: LazyLock<Arc<Queue>> = LazyLock::new(Arc::default);

/// Writes a line, which includes its line feed, or drops it if too many lines are waiting.
pub fn write_line(line: Vec<u8>) {
    QUEUE.write_line(line, io::stderr);
}

/// Waits until the queued lines are written, for `timeout` at most.
pub fn flush(timeout: Duration) {
    QUEUE.flush(timeout);
}

/// How many lines this process has dropped.
pub fn dropped_lines() -> u64 {
    QUEUE.state().dropped
}

#[derive(Debug, Default)]
struct Queue {
    state: Mutex<State>,
    has_lines: Condvar,
    is_empty: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// The size of `lines`, and of the line that is being written.
    bytes: usize,
    dropped: u64,
    has_writer: bool,
    period_start: Option<Instant>,
    waited: Duration,
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_line<W: Write + Send + 'static>(
        self: &Arc<Self>,
        line: Vec<u8>,
        open: impl FnOnce() -> W,
    ) {
        let mut state = self.state();
        if !state.has_writer {
            let queue = self.clone();
            let output = open();
            let writer = thread::Builder::new().name("waltz-stderr".to_owned());
            state.has_writer = writer.spawn(move || queue.drain(output)).is_ok();
        }
        let is_idle = state.bytes == 0;
        if !state.has_writer || state.bytes >= QUEUE_BYTES {
            state.dropped += 1;
            return;
        }
        state.bytes += line.len();
        state.lines.push_back(line);
        self.has_lines.notify_one();
        if is_idle {
            let began = Instant::now();
            let budget = state.wait_budget(began);
            self.wait_until_empty(state, budget).waited += began.elapsed();
        }
    }

    fn flush(&self, timeout: Duration) {
        drop(self.wait_until_empty(self.state(), timeout));
    }

    fn wait_until_empty<'a>(
        &self,
        state: MutexGuard<'a, State>,
        timeout: Duration,
    ) -> MutexGuard<'a, State> {
        let waited = self.is_empty.wait_timeout_while(state, timeout, |state| state.bytes > 0);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn drain(&self, mut output: impl Write) {
        let mut reported = 0;
        loop {
            let waited = self.has_lines.wait_while(self.state(), |state| state.lines.is_empty());
            let line = waited.unwrap_or_else(PoisonError::into_inner).lines.pop_front();
            let line = line.expect("only this thread takes lines");
            // A failed write to standard error can't be reported anywhere.
            let _ = output.write_all(&line);
            let mut state = self.state();
            if state.lines.is_empty() && state.dropped > reported {
                let count = state.dropped - reported;
                reported = state.dropped;
                drop(state);
                // The last line still counts as queued, so this call does not wait for its own thread.
                tracing::warn!(
                    "dropped {count} log lines, because standard error was not read fast enough"
                );
                state = self.state();
            }
            state.bytes -= line.len();
            if state.bytes == 0 {
                self.is_empty.notify_all();
            }
        }
    }
}

impl State {
    fn wait_budget(&mut self, now: Instant) -> Duration {
        if self.period_start.is_none_or(|start| now - start >= WAIT_PERIOD) {
            self.period_start = Some(now);
            self.waited = Duration::ZERO;
        }
        WAIT_BUDGET.saturating_sub(self.waited)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn lines_that_nobody_reads_are_dropped_and_counted() {
        const LINES: u64 = 4000;
        let (reader, writer) = io::pipe().unwrap();
        let queue = Arc::new(Queue::default());
        for number in 0..LINES {
            queue
                .write_line(format!("{number:999}\n").into_bytes(), || writer.try_clone().unwrap());
        }
        let kept = LINES - queue.state().dropped;
        assert!((1000..LINES).contains(&kept), "{kept}");

        let lines = BufReader::new(reader).lines().take(kept as usize);
        let numbers: Vec<u64> = lines.map(|line| line.unwrap().trim().parse().unwrap()).collect();
        assert!(numbers.is_sorted());
        queue.flush(Duration::from_secs(60));
        assert_eq!(queue.state().bytes, 0);
    }
}
