//! A payment provider on loopback that fails a quarter of its calls, half of them after it has charged.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{LazyLock, Mutex};

use serde_json::Value;
use waltz_core::time::Random;

/// The orders that were charged, by idempotency key. The key is also the receipt.
pub(super) static CHARGES: Mutex<BTreeMap<String, Value>> = Mutex::new(BTreeMap::new());

/// The provider starts when this is first used.
pub(in crate::services) static URL: LazyLock<String> = LazyLock::new(|| {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
    std::thread::spawn(move || {
        let mut random = Random::new(1);
        for connection in listener.incoming().flatten() {
            // A caller can be killed at any point.
            let _ = answer(&connection, random.bits() % 8);
        }
    });
    url
});

fn answer(mut connection: &TcpStream, luck: u64) -> anyhow::Result<()> {
    let (mut request, mut key, mut body) = (BufReader::new(connection), String::new(), Vec::new());
    for line in request.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
        match line.to_lowercase().split_once(": ") {
            Some(("idempotency-key", value)) => key = value.to_owned(),
            Some(("content-length", value)) => body.resize(value.parse()?, 0),
            _ => {}
        }
    }
    request.read_exact(&mut body)?;
    let order = serde_json::from_slice(&body)?;
    if luck > 0 {
        CHARGES.lock().expect("nobody panics").entry(key.clone()).or_insert(order);
    }
    let status = if luck > 1 { "200 OK" } else { "503 Unavailable" };
    Ok(write!(
        connection,
        "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{key}",
        key.len()
    )?)
}
