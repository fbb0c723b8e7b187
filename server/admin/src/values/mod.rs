//! Parsers for user input: times, sizes, addresses, marks and locks.

pub mod address;
pub mod lock_name;
pub mod log_mark;
pub mod ranges;
mod timestamp;

use std::time::{SystemTime, UNIX_EPOCH};

use address::parse_node_address;
use parse_size::UnitSystem;
pub use timestamp::{TIME_FORMS, parse_moment};
pub use waltz_client::tools::shown_moment;
use waltz_coordinators::{AddressError, CoordinatorAddress};
use waltz_core::text::secret::{has_user_info, redact};
use waltz_core::time::WallTime;

/// The units of sizes, for help and errors.
pub const SIZE_UNITS: &str = "K, M, G or T (powers of 1024, also written as KiB, MiB and so on), or KB, MB, GB or TB (powers of 1000)";
/// The units of durations, for help.
pub const TIME_UNITS: &str = "ns, us, ms, s, m (minutes), h, d, w, months and y";

/// Where a node finds its coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coordinator {
    /// Among the nodes: any that listens at one of these addresses knows where.
    Nodes(Vec<String>),
    /// Outside of the cluster.
    Outside(CoordinatorAddress),
}

impl<'de> serde::Deserialize<'de> for Coordinator {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse_coordinator(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

/// Reads where a coordinator is: `HOST:PORT` of some nodes, or the address of one outside.
///
/// # Errors
/// When it is neither.
pub fn parse_coordinator(text: &str) -> Result<Coordinator, String> {
    // Before the list is split, as a password may contain a comma.
    if has_user_info(text) {
        return Err(format!(
            "{:?} has a user name or password; give these with --coordinator-user and \
             --coordinator-password-file (section coordinator_login)",
            redact(text)
        ));
    }
    if text.contains("://") {
        // Members may be copied from a list with blanks.
        return text
            .split(',')
            .map(str::trim)
            .collect::<Vec<_>>()
            .join(",")
            .parse()
            .map(Coordinator::Outside)
            .map_err(|error: AddressError| error.to_string());
    }
    text.split(',').map(parse_node_address).collect::<Result<_, _>>().map(Coordinator::Nodes)
}

/// Converts a time to the timestamp format of records.
pub fn wall_time(time: SystemTime) -> WallTime {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime(since.as_micros().try_into().unwrap_or(u64::MAX))
}

/// Reads a number of bytes such as `1500`, `64M`, `2MiB` or `1.5G`. As in GNU's tools, `M` and `MiB` are powers of 1024,
/// and `MB` is a power of 1000. The result is rounded to whole bytes.
///
/// # Errors
/// When the text is not a size, or the size does not fit 64 bits.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    /// The library's mantissa can overflow with more digits than `u64::MAX` has.
    const MAX_DIGITS: usize = 20;
    let text = text.trim();
    let malformed = || "write a size such as 1500, 64M or 1.5G".to_owned();
    // The library ignores case, so it would take the duration `30m` for a size.
    let units = match text.trim_start_matches(|c: char| !c.is_ascii_alphabetic()) {
        _ if text.bytes().filter(u8::is_ascii_digit).count() > MAX_DIGITS => {
            return Err(malformed());
        }
        "" | "B" if text.contains('.') => return Err(malformed()),
        "" | "B" | "K" | "M" | "G" | "T" | "KiB" | "MiB" | "GiB" | "TiB" => UnitSystem::Binary,
        "KB" | "kB" | "MB" | "GB" | "TB" => UnitSystem::Decimal,
        unit => return Err(format!("{unit:?} is not a size unit; use {SIZE_UNITS}")),
    };
    parse_size::Config::new().with_unit_system(units).parse_size(text).map_err(
        |error| match error {
            parse_size::Error::PosOverflow => "the size is too large".to_owned(),
            _ => malformed(),
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_read_with_their_units() {
        for (text, bytes) in [("0", 0), ("1500", 1500), ("64M", 64 << 20), ("2T", 2 << 40)] {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
        for (text, bytes) in
            [("2MiB", 2 << 20), ("2MB", 2_000_000), ("1.5G", 3 << 29), ("0.1K", 102), ("7B", 7)]
        {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
        for text in [
            "",
            "M",
            "1.5",
            ".G",
            "1.2.3G",
            "30m",
            "3x",
            "-1",
            "99999999T",
            "1e3",
            "1Mb",
            "184467440737095516155",
        ] {
            assert!(parse_bytes(text).is_err(), "{text}");
        }
    }
}
