//! The Ansible collection, over SSH against servers with systemd.
//!
//! This file boots the servers and builds the package. The tests are in `tests/ansible`.

use std::path::Path;

use super::{drivers, step};
use crate::ci::packages::virtual_environment;
use crate::cluster::{Server, Switch, program};
use crate::dist;
use crate::namespace::isolated;

/// Three servers form the cluster, and the fourth joins later.
const SERVERS: usize = 4;
const SWITCH: Switch = Switch {
    name: "storage",
    network: [10, 0, 0],
};

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let python = step("install Ansible", || virtual_environment("ansible"))?;
    let package = step("build the package", || {
        dist::make_node_package(&program(), folder)
    })?;
    isolated(|| {
        SWITCH.create()?;
        let _servers = step("boot four empty servers", || {
            let boot = |number| Server::boot(folder, number, SWITCH);
            (1..=SERVERS).map(boot).collect::<anyhow::Result<Vec<_>>>()
        })?;
        let variables = [("HEDGEROW_PACKAGE", package.display().to_string())];
        drivers::pytest(folder, &python, "ansible", &variables)
    })
}
