//! Reads a client's configuration from the environment and from a file. `docs/configuration.md` documents the keys.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use thiserror::Error;
use waltz_core_client::{ClientConfig, Partitions, Token};
use waltz_protocol::id::{ClusterKey, PartitionId};
use waltz_protocol::net::Address;
use waltz_protocol::net::tls::TlsFiles;
use waltz_protocol::text;
use waltz_protocol::text::duration::parse_duration;
use waltz_protocol::text::secret::redact;

/// What all variables begin with.
const PREFIX: &str = "WALTZ_CLIENT_";
/// The variable that names a file.
const FILE: &str = "CONFIG";
/// Keys whose variables may leave `CLIENT_` out: the program `waltz` reads these, too.
const SHARED: [&str; 5] = ["server", "tls_ca", "tls_cert", "tls_key", "token_file"];
/// Keys whose values a file may write as TOML arrays.
const LISTS: [&str; 2] = ["server", "partitions"];

/// Reads a [`ClientConfig`] from environment variables or a file. Missing settings keep their defaults.
///
/// ```no_run
/// use waltz_client::{ClientConfig, FromSettings};
///
/// let config = ClientConfig::from_env()?;
/// # Ok::<(), waltz_client::errors::SettingsError>(())
/// ```
pub trait FromSettings: Sized {
    /// Reads environment variables such as `WALTZ_CLIENT_SERVER`. If `WALTZ_CLIENT_CONFIG` names a file, that is read
    /// too, and the variables override it.
    ///
    /// # Errors
    /// When a variable or a line of the file is invalid, or a file can't be read.
    fn from_env() -> Result<Self, SettingsError>;

    /// Reads a file with one `key = value` per line, and ignores the environment.
    ///
    /// # Errors
    /// See [`Self::from_env`].
    fn from_file(path: impl AsRef<Path>) -> Result<Self, SettingsError>;
}

impl FromSettings for ClientConfig {
    fn from_env() -> Result<Self, SettingsError> {
        read_settings(std::env::vars_os(), &[])
    }

    fn from_file(path: impl AsRef<Path>) -> Result<Self, SettingsError> {
        let mut settings = Settings::default();
        settings.read(path.as_ref())?;
        settings.finish()
    }
}

/// A setting that can't be used.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{origin}: {problem}")]
pub struct SettingsError {
    /// The source of the setting: a variable, a file, or a line of a file.
    pub origin: String,
    /// What is wrong with it.
    pub problem: String,
}

impl SettingsError {
    fn new(origin: impl ToString, problem: impl ToString) -> Self {
        Self { origin: origin.to_string(), problem: problem.to_string() }
    }
}

type Set = fn(&mut Settings, &str) -> Result<(), String>;

/// Every key.
const KEYS: [(&str, Set); 13] = [
    ("server", |settings, text| {
        let addresses = text.split(',').map(str::trim).filter(|address| !address.is_empty());
        settings.config.bootstrap = addresses.map(|one| Address(one.to_owned())).collect();
        match settings.config.bootstrap.iter().find(|Address(one)| !one.contains(':')) {
            Some(Address(one)) => Err(format!("{one:?} has no port; write HOST:PORT")),
            None => Ok(()),
        }
    }),
    ("cluster", |settings, text| {
        settings.config.cluster = Some(ClusterKey::named(text));
        Ok(())
    }),
    ("log", |settings, text| {
        settings.config.log = Some(text.to_owned());
        Ok(())
    }),
    ("partitions", |settings, text| {
        settings.config.partitions = partitions(text)?;
        Ok(())
    }),
    ("tls_ca", |settings, text| {
        settings.authorities = Some(text.into());
        Ok(())
    }),
    ("tls_cert", |settings, text| {
        settings.certificate = Some(text.into());
        Ok(())
    }),
    ("tls_key", |settings, text| {
        settings.key = Some(text.into());
        Ok(())
    }),
    ("token_file", |settings, text| {
        settings.config.token = Some(read_token(text).map_err(|error| error.to_string())?);
        Ok(())
    }),
    ("connect_timeout", |settings, text| {
        put(&mut settings.config.connect_timeout, parse_duration(text))
    }),
    ("mount_timeout", |settings, text| {
        put(&mut settings.config.mount_timeout, parse_duration(text))
    }),
    ("request_timeout", |settings, text| {
        put(&mut settings.config.request_timeout, parse_duration(text))
    }),
    ("max_outstanding", |settings, text| put(&mut settings.config.max_outstanding, count(text))),
    ("max_pending", |settings, text| put(&mut settings.config.max_pending, count(text))),
];

/// What was read so far.
#[derive(Default)]
struct Settings {
    config: ClientConfig,
    authorities: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

/// Reads `variables` as [`FromSettings::from_env`] does, and then overrides them with the key-value pairs in `given`.
/// The key `config` names a settings file.
///
/// # Errors
/// See [`FromSettings::from_env`].
pub fn read_settings(
    variables: impl Iterator<Item = (OsString, OsString)>,
    given: &[(String, String)],
) -> Result<ClientConfig, SettingsError> {
    let mut found = Vec::new();
    for (name, value) in variables {
        // A variable whose name is not UTF-8 can't be a setting.
        let Some(name) = name.to_str() else { continue };
        let key = match (name.strip_prefix(PREFIX), name.strip_prefix("WALTZ_")) {
            (Some(key), _) => key.to_owned(),
            (None, Some(key)) if SHARED.iter().any(|one| one.eq_ignore_ascii_case(key)) => {
                key.to_owned()
            }
            _ => continue,
        };
        let value = value.into_string().map_err(|_| SettingsError::new(name, "invalid UTF-8"))?;
        if !value.trim().is_empty() {
            found.push((name.to_owned(), key, value));
        }
    }
    // The file comes first, then names without `CLIENT_`: what comes later wins.
    found.sort_by_key(|(name, key, _)| (key != FILE, name.starts_with(PREFIX), name.clone()));
    let mut settings = Settings::default();
    for (name, key, value) in found {
        if key == FILE {
            settings.read(Path::new(value.trim()))?;
        } else {
            settings.set(&name, &key.to_lowercase(), value.trim())?;
        }
    }
    let is_file = |(key, _): &&(String, String)| key.eq_ignore_ascii_case(FILE);
    for (_, path) in given.iter().filter(is_file) {
        settings.read(Path::new(path))?;
    }
    for (key, value) in given.iter().filter(|given| !is_file(given)) {
        settings.set(key, key, value.trim())?;
    }
    settings.finish()
}

impl Settings {
    /// Reads a file.
    fn read(&mut self, path: &Path) -> Result<(), SettingsError> {
        let file = path.display();
        let text = read(path).map_err(|error| SettingsError::new(file, error))?;
        for (line, number) in text.lines().zip(1..) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let origin = format!("{}:{number}", path.display());
            let Some((key, value)) = line.split_once('=') else {
                return Err(SettingsError::new(origin, "write KEY = VALUE, or # before a comment"));
            };
            let key = key.trim();
            let value = value_of(key, value).map_err(|error| SettingsError::new(&origin, error))?;
            self.set(&origin, key, &value)?;
        }
        Ok(())
    }

    fn set(&mut self, origin: &str, key: &str, value: &str) -> Result<(), SettingsError> {
        let Some((_, set)) = KEYS.iter().find(|(name, _)| *name == key) else {
            let known = KEYS.map(|(name, _)| name).join(", ");
            let problem = format!("there is no setting {key:?}; there are {known}");
            return Err(SettingsError::new(origin, problem));
        };
        set(self, value).map_err(|problem| SettingsError::new(origin, problem))
    }

    fn finish(self) -> Result<ClientConfig, SettingsError> {
        let Self { config, authorities, certificate, key } = self;
        match (authorities, certificate, key) {
            (None, None, None) => Ok(config),
            (Some(authorities), None, None) => Ok(config.tls(TlsFiles::new(authorities))),
            (Some(authorities), Some(certificate), Some(key)) => {
                Ok(config.tls(TlsFiles::new(authorities).certificate(certificate, key)))
            }
            (None, ..) => {
                Err(SettingsError::new("tls_ca", "it is needed with tls_cert and tls_key"))
            }
            _ => Err(SettingsError::new("tls_cert, tls_key", "one is of no use without the other")),
        }
    }
}

/// Reads the token in a file, as the setting `token_file` does.
///
/// A client with this token reads the file again whenever a node denies it access, so the token can be rotated without a
/// restart. A pipe is read only once.
///
/// ```no_run
/// use waltz_client::{ClientConfig, read_token};
///
/// let token = Some(read_token("/run/secrets/waltz-token")?);
/// let config = ClientConfig { token, ..ClientConfig::new(["127.0.0.1:7400"]) };
/// # Ok::<(), waltz_client::errors::SettingsError>(())
/// ```
///
/// # Errors
/// When the file can't be read, is empty or has several lines.
pub fn read_token(path: impl AsRef<Path>) -> Result<Token, SettingsError> {
    let path = path.as_ref();
    // Somebody may have passed the token instead of its file.
    token_in(path).map_err(|problem| SettingsError::new(redact(&path.to_string_lossy()), problem))
}

fn token_in(path: &Path) -> Result<Token, String> {
    match read(path)?.trim() {
        "" => Err("the file is empty; `waltz token` creates a token".to_owned()),
        token if token.contains('\n') => {
            Err("the file has more than one line; it must contain only the token".to_owned())
        }
        token if path.is_file() => {
            // The working directory may change. Symbolic links stay unresolved, because Kubernetes rotates secrets by
            // changing them.
            let file = std::path::absolute(path).map_err(|error| error.to_string())?;
            Ok(Token::from_file(token, file))
        }
        token => Ok(token.into()),
    }
}

/// The text of a file, however an editor has saved it.
fn read(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    text::decode(&bytes).map_err(|error| error.to_string())
}

/// Reads what follows the `=` of a line in a file.
fn value_of(key: &str, text: &str) -> Result<String, &'static str> {
    let value = without_comment(text).trim();
    let items = value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match items.filter(|_| LISTS.contains(&key)) {
        None => unquoted(value).map(str::to_owned),
        Some(items) if key == "partitions" && items.trim().is_empty() => Ok("none".to_owned()),
        Some(items) => {
            let items = items.split(',').map(str::trim).filter(|item| !item.is_empty());
            Ok(items.map(unquoted).collect::<Result<Vec<_>, _>>()?.join(","))
        }
    }
}

/// A `#` starts a comment after whitespace, unless it is inside a quoted value.
fn without_comment(text: &str) -> &str {
    let is_comment = |start: &usize| {
        let before = &text[..*start];
        before.ends_with(char::is_whitespace) && unquoted(before.trim()).is_ok()
    };
    let start = text.match_indices('#').map(|(start, _)| start).find(is_comment);
    &text[..start.unwrap_or(text.len())]
}

fn unquoted(value: &str) -> Result<&str, &'static str> {
    let Some(quote) = value.chars().next().filter(|first| ['"', '\''].contains(first)) else {
        return Ok(value);
    };
    value[1..].strip_suffix(quote).ok_or("a quotation mark is missing at the end of the line")
}

fn put<T>(place: &mut T, value: Result<T, String>) -> Result<(), String> {
    *place = value?;
    Ok(())
}

fn count(text: &str) -> Result<usize, String> {
    text.replace('_', "").parse().map_err(|_| format!("write a number, not {text:?}"))
}

fn partitions(text: &str) -> Result<Partitions, String> {
    match text {
        "all" => return Ok(Partitions::All),
        "none" => return Ok(Partitions::none()),
        _ => {}
    }
    let partition = |text: &str| text.trim().parse().map(PartitionId);
    let chosen: Result<Partitions, _> = text.split(',').map(partition).collect();
    chosen.map_err(|_| format!("write partitions as all, none or 0,3,7, not {text:?}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const PAGE: &str = include_str!("../../../docs/configuration.md");

    fn of(variables: &[(&str, &str)]) -> Result<ClientConfig, SettingsError> {
        read_settings(variables.iter().map(|(name, value)| (name.into(), value.into())), &[])
    }

    fn of_file(bytes: &[u8]) -> Result<ClientConfig, SettingsError> {
        let path = std::env::temp_dir().join(format!("waltz-settings-{}", std::process::id()));
        let path = path.with_extension(format!("{:?}", std::thread::current().id()));
        std::fs::write(&path, bytes).expect("it can be written");
        let read = ClientConfig::from_file(&path);
        std::fs::remove_file(&path).expect("it is there");
        read
    }

    #[test]
    fn the_page_lists_every_key() {
        let (_, section) = PAGE.split_once("\n## Client settings\n").expect("the section exists");
        let listed = section.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
        let listed: Vec<_> = listed.map(|(key, _)| key).collect();
        assert_eq!(listed, KEYS.map(|(key, _)| key));
    }

    #[test]
    fn variables_win_over_the_file_and_empty_ones_say_nothing() {
        assert_eq!(of(&[("PATH", "/bin"), ("WALTZ_LOG", "debug")]), Ok(ClientConfig::default()));
        let config = of(&[
            ("WALTZ_CLIENT_LOG", "orders"),
            ("WALTZ_CLIENT_CLUSTER", "waltz"),
            ("WALTZ_SERVER", "a:1"),
            ("WALTZ_CLIENT_SERVER", "b:1, c:2"),
            ("WALTZ_CLIENT_PARTITIONS", "0,3"),
            ("WALTZ_CLIENT_MOUNT_TIMEOUT", "2min"),
            ("WALTZ_CLIENT_MAX_PENDING", ""),
            ("WALTZ_TLS_CA", "ca.pem"),
        ]);
        let expected = ClientConfig::new(["b:1", "c:2"])
            .log("orders")
            .cluster(ClusterKey::named("waltz"))
            .partitions([PartitionId(0), PartitionId(3)].into_iter().collect())
            .mount_timeout(Duration::from_secs(120))
            .tls(TlsFiles::new("ca.pem"));
        assert_eq!(config, Ok(expected));
    }

    #[test]
    fn a_file_is_read_however_it_was_saved() {
        let text = "# the shop\r\nserver = \"a:1\"\r\n\r\nlog = orders\r\n";
        let utf16: Vec<u8> =
            format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let expected = ClientConfig::new(["a:1"]).log("orders");
        for bytes in [text.as_bytes(), format!("\u{feff}{text}").as_bytes(), &utf16] {
            assert_eq!(of_file(bytes).as_ref(), Ok(&expected));
        }
    }

    #[test]
    fn a_comment_begins_after_whitespace_and_outside_of_quotes() {
        for (value, log) in [
            ("default  # main", "default"),
            ("default\t#main", "default"),
            ("\"default\" # the \"main\" log", "default"),
            ("'a # b' # it's quoted", "a # b"),
            ("\"a # b\"", "a # b"),
            ("a#b", "a#b"),
            ("it's # a comment", "it's"),
            ("[a]", "[a]"),
        ] {
            let config = of_file(format!("log = {value}").as_bytes());
            assert_eq!(config, Ok(ClientConfig::default().log(log)), "{value}");
        }
    }

    #[test]
    fn lists_and_numbers_may_be_written_as_in_toml() {
        for (toml, plain) in [
            (r#"server = ["a:1", '[::1]:2',] # both"#, "server = a:1,[::1]:2"),
            ("partitions = [0, 3]", "partitions = 0,3"),
            ("partitions = []", "partitions = none"),
            ("max_pending = 10_000", "max_pending = 10000"),
        ] {
            assert_eq!(of_file(toml.as_bytes()), Ok(of_file(plain.as_bytes()).unwrap()), "{toml}");
        }
    }

    #[test]
    fn what_is_not_understood_is_named_with_its_place() {
        for (bytes, line, problem) in [
            (&b"log = a\nsevrer = b:1"[..], 2, "there is no setting \"sevrer\"; there are server"),
            (b"server = a", 1, "\"a\" has no port"),
            (b"server", 1, "write KEY = VALUE"),
            (b"log = \"a", 1, "a quotation mark is missing"),
            (b"mount_timeout = soon", 1, "not a duration; write numbers with a unit of time"),
            (b"max_pending = -1", 1, "write a number"),
            (b"partitions = 0-3", 1, "write partitions as"),
            (b"token_file = /no/such/file", 1, "/no/such/file: "),
        ] {
            let error = of_file(bytes).expect_err("it is refused");
            assert!(error.origin.ends_with(&format!(":{line}")), "{error}");
            assert!(error.problem.contains(problem), "{error}");
        }
        let encoding = of_file(b"log = a\n# K\xf6ln").expect_err("it is refused");
        assert!(
            encoding.problem.contains("line 2 has a letter that is not in UTF-8"),
            "{encoding}"
        );
        let unknown = of(&[("WALTZ_CLIENT_SEVRER", "a:1")]).expect_err("it is refused");
        assert_eq!(unknown.origin, "WALTZ_CLIENT_SEVRER");
        let halves =
            of(&[("WALTZ_TLS_CA", "a"), ("WALTZ_TLS_CERT", "b")]).expect_err("it is refused");
        assert!(halves.problem.contains("without the other"), "{halves}");
    }
}
