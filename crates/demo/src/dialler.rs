//! Who opened a connection to us: found by the inode of its socket among the open files of processes we started. So one
//! address can behave differently for each of them, as a network does.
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
use netlink_sys::{Socket, SocketAddr as Kernel};

/// Of one socket without extensions; longer answers are cut off, which their header shows.
const ANSWER_BYTES: usize = 4096;
/// Any socket between these addresses.
const NO_COOKIE: [u8; 8] = [0xff; 8];

/// Name and process id of each process that may dial, as it runs now.
#[derive(Clone, Debug, Default)]
pub struct Diallers(Arc<Mutex<Vec<(String, u32)>>>);

impl Diallers {
    pub fn know(&self, processes: Vec<(String, u32)>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = processes;
    }

    /// The process whose socket `from` is; an empty name if it is none of them. `None`: it is closed already.
    pub async fn identify(&self, from: SocketAddr, to: SocketAddr) -> Option<String> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        tokio::task::spawn_blocking(move || look(known, from, to)).await.ok()?
    }
}

fn look(known: Vec<(String, u32)>, from: SocketAddr, to: SocketAddr) -> Option<String> {
    let inode = inode(from, to).inspect_err(|error| tracing::warn!(%error, "who dialled is not known")).ok()??;
    let socket = format!("socket:[{inode}]");
    let own = known.into_iter().find(|(_, pid)| owns(*pid, &socket));
    Some(own.map(|(name, _)| name).unwrap_or_default())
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
    socket.connect(&Kernel::new(0, 0))?;
    socket.send(&bytes, 0)?;
    let mut answer = Vec::with_capacity(ANSWER_BYTES);
    socket.recv(&mut answer, 0)?;
    let answer = NetlinkMessage::<SockDiagMessage>::deserialize(&answer).map_err(io::Error::other)?;
    Ok(if let NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) = answer.payload {
        Some(found.header.inode).filter(|inode| *inode != 0)
    } else {
        None
    })
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_connection_is_known_by_the_process_that_opened_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let to = listener.local_addr().expect("bound");
        let _dialling = TcpStream::connect(to).await.expect("connected");
        let (_accepted, from) = listener.accept().await.expect("accepted");
        let diallers = Diallers::default();
        assert_eq!(diallers.identify(from, to).await.as_deref(), Some(""), "nobody is known yet");
        diallers.know(vec![("us".to_owned(), std::process::id())]);
        assert_eq!(diallers.identify(from, to).await.as_deref(), Some("us"));
    }
}
