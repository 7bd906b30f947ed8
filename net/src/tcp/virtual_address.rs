//! Sets and announces a virtual address on Linux. Needs `CAP_NET_ADMIN` and `CAP_NET_RAW`.
//!
//! Invariant: the address has a lifetime, so a host whose process dies or hangs loses it.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};

use hedgerow_env::{AddressAction, BoxFuture, NetworkError, VirtualAddress};
use socket2::{Domain, Protocol, SockAddr, SockAddrStorage, Socket, Type};
use tokio::runtime::Handle;

use super::netlink::{self, Link};
use super::packets;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const AF_PACKET: u16 = 17;
const ETH_P_ARP: u16 = 0x0806;

pub(super) fn act(
    runtime: &Handle,
    address: VirtualAddress,
    action: AddressAction,
) -> BoxFuture<'static, Result<(), NetworkError>> {
    let name = format!("{} on {}", address.ip, address.interface);
    let (answer, answered) = tokio::sync::oneshot::channel();
    drop(runtime.spawn_blocking(move || {
        // Closing a packet socket takes the kernel tens of milliseconds, so the answer goes first.
        let mut open = Vec::new();
        drop(answer.send(perform(&address, &action, &mut open)));
    }));
    Box::pin(async move {
        let result = answered.await.map_err(io::Error::other).flatten();
        result.map_err(|error| NetworkError::BadAddress {
            address: name,
            reason: match error.kind() {
                io::ErrorKind::PermissionDenied => {
                    format!("{error}; the process needs CAP_NET_ADMIN and CAP_NET_RAW")
                }
                _ => error.to_string(),
            },
        })
    })
}

fn perform(
    address: &VirtualAddress,
    action: &AddressAction,
    open: &mut Vec<Socket>,
) -> io::Result<()> {
    let link = netlink::link(&address.interface)?;
    match action {
        AddressAction::Check | AddressAction::Hold(_) if !link.is_running => {
            Err(io::Error::other("the link is down"))
        }
        AddressAction::Check => Ok(()),
        AddressAction::Hold(lifetime) => netlink::add(&link, address, *lifetime),
        AddressAction::Release => {
            netlink::remove(&link, address)?;
            // A standby finds out now, and not at a failover, that it could not announce.
            raw_socket(address.ip, Protocol::TCP).map(drop)
        }
        AddressAction::Announce(connections) => {
            if let Some(mac) = link.mac {
                open.push(announce(&link, mac, address.ip)?);
            }
            tickle(address.ip, connections)
        }
    }
}

fn raw_socket(ip: IpAddr, protocol: Protocol) -> io::Result<Socket> {
    let domain = Domain::for_address(SocketAddr::new(ip, 0));
    Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))
}

fn announce(link: &Link, mac: [u8; 6], ip: IpAddr) -> io::Result<Socket> {
    let (socket, packet, to) = match ip {
        IpAddr::V4(ip) => {
            let socket = Socket::new(Domain::PACKET, Type::DGRAM.nonblocking(), None)?;
            let packet = packets::arp_announcement(mac, ip);
            (socket, packet, arp_broadcast(link))
        }
        IpAddr::V6(target) => {
            let socket = raw_socket(ip, Protocol::ICMPV6)?;
            socket.bind(&SocketAddr::new(ip, 0).into())?;
            // Neighbours ignore any other hop limit (RFC 4861 7.1.2).
            socket.set_multicast_hops_v6(255)?;
            let to = SocketAddrV6::new(ALL_NODES, 0, 0, link.index).into();
            (socket, packets::neighbour_advertisement(mac, target), to)
        }
    };
    socket.send_to(&packet, &to)?;
    Ok(socket)
}

#[expect(unsafe_code, reason = "socket2 has no type for link-layer addresses")]
fn arp_broadcast(link: &Link) -> SockAddr {
    let mut storage = SockAddrStorage::zeroed();
    let length = storage.size_of();
    // SAFETY: `sockaddr_ll` is a socket address, which fits the storage and is valid when zeroed.
    let address = unsafe { storage.view_as::<libc::sockaddr_ll>() };
    address.sll_family = AF_PACKET;
    address.sll_protocol = ETH_P_ARP.to_be();
    address.sll_ifindex = link.index.cast_signed();
    address.sll_halen = 6;
    address.sll_addr[..6].fill(0xff);
    // SAFETY: all `length` bytes are initialised, as an address of the family that they name.
    unsafe { SockAddr::new(storage, length) }
}

fn tickle(ip: IpAddr, connections: &[(SocketAddr, SocketAddr)]) -> io::Result<()> {
    let socket = raw_socket(ip, Protocol::TCP)?;
    socket.bind(&SocketAddr::new(ip, 0).into())?;
    for (local, remote) in connections.iter().filter(|(local, _)| local.ip() == ip) {
        let to = SocketAddr::new(remote.ip(), 0).into();
        // A client without a route must not keep the others waiting, and announcements repeat.
        let _sent_or_lost = socket.send_to(&packets::tickle(*local, *remote), &to);
    }
    Ok(())
}
