//! The three rtnetlink requests that a virtual address needs (rtnetlink(7)). Blocking.

use std::io::{self, Read};
use std::net::IpAddr;
use std::time::Duration;

use hedgerow_env::VirtualAddress;
use socket2::{Domain, Socket, Type};

use super::packets::octets;

const HEADER_BYTES: usize = 16;
/// The size of `struct ifinfomsg`.
const LINK_BYTES: usize = 16;
/// The kernel's own limit on one message, unless it lists virtual functions.
const REPLY_BYTES: usize = 32 << 10;
/// The kernel answers within the call that sends; this only bounds the unforeseen.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

// Of <linux/netlink.h>, <linux/rtnetlink.h>, <linux/if_link.h> and <linux/if_addr.h>, in the
// widths that they have on the wire.
const NLMSG_ERROR: u16 = 2;
const RTM_GETLINK: u16 = 18;
const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_ACK: u16 = 0x4;
const NLM_F_REPLACE: u16 = 0x100;
const NLM_F_CREATE: u16 = 0x400;
const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFA_LOCAL: u16 = 2;
const IFA_CACHEINFO: u16 = 6;
const IFA_F_NODAD: u8 = 0x2;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;

/// A network interface.
pub(super) struct Link {
    pub(super) index: u32,
    /// It is up, and has a carrier.
    pub(super) is_running: bool,
    /// Its Ethernet address, if it has one.
    pub(super) mac: Option<[u8; 6]>,
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> io::Result<[u8; N]> {
    let found = bytes.get(at..).and_then(<[u8]>::first_chunk).copied();
    found.ok_or_else(|| io::Error::other("short netlink reply"))
}

fn put_attribute(message: &mut Vec<u8>, kind: u16, value: &[u8]) {
    let length = u16::try_from(4 + value.len()).expect("attributes are short");
    message.extend([&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat());
    message.resize(message.len().next_multiple_of(4), 0);
}

fn attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(field(attributes, 0).ok()?));
        let value = attributes.get(4..length)?;
        if field(attributes, 2).ok()? == kind.to_ne_bytes() {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

/// Sends one request, and returns the body of the reply.
fn request(kind: u16, flags: u16, body: &[u8]) -> io::Result<Vec<u8>> {
    let mut socket = Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, None)?;
    socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
    let length = u32::try_from(HEADER_BYTES + body.len()).expect("requests are short");
    let (kind, flags) = (kind.to_ne_bytes(), (flags | NLM_F_REQUEST).to_ne_bytes());
    socket.send(&[&length.to_ne_bytes()[..], &kind, &flags, &[0; 8], body].concat())?;
    let mut reply = vec![0; REPLY_BYTES];
    let received = socket.read(&mut reply)?;
    reply.truncate(received);
    let code = i32::from_ne_bytes(field(&reply, HEADER_BYTES)?);
    if field(&reply, 4)? == NLMSG_ERROR.to_ne_bytes() && code != 0 {
        return Err(io::Error::from_raw_os_error(-code));
    }
    Ok(reply.split_off(HEADER_BYTES))
}

pub(super) fn link(name: &str) -> io::Result<Link> {
    if name.len() >= libc::IFNAMSIZ {
        return Err(io::Error::from_raw_os_error(libc::ENODEV));
    }
    let mut body = vec![0; LINK_BYTES];
    put_attribute(&mut body, IFLA_IFNAME, &[name.as_bytes(), &[0]].concat());
    let reply = request(RTM_GETLINK, 0, &body)?;
    let mac = (reply.get(LINK_BYTES..)).and_then(|all| attribute(all, IFLA_ADDRESS));
    Ok(Link {
        index: u32::from_ne_bytes(field(&reply, 4)?),
        is_running: i32::from_ne_bytes(field(&reply, 8)?) & libc::IFF_RUNNING != 0,
        mac: mac.and_then(|mac| mac.try_into().ok()),
    })
}

fn address_message(link: &Link, address: &VirtualAddress) -> Vec<u8> {
    // Duplicate address detection would take a second, and may find the former holder.
    let (family, flags) = match address.ip {
        IpAddr::V4(_) => (AF_INET, 0),
        IpAddr::V6(_) => (AF_INET6, IFA_F_NODAD),
    };
    let mut body = vec![family, address.prefix_length, flags, 0];
    body.extend(link.index.to_ne_bytes());
    put_attribute(&mut body, IFA_LOCAL, &octets(address.ip));
    body
}

/// Adds the address, or prolongs it. The kernel removes it after `lifetime`, rounded up to seconds.
pub(super) fn add(link: &Link, address: &VirtualAddress, lifetime: Duration) -> io::Result<()> {
    let valid = u32::try_from(lifetime.as_millis().div_ceil(1000)).unwrap_or(u32::MAX);
    let mut body = address_message(link, address);
    // It is never preferred, so that the host's own IPv6 connections do not start from it.
    let lifetimes = [0, valid.max(1), 0, 0].map(u32::to_ne_bytes);
    put_attribute(&mut body, IFA_CACHEINFO, lifetimes.as_flattened());
    request(RTM_NEWADDR, NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE, &body).map(drop)
}

/// Removes the address, if the interface has it.
pub(super) fn remove(link: &Link, address: &VirtualAddress) -> io::Result<()> {
    match request(RTM_DELADDR, NLM_F_ACK, &address_message(link, address)) {
        Err(error) if error.kind() != io::ErrorKind::AddrNotAvailable => Err(error),
        _ => Ok(()),
    }
}
