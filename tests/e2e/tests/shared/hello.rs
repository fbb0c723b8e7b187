//! Reads the handshake of a connection to a node, so that a test's proxy can tell clients from nodes.

use std::io;

use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use waltz_client::operator::Limits;
use waltz_core::wire::{Hello, Message, PREFACE_BYTES, Who, may_be_preface, split_frame};

/// Reads the first message. Returns its bytes, and whether a client has sent it.
pub(crate) async fn read_hello(dialler: &mut TcpStream) -> io::Result<(Vec<u8>, bool)> {
    let mut received = Vec::new();
    let hello = loop {
        if dialler.read_buf(&mut received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let start = if may_be_preface(received[0]) { PREFACE_BYTES } else { 0 };
        let mut bytes = BytesMut::from(received.get(start..).unwrap_or_default());
        if let Some(frame) = split_frame(&mut bytes, &Limits::default()).unwrap() {
            break Message::decode(&frame.head).unwrap();
        }
    };
    Ok((received, matches!(hello, Message::Hello(Hello { who: Who::Client(_), .. }))))
}
