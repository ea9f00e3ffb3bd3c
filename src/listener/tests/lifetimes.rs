//! Which connections are closed after a time, whatever they send.

use super::*;
use balsa_access::AccessChange;
use balsa_common::limits::{HTTP1_CONNECTION_MS_MAX, STRANGER_MS_MAX};
use balsa_server::stub::settle;

const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0anything";
/// A frame's type and flags.
const PING_ACK: [u8; 2] = [6, 1];

/// The clock must run during I/O: a paused one would jump to the next timeout while a socket is awaited.
async fn skip_ms(ms: u64) {
    settle().await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_millis(ms)).await;
    tokio::time::sleep(Duration::from_millis(2)).await; // all earlier timers fire first
    tokio::time::resume();
}

async fn answers_ping(stream: &mut Stream) -> bool {
    let exchange = async {
        stream.write_all(PING).await?;
        let mut head = [0; 9];
        while head[3..5] != PING_ACK {
            stream.read_exact(&mut head).await?;
            stream.read_exact(&mut vec![0; head[2].into()]).await?;
        }
        std::io::Result::Ok(())
    };
    exchange.await.is_ok()
}

async fn plain_http2(it: &Listening, port: Port) -> Stream {
    let mut stream = it.connect(port, PLAIN).await.unwrap();
    stream.write_all(PREFACE).await.unwrap();
    assert!(answers_ping(&mut stream).await);
    stream
}

#[tokio::test]
async fn a_peer_that_is_refused_cannot_keep_its_connection() {
    for requires_tls in [false, true] {
        let it = listening(Off, Only).await;
        it.tls.enforce(requires_tls);
        let mut stream = plain_http2(&it, Nodes).await;
        skip_ms(STRANGER_MS_MAX).await;
        assert_eq!(answers_ping(&mut stream).await, !requires_tls);
    }
}

#[tokio::test]
async fn unauthenticated_connections_are_closed_only_if_permissions_are_on() {
    for has_permissions in [false, true] {
        let it = listening(Off, Off).await;
        let (mut kafka, mut grpc) = (it.kafka(Clients, PLAIN).await.unwrap(), plain_http2(&it, Clients).await);
        if has_permissions {
            it.node.administer([AccessChange::SwitchRest(true), AccessChange::SwitchKeys(true)]).await;
        }
        skip_ms(STRANGER_MS_MAX).await;
        assert_eq!([answers(&mut kafka).await, answers_ping(&mut grpc).await], [!has_permissions; 2]);
    }
}

#[tokio::test]
async fn a_client_has_as_long_for_its_first_request_as_in_kafka_even_if_it_must_log_in() {
    for (silent_ms, is_served) in [(HTTP1_CONNECTION_MS_MAX / 10 * 9, true), (HTTP1_CONNECTION_MS_MAX, false)] {
        let it = listening(Off, Off).await;
        it.node.administer([AccessChange::SwitchRest(true), AccessChange::SwitchKeys(true)]).await;
        let mut silent = it.connect(Clients, PLAIN).await.unwrap();
        it.kafka(Clients, PLAIN).await.expect("the silent one is accepted before this one");
        skip_ms(silent_ms).await;
        assert_eq!(answers(&mut silent).await, is_served);
    }
}
