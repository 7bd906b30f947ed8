//! The share of a disaster's workload. Each cell is a file, which is overwritten in place
//! or removed; a file that is not there reads as zeros.

use std::sync::Arc;

use hedgerow_admin::{DiskSpec, HasPolicy as _};
use hedgerow_env::Random;
use hedgerow_namespace::files::{
    Caller, CreateMode, FileError, FileHandle, FileSystem, NewFile, Removal, SetAttributes,
    Stability,
};
use hedgerow_node::Node;

use super::volume::{RUN, Volume, text};
use super::{SECOND, Site};
use crate::failure::Failure;

pub(super) const NAME: &str = "home";
/// Covers the addresses that the workload's files take between a dump and the disaster.
const PREALLOCATED_BYTES: u32 = 1 << 20;

pub(super) async fn create(site: &Site, random: &mut Random) -> Result<Volume, Failure> {
    let spec = serde_json::json!({ "name": NAME, "type": "nfs", "size_bytes": 1 << 30 });
    let mut spec: DiskSpec = serde_json::from_value(spec).expect("a valid specification");
    let mut volume = Volume::new(site, NAME, RUN);
    if let Some(variety) = site.disaster.variety {
        spec = spec.or(variety.share.policy());
        volume.cell_bytes = variety.share.cell_bytes as usize;
    }
    let (client, nonce) = (site.client(&site.members), Some(random.bits()));
    let creating = || client.provision_disk(spec.clone(), nonce);
    site.until("creating the share", creating).await?;
    Ok(volume)
}

/// Runs `work` on the share's root directory, and releases the share for the next node.
async fn mounted<T, F>(
    node: &Node,
    work: impl FnOnce(FileSystem, FileHandle) -> F,
) -> Result<T, FileError>
where
    F: Future<Output = Result<T, FileError>>,
{
    let service = node.shares().ok_or(FileError::NotFound)?;
    let share: Arc<_> = service.find(NAME).await?;
    let root = service.root(share.id).await?;
    let result = work(service.open(share.id).await?, root).await;
    node.release_share(share.id).await;
    result
}

async fn create_file(
    files: &FileSystem,
    root: FileHandle,
    name: &str,
) -> Result<FileHandle, FileError> {
    let (caller, new) = (Caller::default(), NewFile::Regular(CreateMode::Unchecked));
    let created = files.create(
        &caller,
        root,
        name.as_bytes(),
        new,
        SetAttributes::default(),
    );
    Ok(created.await?.file.handle)
}

/// The first `length` bytes of the file of `cell`; `None` if any is lost.
pub(super) async fn read(node: &Node, cell: usize, length: u32) -> Result<Option<Vec<u8>>, String> {
    let read = mounted(node, async move |files: FileSystem, root| {
        let caller = Caller::default();
        let mut block = match files
            .lookup(&caller, root, cell.to_string().as_bytes())
            .await
        {
            Err(FileError::NotFound) => Vec::new(),
            found => files
                .read(&caller, found?.file.handle, 0, length)
                .await?
                .bytes
                .to_vec(),
        };
        block.resize(length as usize, 0);
        Ok(block)
    });
    match read.await {
        Err(FileError::Damaged(_)) => Ok(None),
        read => read.map(Some).map_err(text),
    }
}

/// Writes `data` to the file of `cell`, or removes the file.
pub(super) async fn write(node: &Node, cell: usize, data: Option<Vec<u8>>) -> Result<(), String> {
    let written = mounted(node, async move |files: FileSystem, root| {
        let (caller, name) = (Caller::default(), cell.to_string());
        let Some(data) = data else {
            return match files
                .remove(&caller, root, name.as_bytes(), Removal::File)
                .await
            {
                Err(FileError::NotFound) => Ok(()),
                removed => removed.map(drop),
            };
        };
        let file = create_file(&files, root, &name).await?;
        files
            .write(&caller, file, 0, data.into(), Stability::Stable)
            .await
            .map(drop)
    });
    written.await.map_err(text)
}

/// Checks that a preallocated file reads as zeros, and not as the files whose rows were lost.
pub(super) async fn check_preallocation(site: &Site) -> Result<(), Failure> {
    let work = |node: Node| async move {
        let read = mounted(&node, async |files: FileSystem, root| {
            let (caller, file) = (Caller::default(), create_file(&files, root, "new").await?);
            files
                .allocate(&caller, file, 0..PREALLOCATED_BYTES.into())
                .await?;
            Ok(files
                .read(&caller, file, 0, PREALLOCATED_BYTES)
                .await?
                .bytes)
        });
        read.await.map_err(text)
    };
    let attempt = async || {
        let read = site.on((site.members[0], 60 * SECOND), work).await;
        read.unwrap_or_else(|| Err("no answer".into()))
    };
    let bytes = site.until("preallocating", attempt).await?;
    match bytes.iter().position(|byte| *byte != 0) {
        None => Ok(()),
        Some(offset) => {
            let text = format!("a preallocated file shows another file's data at byte {offset}");
            Err(Failure::correctness("report", text))
        }
    }
}
