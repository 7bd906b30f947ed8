//! The jobs of the Docker plugin and the CSI driver. Their steps in the guest are in
//! `tests/conformance/volumes.sh`.
//!
//! Invariant: each job ends with no disk, session or mount left.

use super::lab::Lab;
use crate::ci::packages::grpcurl;
use crate::e2e::cluster::program;
use crate::repository;

pub(super) fn podman(lab: &mut Lab) -> anyhow::Result<()> {
    let steps = [
        "podman_set_up",
        "podman_volume_follows_its_container",
        "podman_share_is_on_two_hosts",
        "podman_errors_have_their_reason",
        "podman_references_outlive_the_plugin",
        "podman_released_host_is_fenced",
    ];
    run(lab, "hedgerow-docker", &steps)
}

pub(super) fn csi_block(lab: &mut Lab) -> anyhow::Result<()> {
    let steps = [
        "csi_file_system_moves_and_grows",
        "csi_snapshot_is_restored_beside_its_volume",
        "csi_raw_volume_is_cloned_and_never_formatted",
    ];
    csi(lab, &steps)
}

pub(super) fn csi_share(lab: &mut Lab) -> anyhow::Result<()> {
    csi(lab, &["csi_share_is_on_two_hosts"])
}

/// As `/job/token`.
pub(super) fn give_token(lab: &Lab) -> anyhow::Result<()> {
    let file = lab.folder.join("token");
    std::fs::write(&file, lab.token()?)?;
    lab.give(&file, "token")
}

fn csi(lab: &Lab, steps: &[&str]) -> anyhow::Result<()> {
    let proto = repository::root().join("integrations/volumes/proto/csi.proto");
    lab.give(&proto, "csi.proto")?;
    lab.give(&grpcurl()?.canonicalize()?, "bin/grpcurl")?;
    run(lab, "hedgerow-csi", &[&["csi_set_up"], steps].concat())
}

fn run(lab: &Lab, driver: &str, steps: &[&str]) -> anyhow::Result<()> {
    lab.give(&program().with_file_name(driver), &format!("bin/{driver}"))?;
    give_token(lab)?;
    let mut guest = lab.boot()?;
    steps.iter().try_for_each(|step| guest.run(step))?;
    guest.run("volumes_none")
}
