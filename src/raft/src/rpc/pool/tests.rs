use raftq_common::tls::{
    PortTlsMode,
    testing::{Certificates, now},
};
use tokio::net::TcpListener;

use super::*;
use crate::rpc::message::{PROTOCOL_VERSION, ReadIndexRequest};

const LATE: Duration = Duration::from_millis(50);
const SOON: Duration = Duration::from_secs(20);

fn envelope() -> Envelope {
    Envelope { protocol: PROTOCOL_VERSION, cluster: None, from: 1, to: 2, disk: None }
}

/// Reads one request from a connection without responding.
async fn question(wire: &mut FramedConnection) {
    while !wire.next_frame().await.unwrap().unwrap().is_empty() {}
}

async fn accepted(listener: &TcpListener) -> FramedConnection {
    FramedConnection::new(listener.accept().await.unwrap().0).unwrap()
}

async fn call_peer(line: &Arc<PeerLink>, within: Duration) -> Result<u64, CallError> {
    line.call(RpcKind::ReadIndex, envelope(), &ReadIndexRequest, within).await
}

fn number(number: u64) -> Bytes {
    codec::encode(Format::PEER, &Ok::<u64, PeerRejection>(number)).into()
}

async fn wait_for_idle_connection(line: &PeerLink) {
    let is_idle = async {
        while line.idle.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(SOON, is_idle).await.expect("the link keeps the connection");
}

#[tokio::test]
async fn timeout_keeps_connection_and_discards_late_response() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let link = PeerPool::default().link(&listener.local_addr().unwrap().to_string(), ConnectionKind::Service);

    let mut first = tokio::select! {
        outcome = call_peer(&link, SOON) => panic!("{outcome:?}"),
        connection = async {
            let mut connection = accepted(&listener).await;
            question(&mut connection).await;
            connection
        } => connection,
    };

    first.send_response(number(1)).await.unwrap();
    wait_for_idle_connection(&link).await;
    let (second, ()) = tokio::join!(call_peer(&link, SOON), async {
        question(&mut first).await;
        first.send_response(number(2)).await.unwrap();
    });
    assert_eq!(second.expect("on the same connection"), 2);

    drop(first);
    let hung_up = link.take_idle().unwrap();
    hung_up.wait_for_hangup().await;
    link.release_connection(hung_up);
    let (third, ()) = tokio::join!(call_peer(&link, SOON), async {
        let mut connection = accepted(&listener).await;
        question(&mut connection).await;
        connection.send_response(number(3)).await.unwrap();
    });
    assert_eq!(third.expect("on a new connection, because the peer closed the first"), 3);
}

#[tokio::test]
async fn handshake_that_outlasts_a_call_serves_the_next_call() {
    let fixture = Certificates::new(&[1, 2], now());
    let [own, other] = [1, 2].map(|node| fixture.ports(node, PortTlsMode::Require).peer);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let peers = PeerPool::new(SOON, own);
    let service = peers.link(&address, ConnectionKind::Service);

    assert!(matches!(call_peer(&service, LATE).await, Err(CallError::Timeout { .. })));
    let socket = listener.accept().await.unwrap().0;
    drop(listener);
    let mut connection = FramedConnection::new(other.accept_peer(socket).await.expect("of this cluster")).unwrap();
    wait_for_idle_connection(&service).await;

    let votes = peers.link(&address, ConnectionKind::Vote);
    let (response, ()) = tokio::join!(call_peer(&votes, SOON), async {
        question(&mut connection).await;
        connection.send_response(number(1)).await.unwrap();
    });
    assert_eq!(response.expect("the vote borrows the connection"), 1);
}

/// Two containers may exchange their addresses.
#[tokio::test]
async fn connection_to_wrong_node_is_not_reused() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let link = PeerPool::default().link(&listener.local_addr().unwrap().to_string(), ConnectionKind::Service);

    let peer = tokio::spawn(async move {
        let mut other = accepted(&listener).await;
        question(&mut other).await;
        let refusal = codec::encode(Format::PEER, &Err::<u64, _>(PeerRejection::OtherNode { id: 3 }));
        other.send_response(refusal.into()).await.unwrap();
        let mut right = accepted(&listener).await;
        question(&mut right).await;
        right.send_response(number(4)).await.unwrap();
        drop(other);
    });

    assert!(matches!(call_peer(&link, SOON).await, Err(CallError::Rejected { .. })));
    assert_eq!(call_peer(&link, SOON).await.expect("of the right node"), 4);
    peer.await.unwrap();
}

/// The membership records the new address only later.
#[tokio::test]
async fn moved_member_uses_new_address_until_unreachable() {
    let [old, new] = [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await]
        .map(|listener| listener.unwrap());
    let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
    let peers = PeerPool::default();
    let disk = DiskId(7);
    let link = peers.link(&address(&old), ConnectionKind::Service);
    peers.override_address(disk, &address(&new));

    let peer = tokio::spawn(async move {
        for (listener, answer) in [(new, 1), (old, 2)] {
            let mut connection = accepted(&listener).await;
            drop(listener);
            question(&mut connection).await;
            connection.send_response(number(answer)).await.unwrap();
        }
    });

    let call_peer = async || {
        let envelope = Envelope { disk: Some(disk), ..envelope() };
        link.call::<_, u64>(RpcKind::ReadIndex, envelope, &ReadIndexRequest, SOON).await
    };
    assert_eq!(call_peer().await.expect("at the new address"), 1);

    link.clear_idle();
    assert!(call_peer().await.is_err(), "nobody is there any more");
    assert_eq!(call_peer().await.expect("at the old one"), 2);
    peer.await.unwrap();
}

#[tokio::test]
async fn wrong_node_receives_only_request_header() {
    let fixture = Certificates::new(&[1, 3], now());
    let [own, other] = [1, 3].map(|node| fixture.ports(node, PortTlsMode::Require).peer);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();

    let peer = tokio::spawn(async move {
        let socket = listener.accept().await.unwrap().0;
        let mut connection = FramedConnection::new(other.accept_peer(socket).await.expect("of this cluster")).unwrap();
        let head = connection.read_header().await.unwrap().unwrap();
        assert_eq!(connection.next_frame().await.unwrap(), Some(Bytes::new()), "no body");
        connection.send_response(number(1)).await.unwrap();
        codec::decode::<RpcHeader>(Format::PEER, &head).unwrap()
    });

    let error = call_peer(&PeerPool::new(SOON, own).link(&address, ConnectionKind::Service), SOON)
        .await
        .expect_err("not node 2");
    assert!(error.to_string().contains("presented the certificate of node 3"), "{error}");
    assert_eq!(peer.await.unwrap(), RpcHeader { envelope: envelope(), topic: RpcKind::ReadIndex });
}

#[tokio::test]
async fn foreign_protocol_is_detected() {
    use tokio::io::AsyncWriteExt;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let line = PeerPool::default().link(&listener.local_addr().unwrap().to_string(), ConnectionKind::Service);
    let peer = tokio::spawn(async move {
        let mut stream = listener.accept().await.unwrap().0;
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        stream
    });
    match call_peer(&line, SOON).await {
        Err(CallError::Malformed { reason, .. }) => assert!(reason.contains("peer address"), "{reason}"),
        other => panic!("{other:?}"),
    }
    drop(peer.await.unwrap());
}
