//! [`NvmeConfig`]: the NVMe/TCP gateway of a node.

/// The NVMe/TCP gateway of a node. It exports the same disks as the node's iSCSI portal, whose port
/// number and standby state it shares.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NvmeConfig {
    /// Where it listens, for I/O and for discovery.
    pub listen: String,
    /// The `host:port` that discovery and URLs name, if not the one it listens at (NAT).
    pub advertise: Option<String>,
    /// A second listener, for hosts that discover at the standard port. If the address is taken, the
    /// node warns and starts without it.
    pub discovery_listen: Option<String>,
}

impl NvmeConfig {
    /// The port that IANA assigns to NVMe over Fabrics.
    pub const DEFAULT_PORT: u16 = 4420;
    /// The port that IANA assigns to NVMe/TCP discovery.
    pub const DISCOVERY_PORT: u16 = 8009;

    /// Listens at `listen` only.
    #[must_use]
    pub fn new(listen: impl Into<String>) -> Self {
        Self {
            listen: listen.into(),
            advertise: None,
            discovery_listen: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Exports, IscsiConfig, NodeConfig};

    #[test]
    fn a_refusal_names_its_key() {
        let mut node = crate::tests::config();
        let key = |nvme: &NvmeConfig, node: &NodeConfig| nvme.check(node).err().map(|it| it.key);
        let mut nvme = NvmeConfig::new("node:4420");
        node.iscsi = None;
        assert_eq!(key(&nvme, &node), Some("nvme.listen"));
        let iscsi = IscsiConfig {
            listen: "node:3260".into(),
            exports: Exports::All,
            chap: Some(("user".into(), "twelve-bytes".into())),
            advertise: None,
        };
        node.iscsi = Some(iscsi);
        assert_eq!(key(&nvme, &node), None);
        assert_eq!(
            key(&NvmeConfig::new("node:3260"), &node),
            Some("nvme.listen")
        );
        nvme.discovery_listen = Some(nvme.listen.clone());
        assert_eq!(key(&nvme, &node), Some("nvme.listen"));
        nvme.advertise = Some("0.0.0.0:4420".into());
        assert_eq!(key(&nvme, &node), Some("nvme.advertise"));
    }
}
