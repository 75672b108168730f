//! A port of something in a region. While the region is dead nobody gets through: packets to it are lost, as those to a
//! region that is gone, or connections are refused.
//!
//! Linux drops whoever asks for a connection at a socket whose queue is full. So the queue of a silent port is made as
//! short as can be, and filled with a connection of our own.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::double::{Double, RegionOutages};
use crate::world::settings::Unreachable;

const BACKLOG: u32 = 1024;
/// A connection within this machine takes far less; where the queue was full already it never comes.
const FILL_TIMEOUT: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

pub struct Port {
    address: SocketAddr,
    /// Where it is, and how all regions are. None: it is in no region and always open.
    location: Option<(String, watch::Receiver<RegionOutages>)>,
    state: State,
}

enum State {
    Open(TcpListener),
    Silent {
        listener: TcpListener,
        /// The queue forgets a connection that is closed.
        _filler: Option<TcpStream>,
    },
    /// Bound, so that nobody else takes the port, and not listening.
    Refusing(TcpSocket),
    /// Between two of the others.
    Closed,
}

impl Port {
    pub fn always_open(listener: TcpListener) -> io::Result<Self> {
        Ok(Self { address: listener.local_addr()?, location: None, state: State::Open(listener) })
    }

    pub fn in_region(listener: TcpListener, double: &Double, region: &str) -> io::Result<Self> {
        let location = Some((region.to_owned(), double.regions()));
        Ok(Self { location, ..Self::always_open(listener)? })
    }

    /// The next connection that gets through.
    pub async fn accept(&mut self) -> TcpStream {
        loop {
            if let Err(error) = self.sync_with_region().await {
                tracing::warn!(%error, address = %self.address, "a port cannot follow its region");
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            let changed = async {
                let has_changed = match &mut self.location {
                    Some((_, regions)) => regions.changed().await.is_ok(),
                    None => false,
                };
                // A double that ends changes nothing any more.
                if !has_changed {
                    std::future::pending().await
                }
            };
            let State::Open(listener) = &self.state else {
                changed.await;
                continue;
            };
            tokio::select! {
                accepted = listener.accept() => if let Ok((stream, _)) = accepted { return stream },
                () = changed => {}
            }
        }
    }

    /// Becomes what the state of its region asks for.
    async fn sync_with_region(&mut self) -> io::Result<()> {
        let dead = self.location.as_mut().and_then(|(region, regions)| regions.borrow_and_update().outage_mode(region));
        let state = std::mem::replace(&mut self.state, State::Closed);
        self.state = match (dead, state) {
            (None, State::Silent { listener, .. }) => {
                SockRef::from(&listener).listen(i32::try_from(BACKLOG).unwrap_or(i32::MAX))?;
                State::Open(listener)
            }
            (None, State::Refusing(socket)) => State::Open(socket.listen(BACKLOG)?),
            (None, State::Closed) => State::Open(self.bind()?.listen(BACKLOG)?),
            (Some(Unreachable::Silent), State::Open(listener)) => self.blackhole(listener).await?,
            (Some(Unreachable::Silent), State::Refusing(socket)) => self.blackhole(socket.listen(BACKLOG)?).await?,
            (Some(Unreachable::Silent), State::Closed) => self.blackhole(self.bind()?.listen(BACKLOG)?).await?,
            (Some(Unreachable::Reset), State::Open(listener) | State::Silent { listener, .. }) => {
                drop(listener);
                State::Refusing(self.bind()?)
            }
            (Some(Unreachable::Reset), State::Closed) => State::Refusing(self.bind()?),
            (None, open @ State::Open(_)) => open,
            (Some(Unreachable::Silent), silent @ State::Silent { .. }) => silent,
            (Some(Unreachable::Reset), refusing @ State::Refusing(_)) => refusing,
        };
        Ok(())
    }

    fn bind(&self) -> io::Result<TcpSocket> {
        let socket = if self.address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(self.address)?;
        Ok(socket)
    }

    async fn blackhole(&self, listener: TcpListener) -> io::Result<State> {
        SockRef::from(&listener).listen(0)?;
        let filler = timeout(FILL_TIMEOUT, TcpStream::connect(self.address)).await;
        Ok(State::Silent { listener, _filler: filler.ok().and_then(Result::ok) })
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;
    use crate::world::{RegionState, World};

    const SILENT_FOR: Duration = Duration::from_millis(100);
    /// A lost packet is sent again after a second, then two.
    const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

    async fn dial(address: SocketAddr, within: Duration) -> Result<(), ErrorKind> {
        match timeout(within, TcpStream::connect(address)).await {
            Ok(connected) => connected.map(drop).map_err(|error| error.kind()),
            Err(_) => Err(ErrorKind::TimedOut),
        }
    }

    #[tokio::test]
    async fn a_port_of_a_dead_region_is_silent_or_refuses_and_opens_again() {
        let mut world = World::empty("1", 1, 0);
        world.regions.insert("east".to_owned(), RegionState::Up);
        let double = Double::new(world);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let mut port = Port::in_region(listener, &double, "east").expect("a port");
        tokio::spawn(async move {
            loop {
                drop(port.accept().await);
            }
        });
        for (mode, refused_with) in
            [(Unreachable::Silent, ErrorKind::TimedOut), (Unreachable::Reset, ErrorKind::ConnectionRefused)]
        {
            assert_eq!(dial(address, CONNECT_TIMEOUT).await, Ok(()));
            double.world(|world| {
                world.settings.unreachable = mode;
                world.set_region("east", RegionState::Down)
            });
            while dial(address, SILENT_FOR).await != Err(refused_with) {}
            assert_eq!(dial(address, SILENT_FOR).await, Err(refused_with), "it stays so");
            double.world(|world| world.set_region("east", RegionState::Up));
            while dial(address, CONNECT_TIMEOUT).await.is_err() {}
        }
    }
}
