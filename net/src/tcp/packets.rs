//! The packets with which a host announces that an address has moved to it. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

const TCP: u8 = 6;

pub(super) fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

/// A gratuitous ARP request (RFC 5227 2.3), without its Ethernet header.
pub(super) fn arp_announcement(mac: [u8; 6], ip: Ipv4Addr) -> Vec<u8> {
    // Ethernet, IPv4, their address lengths, and the operation.
    let head = [0, 1, 8, 0, 6, 4, 0, 1];
    [&head[..], &mac, &ip.octets(), &[0; 6], &ip.octets()].concat()
}

/// An unsolicited neighbour advertisement (RFC 4861 7.2.6). The kernel fills in the checksum.
pub(super) fn neighbour_advertisement(mac: [u8; 6], ip: Ipv6Addr) -> Vec<u8> {
    // The type, and the override flag. The option is the target's link-layer address.
    let head = [136, 0, 0, 0, 0x20, 0, 0, 0];
    [&head[..], &ip.octets(), &[2, 1], &mac].concat()
}

/// A *tickle ACK*: a TCP segment outside the connection's window. The peer answers with a valid
/// acknowledgement (RFC 9293 3.10.7.4), and a host that does not know the connection resets it.
pub(super) fn tickle(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let (from, to) = (local.port().to_be_bytes(), remote.port().to_be_bytes());
    // Five words of header, the ACK flag, a window, the checksum and the urgent pointer.
    let mut segment = [&from[..], &to, &[0; 8], &[0x50, 0x10, 4, 0, 0, 0, 0, 0]].concat();
    // The pseudo-headers of IPv4 and IPv6 differ only in zeros and in their order.
    let (source, destination) = (octets(local.ip()), octets(remote.ip()));
    let sum = checksum(&[&source[..], &destination, &[0, TCP, 0, 20], &segment].concat());
    segment[16..18].copy_from_slice(&sum.to_be_bytes());
    segment
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.as_chunks::<2>().0.iter();
    !words.fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_that_of_the_example_in_rfc_1071() {
        let bytes = [0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7];
        assert_eq!(checksum(&bytes), !0xddf2);
    }
}
