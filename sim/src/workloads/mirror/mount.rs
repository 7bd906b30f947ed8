//! [`Mount`]: one client's use of the members through one node. The trash workload uses it too.
//!
//! Invariant: a block, file or object begins with the tag of its write, which determines the rest.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::{Random, VirtualDiskId};
use hedgerow_namespace::Bucket;
use hedgerow_namespace::files::{
    Caller, CreateMode, FileError, FileHandle, FileSystem, NewFile, Removal, SetAttributes,
    Stability,
};
use hedgerow_node::{Node, OperationTag};
use hedgerow_protocol::{
    Attributes, DEFAULT_CONTAINER_BYTES, DeleteObject, ListRange, ObjectError, ObjectRange,
    Precondition, VersionChoice,
};
use hedgerow_proxy::VirtualDisk;

use super::model::{Cell, Cells, Image, NOTHING};
use super::{SECOND, text};
use crate::plan::mirror::Member;

const BLOCK_BYTES: u32 = 4096;
/// The lengths of objects: a block, less than a sector, two units, and two pieces.
const OBJECT_BYTES: [usize; 4] = [4096, 100, 70_000, (1 << 20) + 4097];
/// From this bit on, an object's tag has its position in [`OBJECT_BYTES`].
const LENGTH_SHIFT: u32 = 48;
/// The slots of a disk at its full size: more than a round's first batch.
pub(super) const BLOCKS: u64 = 40;
/// The slots of the share and of the bucket.
const NAMES: u64 = 5;
/// Clients write to this slot wherever they may be refused. No image has it.
pub(super) const PROBE: u64 = 0;
/// The value of contents that nobody has written.
const GARBAGE: u64 = u64::MAX;
/// At a second apart, they outlast an episode's faults.
const RELEASE_ATTEMPTS: u32 = 30;

/// The bytes of a slot of a disk or share.
pub(super) fn block_bytes(member: Member) -> u32 {
    match member {
        Member::LARGE_DISK => 65_536,
        _ => BLOCK_BYTES,
    }
}

/// `tag`, changed to stand for an object of any length. Large ones are rare: each version is read often.
pub(super) fn with_any_length(tag: u64, random: &mut Random) -> u64 {
    let position = match random.below(80) {
        0 => 3,
        1..6 => 2,
        6..30 => 1,
        _ => 0,
    };
    tag | (position << LENGTH_SHIFT)
}

/// Where a disk's slot begins. The last slots of the second disk lie in another container.
pub(super) fn offset(member: Member, slot: u64) -> u64 {
    let block_bytes = u64::from(block_bytes(member));
    match member {
        Member::Disk(1) => DEFAULT_CONTAINER_BYTES + slot * block_bytes - 32 * block_bytes,
        _ => slot * block_bytes,
    }
}

/// Half of a small block is compressible. In larger contents, many writes share most of that half.
fn contents(member: Member, tag: u64) -> Vec<u8> {
    let length = match member {
        Member::Bucket => OBJECT_BYTES[(tag >> LENGTH_SHIFT) as usize % OBJECT_BYTES.len()],
        Member::Disk(_) | Member::Share => block_bytes(member) as usize,
    };
    let mut bytes = vec![0; length];
    if tag != NOTHING {
        bytes[..8].copy_from_slice(&tag.to_le_bytes());
        Random::from_seed(tag).fill(&mut bytes[length / 2..]);
        if let Some(common) = bytes.get_mut(2 * BLOCK_BYTES as usize..length / 2) {
            Random::from_seed(tag % 4).fill(common);
        }
    }
    bytes
}

/// A file is empty between its creation and its first write.
fn tag_of(member: Member, bytes: &[u8]) -> u64 {
    match bytes.first_chunk().map(|tag| u64::from_le_bytes(*tag)) {
        Some(tag) if contents(member, tag) == bytes => tag,
        _ if bytes.is_empty() => NOTHING,
        _ => GARBAGE,
    }
}

/// The cells of a disk that has `bytes` from its first slot to its end.
pub(super) fn disk_cells(member: Member, size_bytes: u64, bytes: &[u8]) -> Cells {
    let blocks = bytes.chunks(block_bytes(member) as usize);
    let tags = blocks.map(|block| tag_of(member, block));
    let mut cells = Cells::from_iter((0..).map(Cell::Slot).zip(tags));
    cells.remove(&Cell::Slot(PROBE));
    cells.insert(Cell::Size, size_bytes);
    cells
}

/// The members that a client has opened. It must call [`Mount::close`].
pub(crate) struct Mount {
    node: Node,
    /// Follows each member's name; empty but for clones.
    suffix: String,
    opened: BTreeMap<Member, Opened>,
    /// Set before the share is opened, because a failed attempt may have attached it.
    share: Option<VirtualDiskId>,
}

pub(crate) enum Opened {
    Disk(Member, VirtualDisk),
    Share(FileSystem, FileHandle),
    Bucket(Box<Bucket>),
}

impl Mount {
    pub(crate) fn new(node: Node, suffix: String) -> Self {
        Self {
            node,
            suffix,
            opened: BTreeMap::new(),
            share: None,
        }
    }

    pub(crate) async fn open(&mut self, member: Member) -> Result<&Opened, String> {
        if self.opened.contains_key(&member) {
            return Ok(&self.opened[&member]);
        }
        let name = format!("{}{}", member.name(), self.suffix);
        let opened = match member {
            Member::Disk(_) => {
                let proxy = self.node.proxy().ok_or("no proxy runs")?;
                Opened::Disk(member, proxy.attach(&name).await.map_err(text)?)
            }
            Member::Share => {
                let service = self.node.shares().ok_or("no shares are served")?;
                let id = service.find(&name).await.map_err(text)?.id;
                self.share = Some(id);
                let files = service.open(id).await.map_err(text)?;
                Opened::Share(files, service.root(id).await.map_err(text)?)
            }
            Member::Bucket => {
                let bucket = self.node.objects().bucket(&name).await.map_err(text)?;
                Opened::Bucket(Box::new(bucket))
            }
        };
        self.opened.insert(member, opened);
        Ok(&self.opened[&member])
    }

    pub(crate) async fn read(&mut self, members: Vec<Member>) -> Result<Image, String> {
        let mut image = Image::new();
        for member in members {
            let cells = match self.open(member).await? {
                Opened::Disk(_, disk) => {
                    let (start, end) = (offset(member, 0), disk.size_bytes());
                    disk_cells(
                        member,
                        end,
                        &disk.read(start, end - start).await.map_err(text)?,
                    )
                }
                Opened::Share(files, root) => read_files(files, *root).await.map_err(text)?,
                Opened::Bucket(bucket) => read_objects(bucket).await.map_err(text)?,
            };
            image.insert(member, cells);
        }
        Ok(image)
    }

    /// Detaches the disks and the share. A bucket's clients have no way to release it.
    pub(crate) async fn close(mut self) {
        while let Some((_, opened)) = self.opened.pop_first() {
            let (Opened::Disk(_, disk), Some(proxy)) = (opened, self.node.proxy()) else {
                continue;
            };
            for _ in 0..RELEASE_ATTEMPTS {
                if proxy.detach(&disk).await.is_ok() {
                    break;
                }
                self.node.env().sleep(SECOND).await;
            }
        }
        if let Some(id) = self.share {
            self.node.release_share(id).await;
        }
    }
}

impl Opened {
    pub(super) fn slots(&self) -> u64 {
        match self {
            Self::Disk(member, disk) => {
                (disk.size_bytes() - offset(*member, 0)) / u64::from(block_bytes(*member))
            }
            Self::Share(..) | Self::Bucket(_) => NAMES,
        }
    }

    /// Gives `tags` to the slots from `first` on. Either all of them are [`NOTHING`] or none is.
    pub(crate) async fn write(&self, first: u64, tags: &[u64]) -> Result<(), String> {
        let name = first.to_string();
        match self {
            Self::Disk(member, disk) => write_blocks(disk, (*member, first), tags).await,
            Self::Share(files, root) => write_file(files, *root, name.as_bytes(), tags[0])
                .await
                .map_err(text),
            Self::Bucket(bucket) => write_object(bucket, name, tags[0]).await.map_err(text),
        }
    }
}

async fn write_blocks(
    disk: &VirtualDisk,
    (member, first): (Member, u64),
    tags: &[u64],
) -> Result<(), String> {
    let mut start = offset(member, first);
    if tags[0] == NOTHING {
        let length = tags.len() as u64 * u64::from(block_bytes(member));
        return disk
            .zero(start, length, OperationTag(u64::MAX))
            .await
            .map_err(text);
    }
    // Concurrent small writes make the disk busy, so that it opens a write log.
    let mut writes = Vec::new();
    for part in tags.chunks(if tags.len() <= 4 { 1 } else { tags.len() }) {
        let blocks = Vec::from_iter(part.iter().map(|tag| contents(member, *tag)));
        let data = Bytes::from(blocks.concat());
        let length = data.len() as u64;
        writes.push(disk.write(start, data, OperationTag(part[0])));
        start += length;
    }
    let outcomes = join_all(writes).await;
    outcomes
        .into_iter()
        .try_for_each(|outcome| outcome.map_err(text))
}

async fn write_file(
    files: &FileSystem,
    root: FileHandle,
    name: &[u8],
    tag: u64,
) -> Result<(), FileError> {
    let (caller, new) = (Caller::default(), NewFile::Regular(CreateMode::Unchecked));
    if tag == NOTHING {
        return match files.remove(&caller, root, name, Removal::File).await {
            Err(FileError::NotFound) => Ok(()),
            removed => removed.map(drop),
        };
    }
    let created = files.create(&caller, root, name, new, SetAttributes::default());
    let file = created.await?.file.handle;
    let data = contents(Member::Share, tag);
    let written = files.write(&caller, file, 0, data.into(), Stability::Stable);
    written.await.map(drop)
}

async fn read_files(files: &FileSystem, root: FileHandle) -> Result<Cells, FileError> {
    let (caller, mut cells) = (Caller::default(), Cells::new());
    for slot in PROBE + 1..NAMES {
        let name = slot.to_string();
        let file = match files.lookup(&caller, root, name.as_bytes()).await {
            Err(FileError::NotFound) => continue,
            found => found?.file.handle,
        };
        let read = files.read(&caller, file, 0, BLOCK_BYTES).await?;
        cells.insert(Cell::Slot(slot), tag_of(Member::Share, &read.bytes));
    }
    Ok(cells)
}

async fn write_object(bucket: &Bucket, key: String, tag: u64) -> Result<(), ObjectError> {
    if tag == NOTHING {
        let deletion = DeleteObject {
            key,
            ..DeleteObject::default()
        };
        return bucket.delete(deletion).await.map(drop);
    }
    let data = contents(Member::Bucket, tag);
    let mut staging = bucket.stage(Some(data.len() as u64))?;
    staging.write(&data).await?;
    let body = staging.finish().await?;
    let put = bucket.put(&key, body, Attributes::default(), Precondition::default());
    put.await.map(drop)
}

async fn read_objects(bucket: &Bucket) -> Result<Cells, ObjectError> {
    let range = ListRange {
        limit: 1000,
        ..ListRange::default()
    };
    let (listing, mut cells) = (bucket.versions(range).await?, Cells::new());
    assert!(!listing.is_truncated, "a run writes fewer versions");
    for head in listing.entries {
        let slot = head.key.parse().unwrap_or(GARBAGE);
        if slot == PROBE || head.is_delete_marker {
            continue;
        }
        let version = VersionChoice::Exactly(head.stamp);
        let mut download = bucket.get(&head.key, version, ObjectRange::All).await?;
        let mut data = Vec::new();
        while let Some(piece) = download.next().await? {
            data.extend_from_slice(&piece);
        }
        let tag = tag_of(Member::Bucket, &data);
        cells.insert(Cell::Version(tag), tag);
        if head.is_current {
            cells.insert(Cell::Slot(slot), tag);
        }
    }
    Ok(cells)
}
