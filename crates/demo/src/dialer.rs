//! Identifies the process that opened a connection, by finding the socket's inode among the open files of our child
//! processes. One address can then behave differently for each of them, as a network does.
//!
//! The kernel is asked for the one socket. Its table of all of them (/proc/net/tcp) takes tens of milliseconds to read.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use netlink_packet_core::{NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET, IPPROTO_TCP};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use netlink_sys::{Socket, SocketAddr as NetlinkAddr};

/// Of one socket without extensions; longer answers are cut off, which their header shows.
const RESPONSE_BYTES: usize = 4096;
/// Any socket between these addresses.
const NO_COOKIE: [u8; 8] = [0xff; 8];

/// Name and process id of each process that may dial, as it runs now.
#[derive(Clone, Debug, Default)]
pub struct DialerRegistry(Arc<Mutex<Vec<(String, u32)>>>);

impl DialerRegistry {
    pub fn set_processes(&self, processes: Vec<(String, u32)>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = processes;
    }

    /// The process whose socket `from` is; an empty name if it is none of them. `None`: it is closed already.
    pub async fn identify(&self, from: SocketAddr, to: SocketAddr) -> Option<String> {
        let processes = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        tokio::task::spawn_blocking(move || find_owner(processes, from, to)).await.ok()?
    }
}

fn find_owner(processes: Vec<(String, u32)>, from: SocketAddr, to: SocketAddr) -> Option<String> {
    let inode = inode(from, to)
        .inspect_err(|error| tracing::warn!(%error, "cannot identify the process that connected"))
        .ok()??;
    let socket = format!("socket:[{inode}]");
    let owner = processes.into_iter().find(|(_, pid)| owns(*pid, &socket));
    Some(owner.map(|(name, _)| name).unwrap_or_default())
}

fn owns(pid: u32, socket: &str) -> bool {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten();
    files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok()).any(|link| link.as_os_str() == socket)
}

/// Of an open socket; a closed one has none any more.
fn inode(from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
    let socket_id = SocketId {
        source_port: from.port(),
        destination_port: to.port(),
        source_address: from.ip(),
        destination_address: to.ip(),
        interface_id: 0,
        cookie: NO_COOKIE,
    };
    let (extensions, states) = (ExtensionFlags::empty(), StateFlags::all());
    let request = InetRequest { family: AF_INET, protocol: IPPROTO_TCP, extensions, states, socket_id };
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST;
    let mut message = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);

    let socket = Socket::new(NETLINK_SOCK_DIAG)?;
    socket.connect(&NetlinkAddr::new(0, 0))?;
    socket.send(&bytes, 0)?;
    let mut response = Vec::with_capacity(RESPONSE_BYTES);
    socket.recv(&mut response, 0)?;
    let response = NetlinkMessage::<SockDiagMessage>::deserialize(&response).map_err(io::Error::other)?;
    Ok(if let NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(socket_info)) = response.payload {
        Some(socket_info.header.inode).filter(|inode| *inode != 0)
    } else {
        None
    })
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_connection_is_identified_by_the_process_that_opened_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let to = listener.local_addr().expect("bound");
        let _dialling = TcpStream::connect(to).await.expect("connected");
        let (_accepted, from) = listener.accept().await.expect("accepted");
        let dialers = DialerRegistry::default();
        assert_eq!(dialers.identify(from, to).await.as_deref(), Some(""), "nobody is known yet");
        dialers.set_processes(vec![("us".to_owned(), std::process::id())]);
        assert_eq!(dialers.identify(from, to).await.as_deref(), Some("us"));
    }
}
