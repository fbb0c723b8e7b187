//! Builds and validates a node's TLS configuration and access rules from the settings.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::LazyLock;

use anyhow::{Context, anyhow};
use waltz_client::ClientConfig;
use waltz_client::operator::Limits;
use waltz_core::access::{AccessConfig, Bearer, LogPattern, Role, TokenHash};
use waltz_core::io::tls::TlsFiles;
use waltz_core::text;
use waltz_runtime_tokio::Tls;
use waltz_runtime_tokio::runtime::random;
use waltz_runtime_tokio::tls::ClientCertificates;

use super::node::Conflict;
use crate::config::{AccessSettings, Settings, TlsSettings};
use crate::own_client;

/// A reader's token that only this process accepts, for a node that has no name in the rules.
static OWN_TOKEN: LazyLock<String> =
    LazyLock::new(|| (0..4).map(|_| format!("{:016x}", random())).collect());

/// What secures connections; none: nothing does.
///
/// # Errors
/// When only a part of it is named, or the files can't be used.
pub(super) fn tls(settings: &TlsSettings) -> anyhow::Result<Option<Tls>> {
    let Some(files) = tls_files(settings)? else { return Ok(None) };
    let tls = Tls::load(files, settings.clients.into()).context("TLS can't be used")?;
    Ok(Some(tls))
}

/// What the HTTP interface proves itself by, if that is not what the node does.
///
/// # Errors
/// When only a part of it is named, the node has none itself, or the files can't be used.
pub(super) fn http_tls(settings: &Settings) -> anyhow::Result<Option<Tls>> {
    let Some(files) = http_tls_files(settings)? else { return Ok(None) };
    let tls = Tls::load(files, ClientCertificates::Optional);
    tls.context("the certificate of the HTTP interface can't be used").map(Some)
}

/// The files of the HTTP interface's own certificate, if it has one.
///
/// # Errors
/// When only a part of them is named, or TLS is off for the node.
pub(super) fn http_tls_files(settings: &Settings) -> Result<Option<TlsFiles>, Conflict> {
    let own = match (&settings.http.certificate, &settings.http.key) {
        (None, None) => return Ok(None),
        (Some(certificate), Some(key)) => (certificate, key),
        _ => {
            let reason = "--http-cert and --http-key (http.certificate and http.key) go together";
            return Err(Conflict::new(reason));
        }
    };
    let Some(files) = tls_files(&settings.tls)? else {
        let reason = "the HTTP interface has a certificate, and TLS is off: turn it on with --tls-cert, \
                      --tls-key and --tls-ca (section tls)";
        return Err(Conflict::new(reason));
    };
    Ok(Some(files.certificate(own.0, own.1)))
}

/// Makes sure that connections are not open to everyone by accident.
///
/// # Errors
/// When settings don't go together, or leave a node open beyond its machine.
pub(super) fn check(settings: &Settings, listen: SocketAddr) -> Result<(), Conflict> {
    let is_secured = tls_files(&settings.tls)?.is_some();
    let access = &settings.access;
    if has_names(access) && !is_secured {
        return Err(Conflict::new(
            "access rules name certificates, and TLS is off: turn it on with --tls-cert, --tls-key \
             and --tls-ca (section tls)",
        ));
    }
    if access.insecure || listen.ip().is_loopback() || (is_secured && has_rules(access)) {
        return Ok(());
    }
    Err(Conflict::new(format_args!(
        "{listen} is not on loopback, and everyone who reaches it could read and change \
         everything: secure it with --tls-cert, --tls-key and --tls-ca (section tls) and add \
         access rules (section access), or pass --insecure (access.insecure)"
    )))
}

fn has_names(access: &AccessSettings) -> bool {
    names(access).any(|(names, _)| !names.is_empty()) || !access.logs.0.is_empty()
}

/// Whether anybody is refused anything.
pub(super) fn has_rules(access: &AccessSettings) -> bool {
    has_names(access) || access.tokens.is_some() || access.anyone.is_some()
}

/// The rules. Where nodes write the archive, they are operators as well: they read all logs, and advance a consumer.
/// Where they expire Kafka offsets or export metrics about timers, they are readers.
///
/// # Errors
/// When the file of tokens can't be read, or a line of it is none.
pub(super) fn access(settings: &Settings) -> anyhow::Result<AccessConfig> {
    let archivers = settings.archive.keep.map(|_| (&settings.access.nodes.0[..], Role::Admin));
    let reads = settings.kafka.offsets_retention.is_some() || settings.health.listen.is_some();
    let readers = reads.then(|| (&settings.access.nodes.0[..], Role::Reader));
    let own_token = own_token(settings);
    let settings = &settings.access;
    let mut access = AccessConfig::default();
    for (names, role) in names(settings).chain(archivers).chain(readers) {
        for name in names {
            access.allow(Bearer::Name(name.clone()), role);
        }
    }
    for rule in &settings.logs.0 {
        add_log_rule(&mut access, rule).map_err(|reason| {
            anyhow!(
                "--allow-in-log (access.logs) {rule:?} is not of the form ROLE:LOGS:NAME: {reason}"
            )
        })?;
    }
    if let Some(role) = settings.anyone {
        access.allow(Bearer::Anyone, role.0);
    }
    if let Some(path) = &settings.tokens {
        let read = || format!("could not read the tokens in {}", path.display());
        let bytes = std::fs::read(path).with_context(read)?;
        let text = text::decode_around(&bytes).with_context(read)?;
        add_tokens(&mut access, &text, path)?;
        if !access.has_tokens() {
            tracing::warn!("{} lists no token, so every token is refused", path.display());
            access.require_tokens();
        }
    }
    if let Some(token) = own_token {
        access.allow(Bearer::Token(TokenHash::of(token)), Role::Reader);
    }
    Ok(access)
}

fn own_token(settings: &Settings) -> Option<&'static str> {
    let Settings { access, health, .. } = settings;
    let is_needed = health.listen.is_some() && access.tokens.is_some() && access.nodes.0.is_empty();
    is_needed.then(|| OWN_TOKEN.as_str())
}

/// Configures the client with which the health endpoint reads the partitions that this process serves.
///
/// # Errors
/// When only some of the TLS files are named.
pub(super) fn own_reader(
    settings: &Settings,
    listen: SocketAddr,
) -> Result<ClientConfig, Conflict> {
    let config = own_client::config(settings, listen).limits(Limits::WIDEST);
    let config = tls_files(&settings.tls)?.into_iter().fold(config, ClientConfig::tls);
    Ok(own_token(settings).into_iter().fold(config, ClientConfig::token))
}

/// The files by which the node proves itself, and checks others.
///
/// # Errors
/// When only some of them are named.
pub(super) fn tls_files(settings: &TlsSettings) -> Result<Option<TlsFiles>, Conflict> {
    match (&settings.certificate, &settings.key, &settings.authorities) {
        (None, None, None) => Ok(None),
        (Some(certificate), Some(key), Some(authorities)) => {
            Ok(Some(TlsFiles::new(authorities).certificate(certificate, key)))
        }
        _ => Err(Conflict::new(
            "--tls-cert, --tls-key and --tls-ca (section tls) go together: set all three, or none",
        )),
    }
}

fn names(settings: &AccessSettings) -> impl Iterator<Item = (&[String], Role)> {
    [
        (&settings.nodes, Role::Node),
        (&settings.admins, Role::Admin),
        (&settings.writers, Role::Writer),
        (&settings.readers, Role::Reader),
    ]
    .into_iter()
    .map(|(names, role)| (names.0.as_slice(), role))
}

fn add_log_rule(access: &mut AccessConfig, rule: &str) -> Result<(), String> {
    let mut parts = rule.splitn(3, ':').map(str::trim);
    let (Some(role), Some(logs), Some(name)) = (parts.next(), parts.next(), parts.next()) else {
        return Err("a part is missing".to_owned());
    };
    if name.is_empty() {
        return Err("the name is missing".to_owned());
    }
    add_rule(access, role, logs, Bearer::Name(name.to_owned()))
}

fn add_rule(
    access: &mut AccessConfig,
    role: &str,
    logs: &str,
    bearer: Bearer,
) -> Result<(), String> {
    let logs: LogPattern = logs.parse().map_err(|error| format!("{error}"))?;
    access.allow_in(logs, bearer, role.parse()?).map_err(|error| error.to_string())
}

/// Each line is a role, the logs that it is for, unless it is for all, and the hash of a token; what
/// follows a `#` is a comment.
fn add_tokens(access: &mut AccessConfig, text: &str, path: &Path) -> anyhow::Result<()> {
    for (at, line) in text.lines().enumerate() {
        let line = line.split('#').next().unwrap_or_default();
        let separates = |letter: char| letter.is_whitespace() || matches!(letter, ',' | ';');
        let words: Vec<_> = line.split(separates).filter(|word| !word.is_empty()).collect();
        let wrong = |reason: String| anyhow!("{}:{}: {reason}", path.display(), at + 1);
        let (role, logs, hash) = match words[..] {
            [] => continue,
            [role, hash] => (role, "*", hash),
            [role, logs, hash] => (role, logs, hash),
            _ => return Err(wrong("write ROLE HASH, as `waltz token` prints it".to_owned())),
        };
        if role.parse() == Ok(Role::Node) {
            return Err(wrong("nodes authenticate with certificates, not with tokens".to_owned()));
        }
        // The message does not quote the word, which may be a token that was pasted here.
        if role.parse::<Role>().is_err() {
            return Err(wrong(
                "the first word is not a role; write reader, writer or admin".into(),
            ));
        }
        let hash: TokenHash = hash.parse().map_err(|error| wrong(format!("{error}")))?;
        add_rule(access, role, logs, Bearer::Token(hash)).map_err(wrong)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens(text: &str) -> Result<AccessConfig, String> {
        let mut access = AccessConfig::default();
        let added = add_tokens(&mut access, text, Path::new("tokens"));
        added.map(|()| access).map_err(|error| error.to_string())
    }

    #[test]
    fn a_line_of_tokens_is_a_role_and_a_hash() {
        let hash = TokenHash::of("secret");
        let access = tokens(&format!("# of billing\n\nwriter  {hash} # since May\n")).unwrap();
        assert!(access.of_token("secret").may(Role::Writer));
        assert!(!access.of_token("secret").may(Role::Admin));
        let from_a_table = tokens(&format!("Writer;{hash};\n")).unwrap();
        assert!(from_a_table.of_token("secret").may(Role::Writer));
        assert_eq!(
            tokens("writer"),
            Err("tokens:1: write ROLE HASH, as `waltz token` prints it".into())
        );
        assert!(
            tokens("\nwriter secret").unwrap_err().starts_with("tokens:2: write a token's hash")
        );
        assert!(tokens(&format!("root {hash}")).unwrap_err().contains("is not a role"));
        assert!(tokens(&format!("node {hash}")).unwrap_err().contains("certificates"));
    }

    #[test]
    fn a_rule_may_be_about_some_logs() {
        let hash = TokenHash::of("secret");
        let access = tokens(&format!("writer orders {hash}\n")).unwrap();
        assert!(access.of_token("secret").may_in_some_log(Role::Writer));
        assert!(access.may_in("orders", Role::Writer, None, Some(&hash)));
        assert!(!access.may_in("payments", Role::Reader, None, Some(&hash)));
        assert!(tokens(&format!("admin orders {hash}")).unwrap_err().contains("whole cluster"));
        assert!(
            tokens(&format!("writer a*b {hash}")).unwrap_err().contains("is not a log pattern")
        );

        let mut access = AccessConfig::default();
        add_log_rule(&mut access, "reader:payments.*:spiffe://example/billing").unwrap();
        let billing = ["spiffe://example/billing"].into_iter().collect();
        assert!(access.may_in("payments.cards", Role::Reader, Some(&billing), None));
        assert!(!access.may_in("orders", Role::Reader, Some(&billing), None));
        for rule in ["", "reader", "reader:orders", "reader:orders:", "root:orders:a", "node:*:"] {
            assert!(add_log_rule(&mut AccessConfig::default(), rule).is_err(), "{rule:?}");
        }
    }
}
