//! [`RangeTable`]: locations by IPv4 and IPv6 address range. The longest prefix wins.

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::str::FromStr;

use hedgerow_protocol::Location;

use super::Subject;
use super::text::quoted;

/// A range in CIDR notation, or a single address. Host bits are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Range {
    is_ipv6: bool,
    prefix_bits: u32,
    /// The first `prefix_bits` bits of its addresses.
    prefix: u128,
}

impl Range {
    /// `None` if the address has fewer bits.
    fn around(address: IpAddr, prefix_bits: u32) -> Option<Self> {
        let bits = match address {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits(),
        };
        let host_bits = width(address).checked_sub(prefix_bits)?;
        Some(Self {
            is_ipv6: address.is_ipv6(),
            prefix_bits,
            prefix: bits.checked_shr(host_bits).unwrap_or(0),
        })
    }
}

fn width(address: IpAddr) -> u32 {
    if address.is_ipv6() { 128 } else { 32 }
}

impl FromStr for Range {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let address = address.trim_start_matches('[').trim_end_matches(']');
        let range = address.parse().ok().and_then(|address| {
            let bits = bits.map_or(Ok(width(address)), str::parse);
            Self::around(address, bits.ok()?)
        });
        range.ok_or_else(|| {
            format!(
                "{} is not an IP address, or a range such as 10.1.0.0/16 or fd00:1::/32",
                quoted(text)
            )
        })
    }
}

/// Ranges with their locations.
#[derive(Debug, Default)]
pub(crate) struct RangeTable(BTreeMap<Range, Location>);

impl RangeTable {
    /// False if the table has the range with another location.
    #[must_use]
    pub(crate) fn insert(&mut self, range: Range, location: Location) -> bool {
        *self.0.entry(range).or_insert_with(|| location.clone()) == location
    }

    /// The location of the node's advertised address; a host name is resolved first.
    pub(crate) fn locate(&self, subject: Subject<'_>) -> Result<Option<Location>, String> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let resolved = subject.address.to_socket_addrs().map_err(|error| {
            let address = quoted(subject.address);
            format!("the advertised address {address} cannot be resolved: {error}")
        })?;
        let mut found = resolved.filter_map(|address| self.find(address.ip()));
        let first = found.next();
        if found.any(|other| Some(other) != first) {
            return Err(format!(
                "{} has addresses in several locations: advertise one of them",
                quoted(subject.host())
            ));
        }
        Ok(first.cloned())
    }

    fn find(&self, address: IpAddr) -> Option<&Location> {
        let address = address.to_canonical();
        let mut lengths = (0..=width(address)).rev();
        lengths.find_map(|bits| self.0.get(&Range::around(address, bits)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snitch::location;

    #[test]
    fn the_longest_prefix_of_the_same_family_wins() {
        let mut table = RangeTable::default();
        let ranges = [
            "10.1.2.0/24",
            "10.1.9.9/16",
            "10.1.2.3",
            "0.0.0.0/0",
            "fd00:1::/32",
            "fd00:1:2::/48",
        ];
        for range in ranges {
            assert!(table.insert(range.parse().unwrap(), location("a", range).unwrap()));
        }
        for (address, expected) in [
            ("10.1.2.3:1", Some("10.1.2.3")),
            ("10.1.2.255:1", Some("10.1.2.0/24")),
            ("[::ffff:10.1.2.4]:1", Some("10.1.2.0/24")),
            ("10.1.3.0:1", Some("10.1.9.9/16")),
            ("10.2.0.0:1", Some("0.0.0.0/0")),
            ("[fd00:1:2::9]:1", Some("fd00:1:2::/48")),
            ("[fd00:1:3::9]:1", Some("fd00:1::/32")),
            ("[fd00:2::9]:1", None),
        ] {
            let found = table.locate(Subject { name: "n", address }).unwrap();
            assert_eq!(found.map(|at| at.rack).as_deref(), expected, "{address}");
        }
    }

    #[test]
    fn a_malformed_range_is_refused() {
        for text in [
            "",
            "10.1",
            "10.0.0.256",
            "10.0.0.0/33",
            "10.0.0.0/",
            "::/129",
        ] {
            assert!(text.parse::<Range>().is_err(), "{text}");
        }
    }
}
