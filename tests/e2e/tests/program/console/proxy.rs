//! A reverse proxy for the console tests. It serves the console under a path prefix, requires a sign-in, and calls the
//! node by its address.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

const SIGNED_IN: &str = "signed-in=yes";

/// Starts it before a node, for as long as the tests run. Its address, where `/sign-in` signs in.
pub(crate) fn start(node: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let node = node.to_owned();
    thread::spawn(move || {
        for browser in listener.incoming() {
            let browser = browser.unwrap();
            let node = node.clone();
            // A browser may open connections that it does not use.
            thread::spawn(move || answer(browser, &node).ok());
        }
    });
    address
}

/// Answers one request.
fn answer(mut browser: TcpStream, node: &str) -> io::Result<()> {
    let mut reader = BufReader::new(browser.try_clone()?);
    let mut asked = String::new();
    reader.read_line(&mut asked)?;
    let mut headers = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        match line.trim_end() {
            "" => break,
            header => headers.push(header.to_owned()),
        }
    }
    let value = |name: &str| {
        let mut pairs = headers.iter().filter_map(|header| header.split_once(": "));
        pairs.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    };
    if asked.starts_with("GET /sign-in ") {
        let cookie = format!("Set-Cookie: {SIGNED_IN}; Path=/; HttpOnly");
        return write!(browser, "HTTP/1.1 204 No Content\r\n{cookie}\r\nConnection: close\r\n\r\n");
    }
    let is_signed_in = value("cookie").is_some_and(|cookies| cookies.contains(SIGNED_IN));
    if !is_signed_in || !asked.contains(" /waltz/") {
        let status = if is_signed_in { "404 Not Found" } else { "401 Unauthorized" };
        return write!(
            browser,
            "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        );
    }
    let mut body = vec![0; value("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let mut head = asked.replacen(" /waltz/", " /", 1);
    head += &format!("Host: {node}\r\nConnection: close\r\n");
    let own = ["host:", "connection:"];
    let kept = headers
        .iter()
        .filter(|header| !own.iter().any(|own| header.to_ascii_lowercase().starts_with(own)));
    head.extend(kept.flat_map(|header| [header, "\r\n"]));
    let mut node = TcpStream::connect(node)?;
    node.write_all(format!("{head}\r\n").as_bytes())?;
    node.write_all(&body)?;
    io::copy(&mut node, &mut browser).map(drop)
}
