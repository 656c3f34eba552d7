//! A node with scripted responses, for this crate's unit tests.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use crate::{Client, Options, raw::RESPONSE_BYTES_MAX};

pub const LATER: Duration = Duration::from_secs(20);

/// What a scripted node does with one request.
pub enum ScriptedReply {
    Respond(u16, Value),
    /// Responds with more than a client reads.
    Oversized,
    /// 307 to another node.
    Redirect(String),
    /// Reads the request and closes the connection.
    Drop,
    /// Reads the request and never responds.
    Hang,
}

type Script = Arc<dyn Fn(&ReceivedRequest) -> ScriptedReply + Send + Sync>;

/// A request that a node received.
#[derive(Clone, Debug, PartialEq)]
pub struct ReceivedRequest {
    pub line: String,
    pub key: Option<String>,
    pub forward: Option<String>,
    pub body: String,
}

pub struct MockNode {
    pub address: String,
    received_requests: Arc<Mutex<Vec<ReceivedRequest>>>,
    task: JoinHandle<()>,
}

impl Drop for MockNode {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl MockNode {
    pub async fn start(replies: impl IntoIterator<Item = ScriptedReply>) -> Self {
        let replies = Mutex::new(replies.into_iter().collect::<VecDeque<_>>());
        Self::start_with(move |_| replies.lock().unwrap().pop_front().expect("the script covers every request")).await
    }

    pub async fn start_with(script: impl Fn(&ReceivedRequest) -> ScriptedReply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().unwrap().to_string();
        let received_requests = Arc::default();
        let task = tokio::spawn(serve(listener, Arc::new(script), Arc::clone(&received_requests)));
        Self { address, received_requests, task }
    }

    pub fn received_requests(&self) -> Vec<ReceivedRequest> {
        self.received_requests.lock().expect("no holder of this lock panics").clone()
    }

    pub fn keys(&self) -> Vec<String> {
        self.received_requests().into_iter().filter_map(|received| received.key).collect()
    }
}

async fn serve(listener: TcpListener, script: Script, received_requests: Arc<Mutex<Vec<ReceivedRequest>>>) {
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(converse(stream, Arc::clone(&script), Arc::clone(&received_requests)));
    }
}

async fn converse(mut stream: TcpStream, script: Script, received_requests: Arc<Mutex<Vec<ReceivedRequest>>>) {
    while let Some(request) = read_request(&mut stream).await {
        received_requests.lock().expect("no holder of this lock panics").push(request.clone());
        let reply = script(&request);
        let (status, location, body) = match reply {
            ScriptedReply::Respond(status, body) => (status, String::new(), body.to_string()),
            ScriptedReply::Redirect(to) => (307, format!("location: http://{to}/v1/jobs\r\n"), "{}".into()),
            ScriptedReply::Oversized => (200, String::new(), " ".repeat(RESPONSE_BYTES_MAX + 1)),
            ScriptedReply::Drop => return,
            ScriptedReply::Hang => return std::future::pending().await,
        };
        let text = format!("HTTP/1.1 {status} X\r\n{location}content-length: {}\r\n\r\n{body}", body.len());
        if stream.write_all(text.as_bytes()).await.is_err() {
            return;
        }
    }
}

async fn read_request(stream: &mut TcpStream) -> Option<ReceivedRequest> {
    let mut bytes = Vec::new();
    let head_end = loop {
        if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
            break end + 4;
        }
        if stream.read_buf(&mut bytes).await.ok()? == 0 {
            return None;
        }
    };

    let head = String::from_utf8(bytes[..head_end].to_vec()).expect("requests are text");
    let header = |name: &str| {
        head.lines()
            .find_map(|line| line.strip_prefix(name).and_then(|rest| rest.strip_prefix(": ")))
            .map(str::to_owned)
    };

    let length: usize = header("content-length").map_or(0, |length| length.parse().unwrap());
    while bytes.len() < head_end + length {
        stream.read_buf(&mut bytes).await.ok().filter(|read| *read > 0)?;
    }
    let body = String::from_utf8(bytes[head_end..].to_vec()).expect("JSON is text");
    Some(ReceivedRequest {
        line: head.lines().next().unwrap_or("").to_owned(),
        key: header("idempotency-key"),
        forward: header("raftq-forward"),
        body,
    })
}

pub fn client(nodes: &[&MockNode]) -> Client {
    client_of(nodes.iter().map(|node| node.address.clone()).collect())
}

pub fn client_of(servers: Vec<String>) -> Client {
    // An attempt that timed out on a slow machine would consume a scripted reply.
    let options = Options { attempt: LATER, patience: Duration::from_millis(80), ..Options::new(servers) };
    Client::new(options).unwrap()
}
