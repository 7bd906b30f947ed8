//! A pair of proxies that joins a lab's cluster. Each has a network namespace on the lab's bridge.

use serde_json::json;

use super::lab::{Lab, SWITCH};
use crate::cluster::Gateway::{Iscsi, Nbd, Nfs, Nvme};
use crate::e2e::step;

/// The pair's virtual address.
pub(super) const ADDRESS: &str = "10.0.2.50";

pub(super) fn start(lab: &mut Lab) -> anyhow::Result<()> {
    for _ in 0..2 {
        step("a proxy starts", || {
            lab.cluster.add_node(|config| {
                config.roles = &["proxy"];
                config.connect(SWITCH);
                config.gateway_host = Some("0.0.0.0");
                config.serve(&[Iscsi, Nbd, Nfs, Nvme]);
                config.set(json!({ "pair": {
                    "name": "front",
                    "address": format!("{ADDRESS}/24"),
                    "interface": SWITCH.name,
                    "lease_ms": 2000,
                } }));
            })
        })?;
    }
    lab.cluster.active_proxy().map(drop)
}
