//! Measures the HTTP interface of a node: appends over many connections, then events of a feed.
//!
//! ```text
//! waltz serve --http 7480
//! cargo run --release -p waltz-server --example http_rate -- 127.0.0.1:7480
//! ```
//!
//! `waltz bench append --server 127.0.0.1:7400 --in-flight 64 --partitions 1` does the same with the
//! native client.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use waltz_admin::command::output::Output;

const CONNECTIONS: usize = 64;
const PAYLOAD: [u8; 100] = [b'x'; 100];
const DURATION: Duration = Duration::from_secs(5);
const APPEND: &str = "POST /v1/partitions/0/transactions HTTP/1.1";

fn main() -> anyhow::Result<()> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7480".to_owned());
    let until = Instant::now() + DURATION;
    let mut latencies = Vec::new();
    let mut output = Output::new();
    thread::scope(|scope| {
        let append = || scope.spawn(|| append_until(&address, until));
        let connections: Vec<_> = (0..CONNECTIONS).map(|_| append()).collect();
        for connection in connections {
            latencies.extend(connection.join().expect("no connection panics")?);
        }
        io::Result::Ok(())
    })?;
    latencies.sort_unstable();
    let at = |part: usize| latencies[(latencies.len() - 1) * part / 100];
    output.line(format_args!(
        "append   {:.0}/s over {CONNECTIONS} connections, p50 {:?}, p99 {:?}",
        latencies.len() as f64 / DURATION.as_secs_f64(),
        at(50),
        at(99)
    ))?;
    let began = Instant::now();
    let count = latencies.len();
    let bytes = read(&address, count)?;
    let seconds = began.elapsed().as_secs_f64();
    output.line(format_args!(
        "feed     {:.0} events/s, {:.1} MB/s ({count} events)",
        count as f64 / seconds,
        bytes as f64 / seconds / 1e6
    ))?;
    Ok(output.flush()?)
}

/// Appends one transaction after the other; how long each took.
fn append_until(address: &str, until: Instant) -> io::Result<Vec<Duration>> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let mut requests = stream.try_clone()?;
    let mut answers = BufReader::new(stream);
    let kind = "Content-Type: application/octet-stream";
    let head =
        format!("{APPEND}\r\nHost: {address}\r\n{kind}\r\nContent-Length: {}", PAYLOAD.len());
    let request = [head.as_bytes(), b"\r\n\r\n", &PAYLOAD].concat();
    let mut latencies = Vec::new();
    let mut line = String::new();
    while Instant::now() < until {
        let began = Instant::now();
        requests.write_all(&request)?;
        let mut length = 0;
        line.clear();
        answers.read_line(&mut line)?;
        if !line.contains(" 201 ") {
            return Err(io::Error::other(format!("answered with {line}")));
        }
        while line != "\r\n" {
            line.clear();
            answers.read_line(&mut line)?;
            if let Some(bytes) = line.strip_prefix("content-length: ") {
                length = bytes.trim().parse().map_err(io::Error::other)?;
            }
        }
        answers.read_exact(&mut vec![0; length])?;
        latencies.push(began.elapsed());
    }
    Ok(latencies)
}

/// Reads so many events from the log's beginning; how many bytes they had.
fn read(address: &str, count: usize) -> io::Result<usize> {
    let mut stream = TcpStream::connect(address)?;
    write!(stream, "GET /v1/partitions/0/feed HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    let mut events = BufReader::with_capacity(1 << 20, stream);
    let mut read = 0;
    let mut bytes = 0;
    let mut line = Vec::new();
    while read < count {
        line.clear();
        bytes += events.read_until(b'\n', &mut line)?;
        if line.is_empty() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
        }
        read += usize::from(line.starts_with(b"data: "));
    }
    Ok(bytes)
}
