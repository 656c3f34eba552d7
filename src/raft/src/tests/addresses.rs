//! Peer addresses that stay free while their node is stopped.

use std::{
    net::Ipv4Addr,
    sync::atomic::{AtomicU16, Ordering},
};

use tokio::net::TcpListener;

/// Below the range from which the kernel assigns ports.
static NEXT_PORT: AtomicU16 = AtomicU16::new(21_000);

/// Returns a listener and its address. The host is unique to this process, which never uses a port twice.
pub async fn new_listener() -> (TcpListener, String) {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let host = Ipv4Addr::new(127, high | 128, middle, low);
    // Another program can occupy a port on all addresses.
    for _ in 0..100 {
        let address = format!("{host}:{}", NEXT_PORT.fetch_add(1, Ordering::Relaxed));
        if let Ok(listener) = TcpListener::bind(&address).await {
            return (listener, address);
        }
    }
    panic!("cannot listen on {host}");
}
