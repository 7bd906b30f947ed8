//! [`Sidecars`]: stands in for external-provisioner and external-attacher, of which no package exists.
//!
//! It turns the API server's objects into calls of the driver's controller, as they do.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::lab::HOSTS;
use crate::ci::Tool;
use crate::cluster::{program, wait_within};
use crate::kubernetes::Server;
use crate::repository;
use crate::run::{Background, expected};

/// For what the kubelet does, in an emulator.
pub(super) const TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Sidecars<'a> {
    server: &'a Server,
    folder: PathBuf,
    /// The driver's id of the only worker.
    node: Value,
    _controller: Background,
}

impl<'a> Sidecars<'a> {
    /// Waits until the kubelet has registered the driver. `folder` has the file `token`.
    pub(super) fn start(server: &'a Server, folder: &Path) -> anyhow::Result<Self> {
        let urls = HOSTS.map(|host| format!("http://{host}:7480")).join(",");
        let mut command = Command::new(program().with_file_name("hedgerow-csi"));
        command.current_dir(folder).args(["--api", &urls]);
        command.args("--controller --endpoint socket --token-file token".split(' '));
        command.args(["--allow-ip", "10.0.2.0/24"]);
        let mut controller = Background::start("hedgerow-csi", &mut command)?;
        controller.wait_line("ready", TIMEOUT)?;
        let id = |node: &Value| node.pointer("/spec/drivers/0/nodeID").cloned();
        Ok(Self {
            server,
            folder: folder.to_owned(),
            node: wait_within(TIMEOUT, || server.get("csinode guest"), id)?,
            _controller: controller,
        })
    }

    /// Gives a claim a volume of its own name.
    pub(super) fn provision(&self, name: &str) -> anyhow::Result<()> {
        let claim = self.server.get(&format!("pvc {name}"))?;
        let spec = &claim["spec"];
        let size = spec["resources"]["requests"]["storage"].as_str();
        let mib = size.and_then(|size| size.strip_suffix("Mi")?.parse::<u64>().ok());
        let class = spec["storageClassName"].as_str().context("a class")?;
        let request = json!({
            "name": name,
            "parameters": self.server.get(&format!("storageclass {class}"))?["parameters"],
            "capacity_range": { "required_bytes": mib.context("a size in Mi")? << 20 },
            "volume_capabilities": [capability(spec)],
        });
        let created = self.call("CreateVolume", &request)?;
        let mut csi = json!({
            "driver": "csi.hedgerow.io",
            "volumeHandle": created["volume"]["volumeId"],
        });
        if spec["volumeMode"] != "Block" {
            csi["fsType"] = json!("ext4");
        }
        let volume = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": { "name": name },
            "spec": {
                "capacity": { "storage": size },
                "accessModes": spec["accessModes"],
                "volumeMode": spec["volumeMode"],
                "storageClassName": spec["storageClassName"],
                "claimRef": { "namespace": "default", "name": name },
                "csi": csi,
            },
        });
        (self.server.with_manifests("create", &volume.to_string())).map(drop)
    }

    /// Waits until Kubernetes asks for the volume on the worker, and publishes it there.
    pub(super) fn attach(&self, name: &str) -> anyhow::Result<()> {
        let attachments = || self.server.get("volumeattachments");
        let attachment = wait_within(TIMEOUT, attachments, |list| attachment_of(name, list))?;
        let spec = self.server.get(&format!("pv {name}"))?["spec"].take();
        let request = json!({
            "volume_id": spec["csi"]["volumeHandle"],
            "node_id": self.node,
            "volume_capability": capability(&spec),
        });
        let context = self.call("ControllerPublishVolume", &request)?["publishContext"].take();
        let patch = json!({ "status": { "attached": true, "attachmentMetadata": context } });
        let line = format!("patch volumeattachment {attachment} --subresource status --type merge");
        let mut kubectl = self.server.client("kubectl", &line)?;
        expected(kubectl.args(["--patch", &patch.to_string()])).map(drop)
    }

    /// Waits until the kubelet has unstaged the volume, and Kubernetes no longer asks for it.
    pub(super) fn detach_and_delete(&self, name: &str) -> anyhow::Result<()> {
        let is_gone = |list: &Value| attachment_of(name, list).is_none().then_some(());
        wait_within(TIMEOUT, || self.server.get("volumeattachments"), is_gone)?;
        let id = self.server.get(&format!("pv {name}"))?["spec"]["csi"]["volumeHandle"].take();
        let request = json!({ "volume_id": id, "node_id": self.node });
        self.call("ControllerUnpublishVolume", &request)?;
        let delete = || self.call("DeleteVolume", &json!({ "volume_id": id }));
        wait_within(TIMEOUT, delete, |_| Some(()))
    }

    fn call(&self, call: &str, request: &Value) -> anyhow::Result<Value> {
        let mut command = Command::new(Tool::Grpcurl.path()?);
        command.current_dir(&self.folder).arg("-import-path");
        command.arg(repository::root().join("integrations/volumes/proto"));
        command.args("-plaintext -authority localhost -proto csi.proto -d".split(' '));
        command.args([&request.to_string(), "unix:socket"]);
        let answer = expected(command.arg(format!("csi.v1.Controller/{call}")))?;
        Ok(serde_json::from_str(&answer)?)
    }
}

/// Of the `spec` of a claim or a volume. The chart gives the provisioner `--default-fstype=ext4`.
fn capability(spec: &Value) -> Value {
    let mode = match spec["accessModes"][0].as_str() {
        Some("ReadWriteMany") => "MULTI_NODE_MULTI_WRITER",
        Some("ReadOnlyMany") => "MULTI_NODE_READER_ONLY",
        _ => "SINGLE_NODE_WRITER",
    };
    match spec["volumeMode"] == "Block" {
        true => json!({ "access_mode": { "mode": mode }, "block": {} }),
        false => json!({ "access_mode": { "mode": mode }, "mount": { "fs_type": "ext4" } }),
    }
}

fn attachment_of(volume: &str, list: &Value) -> Option<String> {
    let mut all = list["items"].as_array()?.iter();
    let found = all.find(|one| one["spec"]["source"]["persistentVolumeName"] == volume)?;
    Some(found["metadata"]["name"].as_str()?.to_owned())
}
