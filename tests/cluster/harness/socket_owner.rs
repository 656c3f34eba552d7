//! Finds the process that opened a local TCP connection.
//!
//! The lookup asks the kernel for one socket through `sock_diag(7)`. Scanning `/proc/net/tcp` instead takes so long on
//! a machine with many connections that nodes time out and reconnect, which slows the scan further.

use std::{
    fs,
    net::{SocketAddr, SocketAddrV4, TcpStream},
    os::fd::AsRawFd,
};

use nix::{
    libc,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The size of `nlmsghdr` plus `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The offset of `inet_diag_msg::idiag_inode` in the response.
const INODE_OFFSET: usize = 84;

/// Returns the name in `/proc/PID/fd` of the other end of `accepted`, or `None` if that end is closed.
pub fn peer_socket_name(accepted: &TcpStream) -> Option<String> {
    let (SocketAddr::V4(source), SocketAddr::V4(target)) = (accepted.peer_addr().ok()?, accepted.local_addr().ok()?)
    else {
        return None;
    };
    let netlink =
        socket(AddressFamily::Netlink, SockType::Datagram, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkSockDiag)
            .expect("Linux provides sock_diag");
    send(netlink.as_raw_fd(), &request(source, target), MsgFlags::empty()).expect("the kernel accepts the request");
    let mut response = [0; 512];
    recv(netlink.as_raw_fd(), &mut response, MsgFlags::empty()).expect("the kernel responds");
    let is_found = response[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    let inode = u32::from_ne_bytes(*response[INODE_OFFSET..].first_chunk()?);
    is_found.then(|| format!("socket:[{inode}]"))
}

pub fn has_open(process: u32, socket_name: &str) -> bool {
    let files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read_link(file.path()).ok()).any(|link| link.as_os_str() == socket_name)
}

fn request(source: SocketAddrV4, target: SocketAddrV4) -> Vec<u8> {
    let (sequence_and_pid, address_padding, any_interface) = ([0; 8], [0; 12], [0; 4]);
    let (all_states, no_cookie) = ([0xff; 4], [0xff; 8]);
    let fields: [&[u8]; 14] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_pid,
        &[libc::AF_INET as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &all_states,
        &source.port().to_be_bytes(),
        &target.port().to_be_bytes(),
        &source.ip().octets(),
        &address_padding,
        &target.ip().octets(),
        &address_padding,
        &any_interface,
        &no_cookie,
    ];
    fields.concat()
}
