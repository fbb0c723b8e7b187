//! Parsers for user input: times, sizes, addresses, marks, locks and protocol versions.

pub mod address;
pub mod lock_name;
pub mod log_mark;
pub mod ranges;
mod timestamp;

use std::time::{SystemTime, UNIX_EPOCH};

use address::parse_node_address;
pub use timestamp::{TIME_FORMS, parse_moment};
pub use waltz_client::tools::shown_moment;
use waltz_coordinators::{AddressError, CoordinatorAddress};
use waltz_core::text::secret::{has_user_info, redact};
use waltz_core::time::WallTime;
use waltz_core::wire::Version;

/// Reads a version of the protocol; one that is no longer spoken stands for the oldest that is.
///
/// # Errors
/// When it is no number, or one of a later version.
pub fn parse_protocol_version(text: &str) -> Result<Version, String> {
    if text == "newest" {
        return Ok(Version::NEWEST);
    }
    let number: u16 = text.parse().map_err(|_| "write a number, or `newest`".to_owned())?;
    Version::try_from(number.max(Version::OLDEST.0)).map_err(|error| error.to_string())
}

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

/// Reads a number of bytes such as `1500`, `64M` or `10G`; the units are powers of 1024.
///
/// # Errors
/// When it is none.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let unit = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit);
    let factor: u64 = match unit {
        "" => 1,
        "K" => 1 << 10,
        "M" => 1 << 20,
        "G" => 1 << 30,
        "T" => 1 << 40,
        _ => return Err(format!("{unit:?} is not a size unit; use K, M, G or T")),
    };
    let number: u64 = number.parse().map_err(|_| "write a size such as 1500 or 64M".to_owned())?;
    number.checked_mul(factor).ok_or_else(|| "the size is too large".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_read_with_their_units() {
        for (text, bytes) in [("0", 0), ("1500", 1500), ("64M", 64 << 20), ("2T", 2 << 40)] {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
        for text in ["", "M", "1.5G", "3x", "-1", "99999999T"] {
            assert!(parse_bytes(text).is_err(), "{text}");
        }
    }
}
