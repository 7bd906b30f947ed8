//! [`Peer`]: what a gateway knows about a client, for LUN masking.

use std::net::{IpAddr, SocketAddr};

/// A client as access rules see it. A rule about a part that is unknown does not match.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peer {
    /// Its iSCSI initiator name or host NQN, in lower case; `None` in a protocol without names.
    pub initiator: Option<String>,
    /// The source address of its connection.
    pub address: Option<IpAddr>,
}

impl Peer {
    /// A nameless client at `address`, which is an IP address with or without a port. An IPv4
    /// client has the same address whether an IPv4 or a dual-stack socket accepted it.
    #[must_use]
    pub fn at(address: &str) -> Self {
        let with_port = address.parse().map(|socket: SocketAddr| socket.ip());
        let without_zone = address.split_once('%').map_or(address, |(host, _)| host);
        let address = with_port.or_else(|_| without_zone.parse::<IpAddr>());
        Self {
            initiator: None,
            address: address.ok().map(|address| address.to_canonical()),
        }
    }

    /// The same client with an initiator name. iSCSI names compare without case (RFC 3722).
    #[must_use]
    pub fn named(self, initiator: &str) -> Self {
        Self {
            initiator: Some(initiator.to_ascii_lowercase()),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_address_gives_the_same_peer() {
        for (text, address) in [
            ("192.0.2.1", "192.0.2.1"),
            ("192.0.2.1:3260", "192.0.2.1"),
            ("[::ffff:192.0.2.1]:3260", "192.0.2.1"),
            ("[fe80::1%2]:3260", "fe80::1"),
            ("fe80::1%2", "fe80::1"),
        ] {
            assert_eq!(Peer::at(text).address, Some(address.parse().unwrap()));
        }
        assert_eq!(Peer::at("host:3260").address, None);
    }
}
