//! Finds the process that opened a local TCP connection.
//!
//! The lookup asks the kernel for one socket through `sock_diag(7)`. Scanning `/proc/net/tcp` instead takes so long on
//! a machine with many connections that nodes time out and reconnect, which slows the scan further.

use std::{fs, net::TcpStream};

use raftq_common::net::socket_inode;

/// Returns the name in `/proc/PID/fd` of the other end of `accepted`, or `None` if that end is closed.
pub fn peer_socket_name(accepted: &TcpStream) -> Option<String> {
    let source = accepted.peer_addr().ok()?;
    let target = accepted.local_addr().ok()?;
    let inode = socket_inode(source, target).expect("Linux provides sock_diag")?;
    Some(format!("socket:[{inode}]"))
}

pub fn has_open(process: u32, socket_name: &str) -> bool {
    let files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read_link(file.path()).ok()).any(|link| link.as_os_str() == socket_name)
}
