//! The jobs `kubelet` and `kubelet-nvme`: the guest is a worker of a control plane on the host.
//!
//! The driver's node service runs as the chart's DaemonSet, from the project's container image.
//! The steps in the guest are in `tests/conformance/kubelet.sh`.

use std::path::PathBuf;
use std::process::Command;

use super::guest::Guest;
use super::lab::{HOSTS, Lab};
use super::root;
use super::sidecars::Sidecars;
use super::volumes::{self, Protocol};
use crate::ci::Tool;
use crate::ci::packages::require;
use crate::cluster::program;
use crate::e2e::step;
use crate::kubernetes::{self, CLIENT_FILES, Server};
use crate::repository;
use crate::run::{Background, expected, shown};

const CONTROLLERS: &str = "daemonset,attachdetach,persistentvolume-binder,serviceaccount";
/// Nothing asks these programs, and there is one of each.
const ALONE: &str = "--leader-elect=false --secure-port=0";
const CHART_OPTIONS: &str = "--namespace default --kube-version 1.34.0 \
    --show-only templates/driver.yaml --show-only templates/node.yaml \
    --set api.urls={unused},image.tag=test,sidecars.registrar=localhost/busybox:test";

/// Downloads Kubernetes and builds the images, so it has to run before the job loses its route.
pub(super) fn prepare() -> anyhow::Result<()> {
    require(&[("buildah", "buildah"), ("debootstrap", "debootstrap")])?;
    for name in ["kubectl", "kubelet"] {
        kubernetes::program(name)?;
    }
    kubernetes::helm()?;
    Tool::Grpcurl.path()?;
    std::fs::create_dir_all(images())?;
    let mut command = Command::new("unshare");
    command.args(["--mount", "bash"]);
    command.arg(root::scripts().join("image/build.sh"));
    command.args([images(), program().with_file_name("")]);
    shown(command.arg(root::folder().join("root/bin/busybox")))
}

fn images() -> PathBuf {
    repository::target().join("conformance/images")
}

pub(super) fn pods(lab: &mut Lab, protocol: Protocol) -> anyhow::Result<()> {
    let server = step("start kube-apiserver", || {
        Server::start(&lab.folder, HOSTS[2])
    })?;
    let start = |name: &str, line: &str| Background::start(name, &mut server.client(name, line)?);
    let controllers = format!("{ALONE} --controllers={CONTROLLERS}");
    let _control_plane = [
        start("kube-controller-manager", &controllers)?,
        start("kube-scheduler", ALONE)?,
    ];
    let mut helm = Command::new(kubernetes::helm()?);
    helm.args(["template", "hedgerow-csi"]);
    helm.arg(repository::root().join("integrations/helm/hedgerow-csi"));
    if protocol == Protocol::Nvme {
        helm.args(["--set", "storageClasses.hedgerow.parameters.protocol=nvme"]);
    }
    let manifests = expected(helm.args(CHART_OPTIONS.split_whitespace()))?;
    server.with_manifests("create", &manifests)?;

    protocol.give(lab)?;
    let mut guest = boot(lab)?;
    guest.run("kubelet_set_up")?;
    guest.run("kubelet_register_driver")?;
    let told = use_volumes(lab, &mut guest, &server, protocol);
    if told.is_err() {
        guest.run("kubelet_show_logs")?;
        eprintln!("{}", server.kubectl("get events")?);
    }
    told.and_then(|()| guest.run("volumes_none"))
}

fn boot(lab: &Lab) -> anyhow::Result<Guest> {
    for name in CLIENT_FILES {
        lab.give(&lab.folder.join(name), name)?;
    }
    for name in ["hedgerow.tar", "busybox.tar"] {
        lab.give(&images().join(name), name)?;
    }
    lab.give(
        &kubernetes::program("kubelet")?.canonicalize()?,
        "bin/kubelet",
    )?;
    volumes::give_token(lab)?;
    volumes::give_multipath_conf(lab)?;
    lab.boot()
}

fn use_volumes(
    lab: &mut Lab,
    guest: &mut Guest,
    server: &Server,
    protocol: Protocol,
) -> anyhow::Result<()> {
    let sidecars = step("the driver is registered", || {
        Sidecars::start(server, &lab.folder)
    })?;
    let start = |guest: &mut Guest, pod: &str, claims: &[&str]| {
        let names = claims.join(" ");
        guest.run(&format!("cd /tmp; mkdir -m 777 {names}"))?;
        let file = root::scripts().join(format!("kubernetes/{pod}.yaml"));
        let mut manifests = std::fs::read_to_string(file)?;
        if protocol == Protocol::Nvme {
            // NVMe/TCP serves no volume that several nodes write to.
            manifests = manifests.replace("ReadWriteMany", "ReadWriteOnce");
        }
        server.with_manifests("create", &manifests)?;
        step(&format!("provision and attach {names}"), || {
            claims
                .iter()
                .try_for_each(|name| sidecars.provision(name))?;
            claims.iter().try_for_each(|name| sidecars.attach(name))
        })?;
        guest.run(&format!(
            "VOLUMES_PATIENCE=500 volumes_await_writer {names}"
        ))
    };
    let delete = |pod: &str, claims: &[&str]| {
        step(&format!("delete the pod {pod} and its volumes"), || {
            server.kubectl(&format!("delete pod {pod} --timeout 10m"))?;
            (claims.iter()).try_for_each(|name| sidecars.detach_and_delete(name))
        })
    };

    start(guest, "block", &["db", "raw"])?;
    volumes::lose_each_node(lab, guest, &["db", "raw"])?;
    guest.run("volumes_check_writer db raw")?;
    delete("block", &["db", "raw"])?;
    if protocol == Protocol::Nvme {
        return Ok(());
    }

    start(guest, "files", &["home"])?;
    guest.run("volumes_check_writer home; grep -q '^10.0.2.1:/csi-home' /proc/mounts")?;
    lab.kill(0)?;
    delete("files", &["home"])?;
    lab.start_again(0)
}
