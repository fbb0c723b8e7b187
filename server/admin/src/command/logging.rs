//! Sets up diagnostic logging to standard error, as text or JSON, with a filter that can be reloaded. Logging
//! never blocks: if standard error is not read, lines are dropped and counted.

mod escaping;
mod once;

use std::io::IsTerminal;
use std::sync::OnceLock;

use escaping::{EscapedFields, EventWriter};
use once::Once;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry, fmt, registry, reload};
pub use waltz_client::standard_error::flush;

/// A store's client tells of each attempt; what came of all of them is told by who asked.
const QUIET: &str = "object_store=warn";

/// Starts logging for people; `WALTZ_LOG` chooses what, as in `WALTZ_LOG=debug`.
pub fn start(default: &str) {
    let chosen = std::env::var("WALTZ_LOG").ok();
    let chosen = chosen.filter(|text| EnvFilter::try_new(text).is_ok());
    start_with(chosen.as_deref().unwrap_or(default), false);
}

/// What the log is filtered by, once it was started.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Starts logging what the filter says, as lines for people or as JSON.
pub fn start_with(filter: &str, json: bool) {
    let (filter, handle) = reload::Layer::new(quieted(filter));
    let log = registry().with(filter).with(Once::new());
    let lines = fmt::layer().with_target(false).with_ansi(std::io::stderr().is_terminal());
    let lines = lines.with_writer(move || EventWriter { is_json: json });
    let started = match json {
        true => log.with(lines.json().flatten_event(true).with_span_list(false)).try_init(),
        false => log.with(lines.fmt_fields(EscapedFields)).try_init(),
    };
    // Only a second start could fail, and the first one's settings stay then.
    if started.is_ok() {
        FILTER.get_or_init(|| handle);
    }
}

/// Logs what another filter says from now on.
pub fn filter_by(filter: &str) {
    if let Some(handle) = FILTER.get() {
        // It fails only where there is no log any more.
        let _ = handle.reload(quieted(filter));
    }
}

/// The filter, which may still name what is quiet without it.
fn quieted(filter: &str) -> EnvFilter {
    let parsed = EnvFilter::new(filter);
    match parsed.max_level_hint() {
        Some(level) if level <= LevelFilter::WARN => parsed,
        _ => EnvFilter::new(format!("{QUIET},{filter}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_has_the_last_word() {
        for (filter, effective) in [
            ("off", "off"),
            ("warn", "warn"),
            ("waltz_server=warn", "waltz_server=warn"),
            ("info", "object_store=warn,info"),
            ("info,object_store=debug", "object_store=debug,info"),
        ] {
            assert_eq!(quieted(filter).to_string(), effective);
        }
    }
}
