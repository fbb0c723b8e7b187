//! Tests the in-process transport between a listener and a reader in the same process.

use super::tests::{End, close_with_frames_queued, exchange_frames_of_all_sizes, frame};
use super::*;

/// An unhurried end that has dialled another one, whose loop knows of it.
async fn pair(config: NetConfig) -> (End, ConnectionId, End, ConnectionId) {
    let (mut server, address) = End::listening(config.clone());
    let mut client = End::dialing(config);
    let dialed = ConnectionId::dialed(1);
    client.net.local_delivery = LocalDelivery::MemoryInBatches;
    client.net.connect(dialed, &address);
    server.while_polled(client.opened()).await;
    let accepted = server.opened().await;
    (client, dialed, server, accepted)
}

/// Whether a frame arrives in the memory that it was sent in.
pub(super) async fn is_not_copied(client: &mut End, server: &mut End, conn: ConnectionId) -> bool {
    let sent = frame(1, 1000);
    server.net.send(conn, sent.clone());
    server.net.flush();
    let (_, received) = client.received().await;
    assert_eq!(received, sent);
    received.payload.as_ptr() == sent.payload.as_ptr()
}

#[tokio::test]
async fn frames_come_uncopied_and_in_order_until_the_connection_is_closed() {
    let (mut client, to_server, mut server, to_client) = pair(NetConfig::default()).await;
    assert!(is_not_copied(&mut client, &mut server, to_client).await);
    exchange_frames_of_all_sizes((&mut client, to_server), (&mut server, to_client)).await;
    let closed = close_with_frames_queued((&mut client, to_server), (&mut server, to_client)).await;
    assert_eq!(closed, (to_server, "the peer closed the connection".to_owned()));
}

#[tokio::test]
async fn other_readers_of_the_process_keep_to_their_sockets() {
    let (_unhurried, _, _its_server, _) = pair(NetConfig::default()).await;
    let (mut client, _, mut server, to_client) = super::tests::pair(NetConfig::default()).await;
    assert!(!is_not_copied(&mut client, &mut server, to_client).await);
}

#[tokio::test]
async fn a_reader_that_takes_nothing_loses_its_connection() {
    let config = NetConfig { outgoing_bytes: 1 << 20, ..NetConfig::default() };
    let (_client, _, mut server, to_client) = pair(config).await;
    for number in 0..20 {
        server.net.send(to_client, frame(number, 100_000));
        server.net.flush();
    }
    let (conn, reason) = server.closed().await;
    assert!(conn == to_client && reason.starts_with("the peer does not read"), "{reason}");
}
