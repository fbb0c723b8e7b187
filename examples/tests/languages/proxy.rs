//! Forwards a TCP port to a database that listens on a Unix socket.

use std::io;
use std::path::PathBuf;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, UnixStream};

/// It listens as long as the runtime lives.
pub(crate) async fn start(socket: PathBuf) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let socket = socket.clone();
            tokio::spawn(async move {
                client.set_nodelay(true)?;
                copy_bidirectional(&mut client, &mut UnixStream::connect(socket).await?).await
            });
        }
    });
    Ok(port)
}
