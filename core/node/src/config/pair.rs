//! [`PairConfig`]: a proxy's part in an active/passive pair.

use std::net::IpAddr;
use std::time::Duration;

use hedgerow_env::VirtualAddress;
use hedgerow_protocol::{PAIR_LEASE_MS, Roles, check_label};

use super::NodeConfig;
use super::check::{ConfigError, wrong};

/// Linux's limit on the name of an interface.
const INTERFACE_BYTES_MAX: usize = 15;

/// A proxy's part in an active/passive pair.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PairConfig {
    /// The same on both members.
    pub name: String,
    /// Where clients reach the active member.
    pub address: VirtualAddress,
    /// How long it serves without hearing from the root. The standby waits a quarter longer.
    pub lease: Duration,
}

impl PairConfig {
    /// A dead proxy is replaced within a second, which is when many clients first try again.
    pub const DEFAULT_LEASE: Duration = Duration::from_millis(600);

    /// With the default lease.
    #[must_use]
    pub fn new(name: impl Into<String>, address: VirtualAddress) -> Self {
        Self {
            name: name.into(),
            address,
            lease: Self::DEFAULT_LEASE,
        }
    }

    /// The lease as the root is told it; rounded up, so that the standby never waits too little.
    pub(crate) fn lease_ms(&self) -> u64 {
        u64::try_from(self.lease.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
    }

    /// Checks it as a part of `node`.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn check(&self, node: &NodeConfig) -> Result<(), ConfigError> {
        check_label("pair", &self.name, "").map_err(|problem| wrong("pair.name", 0, problem))?;
        if !node.roles.contains(Roles::PROXY) {
            return Err(wrong("pair.name", 0, "a pair needs the role proxy"));
        }
        check_address(&self.address, node).map_err(|problem| wrong("pair.address", 0, problem))?;
        let name = &self.address.interface;
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"/:".contains(&byte);
        if !(1..=INTERFACE_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
            let problem = format!("{name:?} is not the name of an interface, such as \"eth0\"");
            return Err(wrong("pair.interface", 0, problem));
        }
        if !PAIR_LEASE_MS.contains(&self.lease_ms()) {
            let (least, most) = PAIR_LEASE_MS.into_inner();
            let problem = format!("it must be from {least} to {most}");
            return Err(wrong("pair.lease_ms", 0, problem));
        }
        Ok(())
    }
}

fn check_address(address: &VirtualAddress, node: &NodeConfig) -> Result<(), String> {
    let ip = address.ip;
    let (is_special, bits) = match ip {
        IpAddr::V4(ip) => (ip.is_broadcast(), 32),
        IpAddr::V6(ip) => (
            ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some(),
            128,
        ),
    };
    if is_special || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() {
        return Err(format!("{ip} cannot move between hosts"));
    }
    if !(1..=bits).contains(&address.prefix_length) {
        return Err(format!("its prefix has 1 to {bits} bits"));
    }
    let is_it = |own: &str| (own.parse::<std::net::SocketAddr>()).is_ok_and(|own| own.ip() == ip);
    if is_it(&node.listen) || is_it(&node.advertise) {
        return Err(format!("{ip} is this node's own: choose an unused address"));
    }
    Ok(())
}
