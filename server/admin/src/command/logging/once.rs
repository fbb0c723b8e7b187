//! Deduplicates repeated warnings and errors. The first one is logged, and a background thread later logs the number of
//! repeats.

use std::fmt::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, Thread};
use std::time::Instant;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use waltz_core::text::repeats::{Repeated, Repeats};
use waltz_core::time::Time;

/// Where lines come from that tell of others.
const COUNTS: &str = "waltz_counts";

/// Holds back what was said already.
#[derive(Debug)]
pub(super) struct Once(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The origin of time.
    since: Instant,
    repeats: Mutex<Repeats<Line>>,
    /// The thread that tells of what was held back; there is none before anything was.
    teller: OnceLock<Option<Thread>>,
}

/// What makes a line another one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Line {
    level: Level,
    text: String,
}

impl Once {
    pub(super) fn new() -> Self {
        let since = Instant::now();
        let repeats = Mutex::default();
        Self(Arc::new(Shared { since, repeats, teller: OnceLock::new() }))
    }
}

impl<S: Subscriber> Layer<S> for Once {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let level = *event.metadata().level();
        let shared = &self.0;
        if level > Level::WARN || event.metadata().target() == COUNTS {
            return true;
        }
        let mut text = Text::default();
        event.record(&mut text);
        let is_new = shared.lock().happened(shared.now(), Line { level, text: text.0 });
        if is_new {
            // The thread may wait for something that comes later.
            if let Some(Some(teller)) = shared.teller.get() {
                teller.unpark();
            }
        } else {
            shared.teller.get_or_init(|| start_teller(shared.clone()));
        }
        is_new
    }
}

impl Shared {
    fn now(&self) -> Time {
        Time::ZERO + self.since.elapsed()
    }

    fn lock(&self) -> MutexGuard<'_, Repeats<Line>> {
        // Nothing panics while it holds the lock, and if it did the counts would still be whole.
        self.repeats.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Without a thread to be had, what is held back is told of by nobody.
fn start_teller(shared: Arc<Shared>) -> Option<Thread> {
    let teller = thread::Builder::new().name("log-counts".to_owned());
    teller.spawn(move || tell(&shared)).ok().map(|handle| handle.thread().clone())
}

fn tell(shared: &Shared) {
    loop {
        let now = shared.now();
        let (due, next) = {
            let mut repeats = shared.lock();
            (repeats.due(now), repeats.next_due())
        };
        due.iter().for_each(log);
        match next {
            Some(next) => thread::park_timeout(next.since(now)),
            None => thread::park(),
        }
    }
}

fn log(Repeated { what: Line { level, text }, times, within }: &Repeated<Line>) {
    let minutes = within.as_secs() / 60;
    match *level {
        Level::ERROR => {
            tracing::error!(target: COUNTS, "repeated {times} times in {minutes} min: {text}");
        }
        _ => tracing::warn!(target: COUNTS, "repeated {times} times in {minutes} min: {text}"),
    }
}

/// An event as text: its message, then its fields.
#[derive(Default)]
struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // A string takes everything.
        let _ = match field.name() {
            "message" => {
                let fields = std::mem::take(&mut self.0);
                write!(self.0, "{value:?}{fields}")
            }
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[derive(Clone, Default)]
    struct Written(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Written {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("nobody panicked").write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_warning_is_written_once_and_everything_else_as_often_as_it_comes() {
        let written = Written::default();
        let lines = tracing_subscriber::fmt::layer().without_time().with_ansi(false);
        let writer = written.clone();
        let lines = lines.with_writer(move || writer.clone()).with_target(false);
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(Once::new()).with(lines),
            || {
                for number in 0..3 {
                    tracing::info!("routine");
                    tracing::warn!(from = "10.0.0.1", "refused");
                    tracing::warn!(from = format!("10.0.1.{number}"), "refused");
                    tracing::error!(from = "10.0.0.1", "refused");
                }
            },
        );
        let written = written.0.lock().expect("nobody panicked").clone();
        let written = String::from_utf8(written).expect("it is text");
        let count = |line: &str| written.lines().filter(|written| written.trim() == line).count();
        assert_eq!(count("INFO routine"), 3, "{written}");
        assert_eq!(count("WARN refused from=\"10.0.0.1\""), 1, "{written}");
        assert_eq!(count("ERROR refused from=\"10.0.0.1\""), 1, "{written}");
        assert_eq!(written.lines().count(), 3 + 1 + 3 + 1, "{written}");
    }
}
