//! The response to a plaintext request on a port that requires TLS.

use std::time::Duration;

use raftq_api::{ErrorBody, ErrorEnvelope, status_of};
use raftq_types::error_code::ErrorCode;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

const CODE: &str = ErrorCode::TlsRequired.as_str();
/// How long the client has to read the response. Closing the connection while part of the request is unread would make
/// the client lose the response.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const UNREAD_BYTES_MAX: u64 = 1 << 20;

pub async fn reject_plaintext(mut stream: TcpStream) {
    let respond = async {
        stream.write_all(response_text().as_bytes()).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(UNREAD_BYTES_MAX), &mut tokio::io::sink()).await
    };
    // The client may have disconnected or may never complete the request. Neither case needs handling.
    _ = timeout(READ_TIMEOUT, respond).await;
}

fn response_text() -> String {
    let error = ErrorBody::new(CODE, "this port requires TLS; use https://");
    let body = serde_json::to_string(&ErrorEnvelope { error }).expect("texts are JSON");
    let head = "upgrade: TLS/1.3\r\nconnection: upgrade, close\r\ncontent-type: application/json";
    let status = status_of(CODE);
    let length = body.len();
    format!("HTTP/1.1 {status} Upgrade Required\r\n{head}\r\ncontent-length: {length}\r\n\r\n{body}")
}
