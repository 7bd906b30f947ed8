//! Who may use a disk and how fast: LUN masking, CHAP, QoS limits and dedicated proxies. Level 4.
//!
//! Invariants: every rule that is set must hold, so a host needs a listed name *and* a listed
//! address; a protocol without names or CHAP, such as NBD, cannot open a disk that demands either;
//! `Debug` shows no secret.
//! Does not: enforce anything. The gateways do, from the [`DiskEntries`] that their node polls.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use hedgerow_env::{NodeId, TenantId};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    CLIENT_NAME_BYTES_MAX, CodecError, DiskEntries, DiskEntry, Extensions, decode, encode,
    is_wrapped_secret,
};

/// Most initiator names of one disk.
pub const INITIATORS_MAX: usize = 64;
/// Limit on a disk's initiator names together. With the other limits, its rules fit the 4 KiB of a
/// record's extensions.
pub const INITIATORS_BYTES_MAX: usize = 2048;
/// Most IP ranges of one disk.
pub const IP_RANGES_MAX: usize = 32;
/// Lengths of a CHAP secret in bytes. RFC 7143 9.2.1 asks for at least 96 bits.
pub const DISK_CHAP_SECRET_BYTES: std::ops::RangeInclusive<usize> = 12..=255;
/// The longest of those, wrapped: its seal in base64, after the number of a key.
const WRAPPED_CHAP_SECRET_BYTES_MAX: usize = 412;
/// Lowest limit on IOPS: below it, a host's queue would outlast its command time-out.
pub const QOS_IOPS_MIN: u64 = 10;
/// Lowest limit on bandwidth, for the same reason.
pub const QOS_BYTES_PER_SECOND_MIN: u64 = 1 << 20;
/// Highest value of either limit, which keeps the arithmetic of a token bucket far from overflow.
pub const QOS_LIMIT_MAX: u64 = 1 << 40;

/// The field of a [`DiskEntry`] that holds the envelope [`AccessRules`].
pub const TAG_ACCESS_RULES: u16 = 1;
/// The field of [`DiskEntries`] that holds the envelope [`DedicatedProxies`].
pub const TAG_DEDICATED_PROXIES: u16 = 1;

/// The rules of one disk. The default lets everybody in, without limits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRules {
    /// The iSCSI initiator names and NVMe host NQNs that may use the disk, in lower case; empty
    /// for any.
    pub initiators: Vec<String>,
    /// The addresses that may use the disk; empty for any.
    pub ip_ranges: Vec<IpRange>,
    /// What an initiator must prove. It replaces the CHAP configuration of the node.
    pub chap: Option<DiskChap>,
    /// What the target proves to an initiator that asks. Only beside `chap`.
    pub mutual_chap: Option<DiskChap>,
    /// How fast the disk may be used.
    pub qos: QosLimits,
    /// Later fields: [`TAG_EXPORTS`](crate::TAG_EXPORTS), [`TAG_CLOSED`](crate::TAG_CLOSED),
    /// [`TAG_HOST_LOGINS`](crate::TAG_HOST_LOGINS).
    pub extensions: Extensions,
}

impl AccessRules {
    /// Whether a host may see and open the disk. A named host must still pass its protocol's login.
    /// `initiator` is `None` for a client that has neither a name nor a login.
    #[must_use]
    pub fn allows(&self, initiator: Option<&str>, address: IpAddr) -> bool {
        let names = &self.initiators;
        let is_named = match initiator {
            Some(name) => names.is_empty() || names.iter().any(|n| n.eq_ignore_ascii_case(name)),
            None => !self.needs_iscsi() && !self.has_logins(),
        };
        is_named && self.allows_address(address)
    }

    pub(crate) fn allows_address(&self, address: IpAddr) -> bool {
        let ranges = &self.ip_ranges;
        let is_in_range = ranges.is_empty() || ranges.iter().any(|range| range.contains(address));
        is_in_range && !self.is_closed()
    }

    /// Whether the rules demand an initiator name or CHAP. NBD and NFS have neither.
    #[must_use]
    pub fn needs_iscsi(&self) -> bool {
        !self.initiators.is_empty() || self.chap.is_some()
    }

    /// Whether a listed name is that of an NVMe host, which needs [`crate::LEVEL_NVME`].
    #[must_use]
    pub fn has_host_nqn(&self) -> bool {
        let is_nqn = |name: &String| name.to_ascii_lowercase().starts_with("nqn.");
        self.initiators.iter().any(is_nqn)
    }

    /// Checks every field.
    ///
    /// # Errors
    /// A sentence that names the field and what is allowed. It never quotes a secret.
    pub fn check(&self) -> Result<(), String> {
        let name_bytes: usize = self.initiators.iter().map(String::len).sum();
        if self.initiators.len() > INITIATORS_MAX || name_bytes > INITIATORS_BYTES_MAX {
            return Err(format!(
                "a disk allows at most {INITIATORS_MAX} initiator names, of \
                 {INITIATORS_BYTES_MAX} bytes together; use IP ranges or CHAP for more hosts"
            ));
        }
        for name in &self.initiators {
            check_initiator_name(name)?;
        }
        if self.ip_ranges.len() > IP_RANGES_MAX {
            return Err(format!("a disk allows at most {IP_RANGES_MAX} IP ranges"));
        }
        if self.ip_ranges.iter().any(|range| range.net().is_none()) {
            return Err("an IP range has a prefix that is longer than its address".into());
        }
        for chap in self.chap.iter().chain(&self.mutual_chap) {
            chap.check()?;
        }
        match (&self.chap, &self.mutual_chap) {
            (None, Some(_)) => return Err("mutual CHAP needs CHAP as well".into()),
            // RFC 7143 9.2.1: a shared secret would allow a reflection attack.
            (Some(chap), Some(mutual)) if chap.secret == mutual.secret => {
                return Err("the secrets of CHAP and mutual CHAP must differ".into());
            }
            _ => {}
        }
        if self.has_unknown_fields() {
            return Err("the access rules have fields that this release does not know".into());
        }
        self.check_scsi()?;
        self.logins().unwrap_or_default().check_for_disk()?;
        self.check_size()?;
        self.qos.check()
    }
}

/// Checks the form of an iSCSI initiator name (RFC 7143 4.2.7) or an NVMe host NQN.
///
/// # Errors
/// A sentence that says what is allowed.
pub fn check_initiator_name(name: &str) -> Result<(), String> {
    if name.len() > CLIENT_NAME_BYTES_MAX {
        return Err(format!(
            "an initiator name has at most {CLIENT_NAME_BYTES_MAX} bytes"
        ));
    }
    let lower = name.to_ascii_lowercase();
    let has_type =
        (["iqn.", "eui.", "naa.", "nqn."].iter()).any(|prefix| lower.starts_with(*prefix));
    // The RFC has no underscore, but hosts derive their names from host names that do.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:_".contains(&byte);
    if !has_type || name.len() == 4 || !name.bytes().all(is_plain) {
        return Err(format!(
            "initiator name {name:?}: use a name such as iqn.2004-10.com.example:host1, which \
             starts with iqn., eui. or naa. (nqn. for an NVMe host) and has only letters, digits, \
             '-', '.', ':' and '_'"
        ));
    }
    Ok(())
}

/// A CHAP user and its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskChap {
    /// The name that is sent as `CHAP_N`.
    pub user: String,
    /// The secret. The root may hold it [wrapped](crate::HasSecrets).
    pub secret: String,
}

impl DiskChap {
    fn check(&self) -> Result<(), String> {
        let is_graphic = self.user.bytes().all(|byte| byte.is_ascii_graphic());
        if !(1..=CLIENT_NAME_BYTES_MAX).contains(&self.user.len()) || !is_graphic {
            return Err(format!(
                "a CHAP user has 1 to {CLIENT_NAME_BYTES_MAX} ASCII characters, without spaces"
            ));
        }
        if is_wrapped_secret(&self.secret) && self.secret.len() <= WRAPPED_CHAP_SECRET_BYTES_MAX {
            return Ok(());
        }
        let has_control = self.secret.contains(char::is_control);
        if !DISK_CHAP_SECRET_BYTES.contains(&self.secret.len()) || has_control {
            return Err(format!(
                "a CHAP secret has {} to {} bytes, without control characters",
                DISK_CHAP_SECRET_BYTES.start(),
                DISK_CHAP_SECRET_BYTES.end()
            ));
        }
        Ok(())
    }
}

impl fmt::Debug for DiskChap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (formatter.debug_struct("DiskChap"))
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// A range of IP addresses. An IPv4-mapped IPv6 address counts as its IPv4 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IpRange {
    network: IpAddr,
    prefix_bits: u8,
}

impl IpRange {
    /// Whether `address` lies within the range.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.net().is_some_and(|net| net.contains(&address))
    }

    /// Its first address.
    #[must_use]
    pub const fn network(&self) -> IpAddr {
        self.network
    }

    /// The length of its prefix: the longer, the narrower the range.
    #[must_use]
    pub const fn prefix_bits(&self) -> u8 {
        self.prefix_bits
    }

    /// `None` if a peer sent a prefix that is too long.
    fn net(&self) -> Option<IpNet> {
        IpNet::new(self.network, self.prefix_bits).ok()
    }
}

impl FromStr for IpRange {
    type Err = String;

    /// Parses `10.0.0.0/24`, `fd00::/8` or a single address.
    fn from_str(text: &str) -> Result<Self, String> {
        let single = || text.parse::<IpAddr>().ok().map(IpNet::from);
        let Some(net) = text.parse::<IpNet>().ok().or_else(single) else {
            let text: String = text.chars().take(64).collect();
            return Err(format!(
                "IP range {text:?}: use an address or a range such as 10.0.0.0/24 or fd00::/8"
            ));
        };
        // Such as 10.0.0.5/8, which would let in far more than the host that was meant.
        if net.addr() != net.network() {
            return Err(format!(
                "IP range {text:?} has host bits set: use {} for the range, or {} for the host",
                net.trunc(),
                net.addr()
            ));
        }
        let network = net.addr().to_canonical();
        // A mapped network without host bits has a prefix of at least 96.
        let mapped_bits = if network == net.addr() { 0 } else { 96 };
        Ok(Self {
            network,
            prefix_bits: net.prefix_len() - mapped_bits,
        })
    }
}

impl fmt::Display for IpRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.network, self.prefix_bits)
    }
}

/// Limits on the reads and writes of one disk together; `None` is no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QosLimits {
    /// Requests a second.
    pub iops: Option<u64>,
    /// Bytes a second.
    pub bytes_per_second: Option<u64>,
}

impl crate::DiskEntry {
    /// The lower of its own speed limits and its owner's; `None` if neither has any.
    #[must_use]
    pub fn speed_limits(&self) -> Option<QosLimits> {
        let own = self.access_rules().ok()?.qos;
        Some(own.and(self.owner_terms().limits)).filter(QosLimits::has_any)
    }
}

impl QosLimits {
    /// Checks both limits.
    ///
    /// # Errors
    /// A sentence that says what is allowed.
    pub fn check(&self) -> Result<(), String> {
        let outside = |limit: Option<u64>, lowest: u64| {
            limit.filter(|limit| !(lowest..=QOS_LIMIT_MAX).contains(limit))
        };
        if let Some(iops) = outside(self.iops, QOS_IOPS_MIN) {
            return Err(format!("IOPS limit {iops}: use {QOS_IOPS_MIN} to 2^40"));
        }
        if let Some(bytes) = outside(self.bytes_per_second, QOS_BYTES_PER_SECOND_MIN) {
            return Err(format!(
                "bandwidth limit of {bytes} bytes a second: use 1 MiB to 1 TiB"
            ));
        }
        Ok(())
    }

    /// Whether either limit is set.
    #[must_use]
    pub fn has_any(&self) -> bool {
        *self != Self::default()
    }

    /// The lower of each limit here and in `other`.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let lower = |own: Option<u64>, other| own.into_iter().chain(other).min();
        Self {
            iops: lower(self.iops, other.iops),
            bytes_per_second: lower(self.bytes_per_second, other.bytes_per_second),
        }
    }

    /// Whether neither limit is higher than that of `other`.
    #[must_use]
    pub fn is_within(&self, other: &Self) -> bool {
        let within = |own: Option<u64>, other: Option<u64>| {
            own.unwrap_or(u64::MAX) <= other.unwrap_or(u64::MAX)
        };
        within(self.iops, other.iops) && within(self.bytes_per_second, other.bytes_per_second)
    }
}

/// Each tenant that has dedicated proxies, with those of them that are nodes of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DedicatedProxies(pub Vec<(TenantId, Vec<NodeId>)>);

impl DedicatedProxies {
    /// Whether `node` may export the disks of `tenant`. A tenant with dedicated proxies is served
    /// only by those, and they serve only the tenants that name them.
    #[must_use]
    pub fn serves(&self, node: NodeId, tenant: TenantId) -> bool {
        match self.0.iter().find(|(owner, _)| *owner == tenant) {
            Some((_, nodes)) => nodes.contains(&node),
            None => !self.0.iter().any(|(_, nodes)| nodes.contains(&node)),
        }
    }
}

impl DiskEntry {
    /// The disk's rules.
    ///
    /// # Errors
    /// They cannot be read: the disk must not be exported.
    pub fn access_rules(&self) -> Result<AccessRules, CodecError> {
        let field = self.extensions.get(TAG_ACCESS_RULES);
        field.map_or_else(|| Ok(AccessRules::default()), decode)
    }

    /// Adds the rules to an entry that has none. The default ones take no space.
    pub fn set_access_rules(&mut self, rules: &AccessRules) {
        if *rules != AccessRules::default() {
            self.extensions
                .set(TAG_ACCESS_RULES, encode(rules).to_vec());
        }
    }
}

impl DiskEntries {
    /// Which nodes are dedicated to which tenants.
    ///
    /// # Errors
    /// That cannot be read: no disk must be exported.
    pub fn dedicated_proxies(&self) -> Result<DedicatedProxies, CodecError> {
        let field = self.extensions.get(TAG_DEDICATED_PROXIES);
        field.map_or_else(|| Ok(DedicatedProxies::default()), decode)
    }

    /// Adds the dedicated proxies to a list that has none.
    pub fn set_dedicated_proxies(&mut self, proxies: &DedicatedProxies) {
        if !proxies.0.is_empty() {
            (self.extensions).set(TAG_DEDICATED_PROXIES, encode(proxies).to_vec());
        }
    }
}

envelope! { AccessRules = 96 v 1, DedicatedProxies = 97 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "iqn.2004-10.com.example:host1";

    fn chap(secret: &str) -> Option<DiskChap> {
        let (user, secret) = ("user".into(), secret.into());
        Some(DiskChap { user, secret })
    }

    fn rules(initiators: &[&str], ranges: &[&str]) -> AccessRules {
        AccessRules {
            initiators: initiators.iter().map(|name| (*name).to_owned()).collect(),
            ip_ranges: ranges.iter().map(|text| text.parse().unwrap()).collect(),
            ..AccessRules::default()
        }
    }

    fn allows(rules: &AccessRules, initiator: Option<&str>, address: &str) -> bool {
        rules.allows(initiator, address.parse().unwrap())
    }

    #[test]
    fn a_host_needs_a_listed_name_and_a_listed_address() {
        let both = rules(&[HOST], &["10.0.0.0/24", "fd00::/8"]);
        for address in ["10.0.0.7", "::ffff:10.0.0.7", "fd00::1"] {
            assert!(allows(&both, Some(&HOST.to_uppercase()), address));
            assert!(!allows(&both, Some("iqn.2004-10.com.example:b"), address));
        }
        for address in ["10.0.1.7", "::ffff:10.0.1.7", "fe80::1", "::10.0.0.7"] {
            assert!(!allows(&both, Some(HOST), address), "{address}");
        }
        assert!(allows(&rules(&[], &[]), Some(HOST), "192.0.2.1"));
    }

    #[test]
    fn nbd_cannot_open_a_disk_that_demands_a_name_or_chap() {
        let mut by_address = rules(&[], &["10.0.0.7"]);
        assert!(allows(&by_address, None, "10.0.0.7"));
        assert!(!allows(&by_address, None, "10.0.0.8"));
        by_address.chap = chap("twelve-bytes");
        assert!(!allows(&by_address, None, "10.0.0.7"));
        assert!(!allows(&rules(&[HOST], &[]), None, "10.0.0.7"));
    }

    #[test]
    fn ranges_are_parsed_to_one_form() {
        let parse = |text: &str| text.parse::<IpRange>().map(|range| range.to_string());
        assert_eq!(parse("::ffff:10.0.0.0/120").unwrap(), "10.0.0.0/24");
        assert_eq!(parse("::ffff:0:0/96").unwrap(), "0.0.0.0/0");
        assert_eq!(parse("::1").unwrap(), "::1/128");
        assert!(parse("10.0.0.5/8").unwrap_err().contains("10.0.0.0/8"));
        for bad in ["", "host", "10.0.0.0/33", "10.0.0", "::ffff:0:0/95"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn weak_chap_is_refused_without_quoting_the_secret() {
        let secret = "twelve-bytes";
        for (chap, mutual_chap) in [
            (chap("short"), None),
            (None, chap(secret)),
            (chap(secret), chap(secret)),
        ] {
            let rules = AccessRules {
                chap,
                mutual_chap,
                ..AccessRules::default()
            };
            let text = format!("{} {rules:?}", rules.check().unwrap_err());
            assert!(!text.contains(secret) && !text.contains("short"), "{text}");
        }
    }

    #[test]
    fn dedication_works_in_both_directions() {
        let proxies = DedicatedProxies(vec![(TenantId(1), vec![NodeId(7)]), (TenantId(2), vec![])]);
        let served = |node| [0, 1, 2, 3].map(|id| proxies.serves(NodeId(node), TenantId(id)));
        assert_eq!(served(7), [false, true, false, false]);
        assert_eq!(served(8), [true, false, false, true]);
    }
}
