//! Parses `HOST:PORT` addresses from user input, without resolving names. Errors show the expected form.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use waltz_core::io::Address;
use waltz_core::text::secret::redact;

/// Reads where something is reached: a host name or an IP address, and a port. Blanks at the ends
/// are taken off.
///
/// # Errors
/// When it is no such address.
pub fn parse_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    let wrong = |why: &str| {
        let text = redact(text);
        Err(format!("{text:?} {why}; write an address as HOST:PORT, such as 127.0.0.1:7400"))
    };
    if text.contains('@') {
        return wrong("has a user name or password, which is not supported");
    }
    if let Some((scheme, _)) = text.split_once("://") {
        return wrong(&format!("begins with {scheme}://"));
    }
    let Some((host, port)) = text.rsplit_once(':') else { return wrong("has no port") };
    if port.parse::<u16>().is_err() {
        return wrong("does not end in a port, 0 to 65535");
    }
    match is_host(host) {
        true => Ok(text.to_owned()),
        false => wrong(&format!("has an invalid host {:?}", redact(host))),
    }
}

/// Reads where a node is reached: as [`parse_address`], perhaps with the number of a shard behind it, as in
/// `127.0.0.1:7400/1`.
///
/// # Errors
/// When it is no such address.
pub fn parse_node_address(text: &str) -> Result<String, String> {
    let address = Address(text.trim().to_owned());
    let (process, shard) = address.process_and_shard();
    parse_address(process).map(|process| Address(process).of_shard(shard).0)
}

/// Whether this can be the name or the address of a host.
fn is_host(host: &str) -> bool {
    let literal = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    if literal.is_some() || host.contains(':') {
        // An interface may follow, as in fe80::1%eth0.
        let address = literal.unwrap_or(host).split('%').next().unwrap_or_default();
        return address.parse::<Ipv6Addr>().is_ok();
    }
    let is_numeric = host.split('.').count() == 4
        && host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let plain = |letter: char| letter.is_alphanumeric() || matches!(letter, '.' | '-' | '_');
    match is_numeric {
        true => host.split('.').all(|part| part.parse::<u8>().is_ok()),
        false => !host.is_empty() && host.chars().all(plain),
    }
}

/// Reads where to listen: an IP address of this machine, and a port. A port alone is one of loopback. Blanks at
/// the ends are taken off.
///
/// # Errors
/// When it is none; a name is none.
pub fn parse_listen(text: &str) -> Result<SocketAddr, String> {
    let text = text.trim();
    if let Ok(port) = text.strip_prefix(':').unwrap_or(text).parse::<u16>() {
        return Ok((Ipv4Addr::LOCALHOST, port).into());
    }
    text.parse().or_else(|_| {
        parse_address(text)?;
        let (host, port) = text.rsplit_once(':').expect("an address has a port");
        let example = match host {
            "localhost" => Ipv4Addr::LOCALHOST,
            _ => Ipv4Addr::UNSPECIFIED,
        };
        Err(format!(
            "{host:?} is not an IP address; use an address of this machine, such as {example}:{port}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_a_host_and_a_port() {
        for text in [
            "127.0.0.1:7400",
            "node-1:0",
            "db_1.example.com.:7400",
            "münchen.example:1",
            "[::1]:7400",
            "[fe80::1%eth0]:7400",
            "::1:7400",
        ] {
            assert_eq!(parse_address(text), Ok(text.to_owned()));
            assert_eq!(parse_address(&format!(" {text}\u{a0}\r\n")), Ok(text.to_owned()));
        }
    }

    #[test]
    fn a_nodes_address_may_name_a_shard() {
        for text in ["127.0.0.1:7400", "[::1]:7400/1", "node-1:7400/31"] {
            assert_eq!(parse_node_address(&format!(" {text}\n")), Ok(text.to_owned()));
        }
        for text in ["node-1/1", "node-1:7400/0", "node-1:7400/01", "node-1:7400/32", "a:1/1/1"] {
            assert!(parse_node_address(text).is_err(), "{text}");
        }
    }

    #[test]
    fn what_is_no_address_is_told_how_one_looks() {
        for (text, why) in [
            ("", "has no port"),
            ("localhost", "has no port"),
            ("::1", "has an invalid host"),
            ("http://127.0.0.1:7400", "begins with http://"),
            ("localhost:", "does not end in a port"),
            ("localhost:70000", "does not end in a port"),
            ("localhost:7400/", "does not end in a port"),
            (":7400", "has an invalid host"),
            ("a b:7400", "has an invalid host"),
            ("user@host:7400", "has a user name or password"),
            ("\"localhost\":7400", "has an invalid host"),
            ("10.0.0.300:7400", "has an invalid host"),
            ("[::1:7400", "has an invalid host"),
            ("[localhost]:7400", "has an invalid host"),
            ("a:1;b:2", "has an invalid host"),
        ] {
            let error = parse_address(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
            assert!(error.ends_with("write an address as HOST:PORT, such as 127.0.0.1:7400"));
        }
    }

    #[test]
    fn a_node_listens_at_an_ip_address() {
        assert_eq!(parse_listen(" [::1]:7400 "), Ok("[::1]:7400".parse().unwrap()));
        assert_eq!(
            parse_listen("localhost:7400").unwrap_err(),
            "\"localhost\" is not an IP address; use an address of this machine, such as 127.0.0.1:7400"
        );
        assert!(parse_listen("here").unwrap_err().contains("has no port"));
    }

    #[test]
    fn a_port_alone_is_one_of_loopback() {
        for text in ["7480", ":7480", " 127.0.0.1:7480\n"] {
            assert_eq!(parse_listen(text), Ok("127.0.0.1:7480".parse().unwrap()), "{text}");
        }
        assert!(parse_listen("70000").unwrap_err().contains("has no port"));
    }
}
