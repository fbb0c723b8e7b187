//! Process-wide metrics: the standard `process_*` metrics, and the validity period of the TLS certificate.

use std::time::{SystemTime, UNIX_EPOCH};

use waltz_admin::node::process;
use waltz_runtime_tokio::tls::Validity;

use super::metric::Metric;

pub(super) fn metrics(certificate: Option<Validity>) -> Vec<Metric> {
    let seconds = |time: SystemTime| {
        time.duration_since(UNIX_EPOCH).map(|since| since.as_secs()).unwrap_or_default()
    };
    let own = std::process::id();
    vec![
        Metric::counter("process_cpu_seconds", "Processor time used, in seconds.")
            .value(process::cpu_time(own).map(|time| time.as_secs_f64())),
        Metric::gauge("process_resident_memory_bytes", "Resident memory, in bytes.")
            .value(process::resident_memory(own)),
        Metric::gauge("process_open_fds", "Open files and sockets.")
            .value(process::open_files(own)),
        Metric::counter(
            "waltz_log_lines_dropped",
            "Log lines that were dropped because standard error was not read.",
        )
        .value(Some(waltz_client::standard_error::dropped_lines())),
        Metric::gauge(
            "waltz_certificate_issued_timestamp_seconds",
            "Start of the validity of the node's certificate, in seconds since 1970.",
        )
        .value(certificate.map(|certificate| seconds(certificate.from))),
        Metric::gauge(
            "waltz_certificate_expiry_timestamp_seconds",
            "Expiry of the node's certificate, in seconds since 1970.",
        )
        .value(certificate.map(|certificate| seconds(certificate.until))),
    ]
}
