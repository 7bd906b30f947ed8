//! Shares through whole nodes, and what their tests have in common.

mod corruption;
mod holding;
mod management;
mod restore;
mod serving;
mod snapshots;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_admin::{AdminClient, AdminError, Disk, DiskDetails, ErrorCode, Snapshot};
use hedgerow_namespace::files::{
    Caller, CreateMode, FileError, FileHandle, FileSystem, NewFile, SetAttributes, ShareService,
    Stability,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::cluster::Machine;

const MIB: u64 = 1 << 20;
/// Longer than a holder takes to follow the root, or to report to it.
const A_MOMENT: Duration = Duration::from_secs(5);

fn form<T: DeserializeOwned>(json: Value) -> T {
    from_value(json).unwrap()
}

fn code<T: Debug>(result: Result<T, AdminError>) -> ErrorCode {
    result.unwrap_err().code
}

/// Creates a share of 64 MiB, unless `more` says otherwise.
async fn try_create(client: &AdminClient, name: &str, more: Value) -> Result<Disk, AdminError> {
    let mut spec = json!({"name": name, "type": "nfs", "size_bytes": 64 * MIB});
    (spec.as_object_mut().unwrap()).extend(more.as_object().unwrap().clone());
    Ok(client.provision_disk(form(spec), None).await?.disk)
}

async fn create(client: &AdminClient, name: &str) -> Disk {
    try_create(client, name, json!({})).await.unwrap()
}

async fn change(client: &AdminClient, name: &str, json: Value) -> Result<DiskDetails, AdminError> {
    let seen = client.show_disk(name).await?;
    client.change_disk(&seen, form(json)).await
}

async fn resize(client: &AdminClient, name: &str, size_bytes: u64) -> Result<u64, AdminError> {
    let seen = client.find_disk(name).await?;
    Ok(client.resize_disk(&seen, size_bytes).await?.size_bytes)
}

async fn snapshot(client: &AdminClient, share: &str, name: &str) -> Snapshot {
    let new = form(json!({"name": name}));
    client.create_snapshot(share, new, None).await.unwrap()
}

/// The names of the nodes that have the share attached.
async fn holders(client: &AdminClient, name: &str) -> Vec<String> {
    client.show_disk(name).await.unwrap().attached_to
}

fn service(machine: &Machine) -> Arc<dyn ShareService> {
    machine.node.shares().unwrap()
}

/// A share at one node, as a gateway uses it.
struct Mount {
    service: Arc<dyn ShareService>,
    root: FileHandle,
}

impl Mount {
    async fn of(machine: &Machine, name: &str) -> Self {
        let service = service(machine);
        let share = service.find(name).await.unwrap();
        let root = service.root(share.id).await.unwrap();
        Self { service, root }
    }

    async fn files(&self) -> Result<FileSystem, FileError> {
        self.service.open(self.root.share).await
    }

    async fn find(&self, path: &str) -> Result<FileHandle, FileError> {
        let (files, caller, mut file) = (self.files().await?, Caller::default(), self.root);
        for name in path.split('/') {
            let found = files.lookup(&caller, file, name.as_bytes()).await?;
            file = found.file.handle;
        }
        Ok(file)
    }

    /// Writes into a file of the root, which is created if need be.
    async fn write_at(&self, name: &str, offset: u64, data: &[u8]) -> Result<(), FileError> {
        let (files, caller) = (self.files().await?, Caller::default());
        let (new, set) = (
            NewFile::Regular(CreateMode::Unchecked),
            SetAttributes::default(),
        );
        let created = files.create(&caller, self.root, name.as_bytes(), new, set);
        let (file, data) = (created.await?.file.handle, Bytes::copy_from_slice(data));
        let written = files.write(&caller, file, offset, data, Stability::Stable);
        written.await.map(drop)
    }

    async fn write(&self, name: &str, text: &str) {
        self.write_at(name, 0, text.as_bytes()).await.unwrap();
    }

    async fn try_read(&self, path: &str) -> Result<String, FileError> {
        let (file, files) = (self.find(path).await?, self.files().await?);
        let data = files.read(&Caller::default(), file, 0, 1 << 20).await?;
        Ok(String::from_utf8(data.bytes.into()).unwrap())
    }

    async fn read(&self, path: &str) -> String {
        self.try_read(path).await.unwrap()
    }

    async fn total_bytes(&self) -> u64 {
        let files = self.files().await.unwrap();
        files.statistics().await.unwrap().total_bytes
    }
}
