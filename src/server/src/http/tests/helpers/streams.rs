//! Raw connections, and responses that are read piece by piece.

use axum::http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::timeout,
};

use crate::http::{
    conn::client_connection::TEST_REMOTE_ADDRESS,
    tests::{TEST_TIMEOUT, TestCluster},
};

impl TestCluster {
    pub async fn connect(&self, at: usize) -> TcpStream {
        TcpStream::connect(&self.nodes[at].api).await.expect("the node accepts the connection")
    }

    /// Sends a GET request, and returns as soon as the response's head has arrived.
    pub async fn open_stream(&self, at: usize, path: &str) -> Response<Incoming> {
        let uri = format!("http://{}{path}", self.nodes[at].api);
        let request = Request::get(uri).body(Full::default()).expect("the request is valid");
        self.client.request(request).await.expect("the node responds")
    }

    /// Reads an event stream until `is_enough` accepts the text received so far.
    pub async fn read_events(&self, at: usize, path: &str, is_enough: impl Fn(&str) -> bool) -> String {
        let response = self.open_stream(at, path).await;
        assert_eq!(response.headers()["content-type"], "text/event-stream");

        let mut body = response.into_body();
        let mut text = String::new();
        while !is_enough(&text) {
            let frame = timeout(TEST_TIMEOUT, body.frame()).await.expect("the next frame arrives in time");
            let frame = frame.expect("the stream continues").expect("the stream is intact");
            text.push_str(std::str::from_utf8(frame.data_ref().expect("the frame has data")).unwrap());
        }
        text
    }
}

/// Returns the type of each event in the text of an event stream.
pub fn event_types(text: &str) -> Vec<&str> {
    text.lines().filter_map(|line| line.strip_prefix("event: ")).collect()
}

/// Connects to the first node from the loopback address that it treats as another machine.
pub async fn connect_as_remote_client(cluster: &TestCluster) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket is available");
    socket.bind((TEST_REMOTE_ADDRESS, 0).into()).expect("the address belongs to this machine");

    let node = cluster.nodes[0].api.parse().expect("the node has a socket address");
    socket.connect(node).await.expect("the node accepts the connection")
}

/// Sends `request`, which can be empty, and returns the bytes of a single read.
pub async fn read_response(connection: &mut TcpStream, request: &str) -> String {
    connection.write_all(request.as_bytes()).await.expect("the node reads the request");

    let mut bytes = vec![0; 4096];
    let read = timeout(TEST_TIMEOUT, connection.read(&mut bytes)).await.expect("the node responds in time");
    let length = read.expect("the connection is readable");
    String::from_utf8_lossy(&bytes[..length]).into_owned()
}

/// Returns everything that the node sends until it closes the connection.
pub async fn read_to_close(mut connection: TcpStream) -> String {
    let mut text = String::new();
    let read = timeout(TEST_TIMEOUT, connection.read_to_string(&mut text)).await.expect("the node closes in time");
    read.expect("the response is text");
    text
}
