//! Two secured clusters that reach each other only over a [`Link`].

use super::{Cluster, Link, text};

/// Pairs two clusters, each under the name of its folder.
pub(crate) fn pair(inviter: &Cluster, guest: &Cluster) -> anyhow::Result<Link> {
    let mut link = Link::default();
    let [inviter_at, guest_at] = [inviter, guest].map(|cluster| {
        let relays = cluster
            .nodes
            .iter()
            .map(|node| link.relay_to(&node.address));
        let flags = relays.map(|address| Ok(format!(" --address {}", address?)));
        flags.collect::<anyhow::Result<String>>()
    });
    let token = inviter.invite(&(guest.name() + &inviter_at?))?;
    let add = format!("peer add {} {token}{}", inviter.name(), guest_at?);
    // On a starved machine a handshake may time out, which leaves the token valid.
    guest.wait_until(&add, |_| true)?;
    Ok(link)
}

impl Cluster {
    /// The name of its folder.
    pub(crate) fn name(&self) -> String {
        self.folder
            .file_name()
            .unwrap_or_default()
            .display()
            .to_string()
    }

    /// The token of `peer invite ARGUMENTS`. A new cluster may need a moment before it can sign.
    pub(crate) fn invite(&self, arguments: &str) -> anyhow::Result<String> {
        self.wait_for(&format!("peer invite {arguments}"), |made| {
            text(made, "/token").ok()
        })
    }
}

/// Starts a round of `mirror`, which has `bytes` of incompressible changes. Returns the bytes that
/// `secondary` has recorded as received, once they are an eighth.
///
/// The round cannot finish until the caller restores the link, however slow the caller is.
pub(crate) fn await_mid_round(
    [primary, secondary]: [&Cluster; 2],
    link: &Link,
    mirror: &str,
    bytes: u64,
) -> anyhow::Result<u64> {
    link.cut_after(bytes / 4 * 3);
    primary.ask(&format!("mirror sync {mirror}"))?;
    secondary.wait_for(&format!("mirror show {mirror}"), |shown| {
        let received = shown["mirror"]["round"]["received_bytes"].as_u64();
        received.filter(|received| *received >= bytes / 8)
    })
}
