//! The types of configuration values, such as durations, sizes, addresses and lists, and their parsers.
//!
//! Each type parses the text of a variable or flag. TOML numbers are converted to text first.

use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::time::Duration;

use clap::ValueEnum;
use serde::de::{IntoDeserializer, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use waltz_admin::values::address::{parse_address, parse_listen};
use waltz_admin::values::parse_bytes;
use waltz_archive::Archive;
use waltz_core::access::NotALogPattern;
use waltz_core::cluster::{MAX_LOCALITY_NAME, is_locality_name};
use waltz_core::limits::Limits;
use waltz_core::node::LogRate;
use waltz_core::text::duration::parse_duration;
use waltz_core::text::secret::Secret;
use waltz_runtime_tokio::ClientCertificates;

/// Gives types that are read from text their `Deserialize`.
macro_rules! read_from_text {
    ($($type:ty: $read:expr;)+) => {$(
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let Text(text) = Text::deserialize(deserializer)?;
                let read: fn(&str) -> Result<$type, String> = $read;
                read(&text).map_err(serde::de::Error::custom)
            }
        }
    )+};
}

read_from_text! {
    Address: |text| parse_address(text).map(Address);
    ArchiveUrl: |text| match Archive::open(text) {
        Ok(_) => Ok(ArchiveUrl(text.into())),
        Err(error) => Err(error.to_string()),
    };
    Bytes: |text| parse_bytes(text).map(Bytes);
    HealAfter: |text| match text.trim() {
        "off" => Ok(HealAfter(None)),
        text => parse_duration(text).map(|time| HealAfter(Some(time))),
    };
    Keep: Keep::read;
    LogRates: LogRates::read;
    Listen: |text| parse_listen(text).map(Listen);
    LocalityName: LocalityName::read;
    LogFilter: LogFilter::read;
    LogFormat: |text| LogFormat::from_str(text, true)
        .map_err(|_| format!("{text:?} is not a log format; use text or json"));
    Period: |text| parse_duration(text).map(Period);
    RecordBytes: RecordBytes::read;
    Role: |text| Role::from_str(text.trim(), true)
        .map_err(|_| format!("{text:?} is not a role; use coordinator, server and storage"));
    TlsClients: |text| TlsClients::from_str(text, true)
        .map_err(|_| format!("{text:?} is neither required nor optional"));
    UnknownsRole: |text| match text.parse()? {
        waltz_core::access::Role::Node => {
            Err("nodes authenticate with certificates; list their names in access.nodes".to_owned())
        }
        role => Ok(UnknownsRole(role)),
    };
}

/// Where something is reached: a host name or an IP address, and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address(pub String);

/// Where something listens: an IP address of this machine, and a port. A port alone is one of loopback.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listen(pub SocketAddr);

/// An archive's URL or directory, validated. It is a secret because people put keys into URLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveUrl(pub Secret);

/// How much of an archived log the nodes keep locally.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// All of it.
    All,
    /// About so many of its newest bytes.
    Bytes(u64),
    /// What is younger than this.
    Age(Duration),
}

impl Keep {
    fn read(text: &str) -> Result<Self, String> {
        match (text.trim(), parse_bytes(text), parse_duration(text)) {
            ("all", ..) => Ok(Self::All),
            // A number alone could be either.
            (text, Ok(bytes), _) if bytes == 0 || text.ends_with(char::is_alphabetic) => {
                Ok(Self::Bytes(bytes))
            }
            (.., Ok(age)) => Ok(Self::Age(age)),
            _ => Err(format!("{text:?} is neither a size such as 50G, a time such as 7d, nor all")),
        }
    }
}

/// A number of bytes, written as `1500`, `64M` or `1.5GiB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bytes(pub u64);

/// The name of a region or zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalityName(pub String);

impl LocalityName {
    fn read(text: &str) -> Result<Self, String> {
        match is_locality_name(text) {
            true => Ok(Self(text.to_owned())),
            false => Err(format!(
                "the name of a region or zone must have 1 to {MAX_LOCALITY_NAME} bytes"
            )),
        }
    }
}

/// Rates of logs, written as `payments.*=16M, orders=4M`, in bytes a second.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogRates(pub Vec<LogRate>);

impl LogRates {
    fn read(text: &str) -> Result<Self, String> {
        let rate = |part: &str| {
            let wrong =
                || format!("write the rates of logs as payments.*=16M, orders=4M, not {part:?}");
            let (logs, bytes) = part.split_once('=').ok_or_else(wrong)?;
            let logs = logs.trim().parse().map_err(|error: NotALogPattern| error.to_string())?;
            let bytes = NonZeroU64::new(parse_bytes(bytes.trim())?);
            Ok(LogRate { logs, bytes_per_second: bytes.ok_or_else(wrong)? })
        };
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(rate).collect::<Result<_, String>>().map(Self)
    }
}

/// A duration, such as `3s`, `500ms` or `7d`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period(pub Duration);

/// How long something may be missing before it is replaced, or `off`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealAfter(pub Option<Duration>);

/// The size of the largest record, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordBytes(pub u32);

impl RecordBytes {
    const SMALLEST: u32 = 256;

    fn read(text: &str) -> Result<Self, String> {
        let bytes = parse_bytes(text)?;
        let largest = Limits::default().frame_payload;
        match u32::try_from(bytes) {
            Ok(bytes) if (Self::SMALLEST..=largest).contains(&bytes) => Ok(Self(bytes)),
            _ => Err(format!("{bytes} is not in {}..={largest}", Self::SMALLEST)),
        }
    }
}

/// What a node can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// Makes a cluster, as it is told of none.
    Coordinator,
    /// Serves partitions to clients.
    Server,
    /// Keeps replicas on its disk.
    Storage,
}

/// Roles, as a list or separated by commas.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Roles(pub Vec<Role>);

impl<'de> Deserialize<'de> for Roles {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RolesVisitor)
    }
}

struct RolesVisitor;

impl<'de> Visitor<'de> for RolesVisitor {
    type Value = Roles;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of roles")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Roles, E> {
        let names = text.split(',').filter(|name| !name.is_empty());
        let roles = names.map(|name| Role::deserialize(name.into_deserializer()));
        roles.collect::<Result<_, E>>().map(Roles)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut names: A) -> Result<Roles, A::Error> {
        let mut roles = Vec::new();
        while let Some(role) = names.next_element()? {
            roles.push(role);
        }
        Ok(Roles(roles))
    }
}

/// Names in certificates, as a list or separated by commas.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Names(pub Vec<String>);

impl<'de> Deserialize<'de> for Names {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NamesVisitor)
    }
}

struct NamesVisitor;

impl<'de> Visitor<'de> for NamesVisitor {
    type Value = Names;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of names")
    }

    fn visit_str<E>(self, text: &str) -> Result<Names, E> {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        Ok(Names(names.map(str::to_owned).collect()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut names: A) -> Result<Names, A::Error> {
        let mut read = Vec::new();
        while let Some(Text(name)) = names.next_element()? {
            read.push(name);
        }
        Ok(Names(read))
    }
}

/// Whether clients must present a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TlsClients {
    /// It has to.
    Required,
    /// It may do without.
    Optional,
}

impl From<TlsClients> for ClientCertificates {
    fn from(clients: TlsClients) -> Self {
        match clients {
            TlsClients::Required => Self::Required,
            TlsClients::Optional => Self::Optional,
        }
    }
}

/// The role of clients that match no rule. It can't be the node role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnknownsRole(pub waltz_core::access::Role);

/// How lines of the log are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// For people.
    Text,
    /// A JSON object a line.
    Json,
}

/// What is logged, in the language of `tracing`'s filters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFilter(pub String);

impl LogFilter {
    fn read(text: &str) -> Result<Self, String> {
        match tracing_subscriber::EnvFilter::try_new(text) {
            Ok(_) => Ok(Self(text.to_owned())),
            Err(error) => Err(format!("{text:?} is not a valid log filter: {error}")),
        }
    }
}

/// Anything that is written as one word or number.
struct Text(String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextVisitor)
    }
}

struct TextVisitor;

impl Visitor<'_> for TextVisitor {
    type Value = Text;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or a number")
    }

    fn visit_str<E>(self, text: &str) -> Result<Text, E> {
        Ok(Text(text.to_owned()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Text, E> {
        Ok(Text(number.to_string()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Text, E> {
        Ok(Text(number.to_string()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Text, E> {
        Ok(Text(number.to_string()))
    }
}
