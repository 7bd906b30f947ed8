//! Snapshots and clones through whole nodes, and what their tests share.

mod access;
mod clones;
mod contents;
mod conversions;
mod flattening;
mod late_writes;
mod losses;
mod protection;
mod provider;
mod quota;
mod schedules;
mod services;
mod shared_damage;
mod taking;
mod trash;
mod undo;
mod unfinished;
mod unreadable;

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_admin::{AdminClient, AdminError, Disk, DiskDetails, ErrorCode, Snapshot};
use hedgerow_ports::{BlockCatalog as _, BlockDevice, OperationTag};
use hedgerow_proxy::Volumes;
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::cluster::Machine;

const BLOCK: u64 = 4096;
/// The first block of a disk's second container.
const BORDER: u64 = (1 << 30) / BLOCK;

fn form<T: DeserializeOwned>(json: Value) -> T {
    from_value(json).unwrap()
}

fn code<T: Debug>(result: Result<T, AdminError>) -> ErrorCode {
    result.unwrap_err().code
}

/// Creates a disk of four containers.
async fn create(client: &AdminClient, name: &str) -> Disk {
    let spec = json!({"name": name, "size_bytes": 4 * BORDER * BLOCK, "block_size": BLOCK});
    client.provision_disk(form(spec), None).await.unwrap().disk
}

async fn try_snapshot(
    client: &AdminClient,
    disk: &str,
    name: &str,
) -> Result<Snapshot, AdminError> {
    let new = form(json!({"name": name}));
    client.create_snapshot(disk, new, None).await
}

async fn snapshot(client: &AdminClient, disk: &str, name: &str) -> Snapshot {
    try_snapshot(client, disk, name).await.unwrap()
}

async fn clone(client: &AdminClient, disk: &str, spec: Value) -> Result<DiskDetails, AdminError> {
    client.clone_disk(disk, form(spec), None).await
}

async fn names(client: &AdminClient, disk: &str) -> Vec<String> {
    let listed = client.list_snapshots(disk, false).await.unwrap();
    listed.into_iter().map(|snapshot| snapshot.name).collect()
}

/// A block for each byte, filled with it.
fn blocks(fills: &[u8]) -> Bytes {
    let block = |fill: &u8| vec![*fill; 4096];
    fills.iter().map(block).collect::<Vec<_>>().concat().into()
}

/// The inverse of [`blocks`].
fn fills(data: &[u8]) -> Vec<u8> {
    let fills: Vec<u8> = data.iter().step_by(4096).copied().collect();
    assert!(blocks(&fills) == data, "a torn block");
    fills
}

/// Writes as the REST API does.
async fn write(client: &AdminClient, disk: &Disk, first: u64, fills: &[u8]) {
    let written = client.write_disk(disk, first * BLOCK, blocks(fills));
    written.await.unwrap();
}

async fn read(client: &AdminClient, snapshot: &Snapshot, first: u64, count: u32) -> Vec<u8> {
    let data = client.read_snapshot(snapshot, first * BLOCK, count * 4096);
    fills(&data.await.unwrap())
}

/// A session on a disk, as a gateway has it.
struct Host(Arc<dyn BlockDevice>);

fn volumes(machine: &Machine) -> Volumes {
    let volumes = Volumes::new(machine.node.proxy().unwrap());
    volumes.start();
    volumes
}

impl Host {
    async fn open(volumes: &Volumes, disk: &str) -> Self {
        let session = volumes.catalog(|_| true).open(disk, "host").await;
        Self(session.unwrap().device)
    }

    async fn write(&self, first: u64, fills: &[u8]) {
        let written = self.0.write(first * BLOCK, blocks(fills), OperationTag(1));
        written.await.unwrap();
    }

    async fn discard(&self, first: u64, count: u64) {
        let zeroed = (self.0).write_zeroes(first * BLOCK, count * BLOCK, true, OperationTag(1));
        zeroed.await.unwrap();
    }

    async fn read(&self, first: u64, count: u32) -> Vec<u8> {
        fills(&self.0.read(first * BLOCK, count * 4096).await.unwrap())
    }
}
