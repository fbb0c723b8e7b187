//! Tests the shards of one process behind one port.

use std::collections::VecDeque;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::tests::{End, encoded, frame, skipping_time};
use super::*;

/// Three shards, and where they are.
fn shards(config: &NetConfig) -> (Vec<End>, Address) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = Address(listener.local_addr().unwrap().to_string());
    let (dispatcher, entrances) = Dispatcher::new(listener, 3, 8, config);
    tokio::spawn(async move { dispatcher.run().await.unwrap() });
    let end =
        |entrance| End { net: TcpNet::entered(entrance, config.clone()), events: VecDeque::new() };
    (entrances.into_iter().map(end).collect(), address)
}

/// Has a client dial each shard, and each of them gets what is for it.
async fn dial_each(config: &NetConfig, client: &mut End, address: impl Fn(&Address) -> Address) {
    let (mut shards, process) = shards(config);
    for (shard, end) in (0..).zip(&mut shards) {
        let dialed = ConnectionId::dialed(shard.into());
        client.net.connect(dialed, &address(&process).of_shard(shard));
        client.net.send(dialed, frame(shard, 100));
        let (conn, received) = client
            .while_polled(async {
                end.opened().await;
                end.received().await
            })
            .await;
        assert_eq!(received, frame(shard, 100));
        end.net.send(conn, frame(shard, 70_000));
        end.net.flush();
        assert_eq!(end.while_polled(client.opened()).await, dialed);
        assert_eq!(end.while_polled(client.received()).await, (dialed, frame(shard, 70_000)));
    }
}

#[tokio::test]
async fn who_dials_a_shard_reaches_it() {
    let config = NetConfig::default();
    dial_each(&config, &mut End::dialing(config.clone()), Address::clone).await;
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn a_shard_proves_itself_by_its_process_name() {
    use crate::tls::testing::{Authority, load};

    let authority = Authority::new("ours");
    let secured = |files| NetConfig { tls: Some(load(files)), ..NetConfig::default() };
    let mut client = End::dialing(secured(authority.certificate("service", "service.example")));
    let by_name = |address: &Address| Address(address.0.replace("127.0.0.1", "localhost"));
    dial_each(&secured(authority.certificate("node", "localhost")), &mut client, by_name).await;
}

#[tokio::test]
async fn who_says_nothing_or_names_no_shard_holds_up_nobody() {
    let config = NetConfig { handshake_timeout: Duration::from_secs(600), ..NetConfig::default() };
    let (mut shards, address) = shards(&config);
    let mut silent = Vec::new();
    for _ in 0..4 {
        silent.push(TcpStream::connect(&address.0).await.unwrap());
    }
    silent[0].write_all(b"sh").await.unwrap();
    silent[1].write_all(b"shard031").await.unwrap();
    let mut client = End::dialing(config);
    client.net.connect(ConnectionId::dialed(1), &address.of_shard(2));
    client.while_polled(shards[2].opened()).await;
}

#[tokio::test]
async fn a_frame_that_begins_like_a_preface_comes_whole() {
    let (mut shards, address) = shards(&NetConfig::default());
    let mut peer = TcpStream::connect(&address.0).await.unwrap();
    let alike = Frame { head: vec![7; usize::from(b's')].into(), payload: vec![8; 1000].into() };
    peer.write_all(&encoded(&alike)).await.unwrap();
    shards[0].opened().await;
    assert_eq!(shards[0].received().await.1, alike);
}

#[tokio::test]
async fn those_who_say_nothing_are_bounded_and_have_to_leave() {
    let config = NetConfig::default();
    let (mut shards, address) = shards(&config);
    for _ in 0..3 {
        // More than the dispatcher has places for; all of them are closed, at once or in time.
        let mut silent = Vec::new();
        for _ in 0..12 {
            silent.push(TcpStream::connect(&address.0).await.unwrap());
        }
        for mut stream in silent {
            let ended = skipping_time(stream.read(&mut [0])).await;
            assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
        }
    }
    let mut client = End::dialing(config);
    client.net.connect(ConnectionId::dialed(1), &address.of_shard(1));
    client.while_polled(shards[1].opened()).await;
}
