//! Names the clients of a volume that feature level 25 would refuse, and why.

use hedgerow_ports::Peer;
use hedgerow_protocol::{INCOMPLETE_PREFIX, RefusedHost, is_unfinished};

use super::volume::Volume;

const ISCSI: &str = "iscsi";

/// NBD's clients are known by their addresses, and NVMe's by their NQNs.
fn protocol_of(client: &str) -> &'static str {
    match client.starts_with("nqn.") {
        true => "nvme",
        false if Peer::at(client).address.is_some() => "nbd",
        false => ISCSI,
    }
}

impl Volume {
    /// Its clients of `protocol`, also those that are reconnecting after a restart of this node.
    /// `has_chap`: this node has `iscsi.chap_secret`.
    pub(super) fn refused_hosts(&self, protocol: &str, has_chap: bool) -> Vec<RefusedHost> {
        let reason = (self.unfinished_refusal()).or_else(|| self.chap_refusal(protocol, has_chap));
        let Some(reason) = reason.or_else(|| self.reservation_refusal(protocol)) else {
            return Vec::new();
        };
        let mut clients = self.connected_clients();
        clients.retain(|client| protocol_of(client) == protocol);
        let refused = |host| RefusedHost {
            disk: self.name().to_owned(),
            host,
            protocol: protocol.to_owned(),
            reason: reason.clone(),
        };
        clients.into_iter().map(refused).collect()
    }

    fn unfinished_refusal(&self) -> Option<String> {
        is_unfinished(&self.record().description).then(|| {
            format!(
                "the disk's description begins with {INCOMPLETE_PREFIX}, the mark of an unfinished \
                 import or restore: if it has all of its data, give it another description"
            )
        })
    }

    fn chap_refusal(&self, protocol: &str, has_chap: bool) -> Option<String> {
        let (node, cluster) = (self.chap_node()?, self.proxy.groups().directory().view());
        let node = (cluster.record(node)).map_or_else(|| node.to_string(), |it| it.name.clone());
        let cure = match protocol {
            ISCSI if has_chap => return None,
            ISCSI => "copy iscsi.chap_user and iscsi.chap_secret to this node, and to the host",
            _ => "move the host to iSCSI with that login, or give the disk logins of its own",
        };
        Some(format!(
            "node {node} demands CHAP for the disk, and the host has not logged in: {cure}, or \
             take the disk out of iscsi.exports at {node}"
        ))
    }

    fn reservation_refusal(&self, protocol: &str) -> Option<String> {
        let (_, exclusion) = self.reservations.exclusion();
        let requests = match exclusion.reads {
            true => "reads and writes",
            false => "writes",
        };
        (exclusion.writes && protocol != ISCSI).then(|| {
            format!(
                "a SCSI reservation forbids the host's {requests}: have its holder release it, or \
                 run `hedgerow disk reservations {} --clear`",
                self.name()
            )
        })
    }
}
