//! [`Volume`]: a disk of the workload, what each of its blocks must hold, and its clients.
//!
//! Invariant: half of every block is random, so a compressed block still takes 2 KiB on a drive.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use hedgerow_admin::{DiskSpec, ErasureSetting};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, Random, Scheme};
use hedgerow_node::{Node, OperationTag};
use hedgerow_protocol::{
    Codec, DiskRecord, Encryption, MapTarget, PlacementRule, ShardReply, ShardRequest,
};
use hedgerow_proxy::{IoError, VirtualDisk};

use super::READS;
use super::site::{SECOND, Site, text};
use crate::oracles::map;
use crate::scenario::Failure;
use crate::world::NodeIndex;

pub(super) const BLOCK_BYTES: usize = 4_096;
/// Two blobs of the largest size.
const BLOCKS: usize = 512;
/// Of one read: a unit.
const READ_BLOCKS: usize = 16;
/// Between two writes of the busy writer. A log opens at four writes a second.
const WRITE_PAUSE: Duration = Duration::from_millis(100);

/// The contents of each block; `None` where a read fails as damaged.
pub(super) type Image = Vec<Option<Bytes>>;

pub(super) fn offset_of(block: usize) -> u64 {
    (block * BLOCK_BYTES) as u64
}

fn new_block(random: &mut Random) -> Bytes {
    let mut block = vec![0; BLOCK_BYTES];
    random.fill(&mut block[..BLOCK_BYTES / 2]);
    block.into()
}

pub(super) struct Volume {
    pub(super) name: &'static str,
    pub(super) image: Image,
    /// Writes whose outcome is unknown, until a read tells.
    in_doubt: BTreeMap<usize, Bytes>,
    record: DiskRecord,
}

impl Volume {
    /// Creates a disk of three copies. One that `is_packed` is compressed, encrypted or both.
    pub(super) async fn create(
        site: &Site,
        name: &'static str,
        (scheme, is_packed): (Option<Scheme>, bool),
        random: &mut Random,
    ) -> Result<Self, Failure> {
        let ciphers = [Encryption::XChaCha20Poly1305, Encryption::Aes256Gcm];
        let services = if is_packed { 1 + random.below(3) } else { 0 };
        let spec = DiskSpec {
            name: name.into(),
            size_bytes: offset_of(BLOCKS),
            replication_factor: Some(3),
            placement: Some(PlacementRule::Agnostic),
            codec: (services & 1 != 0).then(|| [Codec::Snappy, Codec::Zstd][random.index(2)]),
            encryption: (services & 2 != 0).then(|| ciphers[random.index(2)]),
            erasure: scheme.map(|_| ErasureSetting(scheme)),
            erasure_after_seconds: scheme.map(|_| 1),
            ..DiskSpec::default()
        };
        let (nonce, node) = (Some(random.bits()), site.any_node(random));
        let create = async || {
            (site.client().provision_disk(spec.clone(), nonce).await).map_err(text)?;
            let find = |node: Node| async move {
                let listed = node.groups().disk_entries(Some(name), 5 * SECOND).await;
                Some(listed.ok()?.entries.pop()?.record)
            };
            Ok(site.on(node, find).await?.ok_or("it is not listed")?)
        };
        Ok(Self {
            name,
            image: vec![Some(vec![0; BLOCK_BYTES].into()); BLOCKS],
            in_doubt: BTreeMap::new(),
            record: site.until(("service", "creating a disk"), create).await?,
        })
    }

    async fn attach(&self, site: &Site, node: NodeIndex) -> Result<VirtualDisk, String> {
        let name = self.name;
        let attach = |node: Node| async move {
            let proxy = node.proxy().ok_or("no proxy runs")?;
            proxy.attach(name).await.map_err(text)
        };
        site.on(node, attach).await?
    }

    /// Fills the disk with blobs of several units, and overwrites parts of them.
    pub(super) async fn fill(&mut self, site: &Site, random: &mut Random) -> Result<(), Failure> {
        let (mut writes, mut first) = (Vec::new(), 0);
        while first < BLOCKS {
            let end = (first + [256, 64 + random.index(192)][random.index(2)]).min(BLOCKS);
            writes.push(first..end);
            first = end;
        }
        for _ in 0..random.below(6) {
            let first = random.index(BLOCKS);
            writes.push(first..(first + 1 + random.index(40)).min(BLOCKS));
        }
        self.write(site, &writes, random).await
    }

    /// Gives these blocks new contents, in one write for each range.
    pub(super) async fn write(
        &mut self,
        site: &Site,
        ranges: &[Range<usize>],
        random: &mut Random,
    ) -> Result<(), Failure> {
        let mut writes = Vec::new();
        for range in ranges {
            let blocks = Vec::from_iter(range.clone().map(|_| new_block(random)));
            writes.push((offset_of(range.start), Bytes::from(blocks.concat())));
            self.image
                .splice(range.clone(), blocks.into_iter().map(Some));
        }
        let node = site.any_node(random);
        let write = async || {
            let (disk, writes) = (self.attach(site, node).await?, writes.clone());
            let write = |node: Node| async move {
                for (tag, (offset, data)) in (1..).zip(writes) {
                    let writing = disk.write(offset, data, OperationTag(tag));
                    writing.await.map_err(text)?;
                }
                release(node, disk).await
            };
            site.on(node, write).await?
        };
        let what = format!("writing to disk {}", self.name);
        site.until(("service", &what), write).await
    }

    /// Reads every block through a new attachment, which has nothing cached.
    pub(super) async fn try_read(&self, site: &Site, node: NodeIndex) -> Result<Image, String> {
        let disk = self.attach(site, node).await?;
        let read = async |first: usize, count: usize| {
            let disk = disk.clone();
            let read = |_| async move { disk.read(offset_of(first), offset_of(count)).await };
            match site.on(node, read).await? {
                Ok(data) => Ok(Some(data)),
                Err(IoError::Damaged(_)) => Ok(None),
                Err(error) => Err(format!("block {first}: {error}")),
            }
        };
        let mut found = Image::new();
        for first in (0..BLOCKS).step_by(READ_BLOCKS) {
            if let Some(data) = read(first, READ_BLOCKS).await? {
                found.extend(data.chunks(BLOCK_BYTES).map(|it| Some(data.slice_ref(it))));
            } else {
                // Together, since each read that fails tries for seconds.
                let reads = (first..first + READ_BLOCKS).map(|block| read(block, 1));
                found.extend(try_join_all(reads).await?);
            }
        }
        site.on(node, |node| release(node, disk)).await??;
        Ok(found)
    }

    /// Reads every block, and compares it.
    pub(super) async fn check(&mut self, site: &Site, random: &mut Random) -> Result<(), Failure> {
        let (node, what) = (site.any_node(random), format!("reading disk {}", self.name));
        let read = async || self.try_read(site, node).await;
        let found = site.until((READS, &what), read).await?;
        self.compare(found)
    }

    /// The blocks of `found` that no outcome of the writes explains.
    pub(super) fn differences(&self, found: &Image) -> Vec<usize> {
        let is_right = |block: &usize| {
            let in_doubt = self.in_doubt.get(block);
            found[*block] == self.image[*block]
                || in_doubt.is_some() && found[*block].as_ref() == in_doubt
        };
        (0..BLOCKS).filter(|block| !is_right(block)).collect()
    }

    pub(super) fn compare(&mut self, found: Image) -> Result<(), Failure> {
        let wrong = self.differences(&found);
        let Some(&block) = wrong.first() else {
            self.image = found;
            self.in_doubt.clear();
            return Ok(());
        };
        let what = match (&found[block], &self.image[block]) {
            (None, _) => "fails as damaged, though the drives have enough intact data",
            (_, None) => "is served, though it cannot be recovered",
            _ => "returns wrong data",
        };
        let (name, count) = (self.name, wrong.len());
        let text = format!("block {block} of disk {name} {what}; {count} blocks are wrong");
        Err(Failure::correctness(READS, text))
    }

    /// The blob and the unit of each block that has data, by the shard's map.
    pub(super) async fn units(
        &self,
        site: &Site,
    ) -> Result<BTreeMap<usize, (BlobName, u16)>, String> {
        let container = map::container(&self.record, 0);
        let request = ShardRequest::Lookup {
            container,
            layers: self.record.layers.clone(),
            first_block: 0,
            blocks: u32::try_from(offset_of(BLOCKS) / BLOCK_UNIT_BYTES).expect("a small disk"),
        };
        let Some(ShardReply::View(view)) = map::ask(&site.cluster, container, request).await else {
            return Err("the shard does not answer a look-up".into());
        };
        let block = |sectors: u32| sectors as usize / (BLOCK_BYTES / 512);
        let mut units = BTreeMap::new();
        for extent in view.extents {
            if let MapTarget::Data { blob, unit, .. } = extent.target {
                let blocks = block(extent.first_block)..block(extent.first_block + extent.blocks);
                units.extend(blocks.map(|block| (block, (blob, unit))));
            }
        }
        Ok(units)
    }

    /// Starts a client that writes one block after the other, and so keeps the write log open.
    pub(super) async fn keep_busy(
        &self,
        site: &Site,
        random: &mut Random,
    ) -> Result<Writer, Failure> {
        let index = site.any_node(random);
        let attach = async || {
            let disk = self.attach(site, index).await?;
            Ok((site.cluster.node(index).ok_or("its node is down")?, disk))
        };
        let (node, disk) = site.until(("service", "attaching"), attach).await?;
        let writer = Writer::default();
        let writing = (writer.clone()).write(node.clone(), disk, Random::from_seed(random.bits()));
        node.env().spawn("busy-writer", writing);
        site.world.sleep(3 * SECOND).await;
        Ok(writer)
    }

    /// Stops `writer`, if it still runs, and takes in what it wrote.
    pub(super) async fn stop(&mut self, site: &Site, writer: Writer) {
        writer.state().is_stopped = true;
        site.world.sleep(3 * SECOND).await;
        let state = std::mem::take(&mut *writer.state());
        writer.state().is_stopped = true;
        for (block, data) in state.acknowledged {
            self.image[block] = Some(data);
        }
        self.in_doubt.extend(state.unanswered);
    }
}

async fn release(node: Node, disk: VirtualDisk) -> Result<(), String> {
    let proxy = node.proxy().ok_or("no proxy runs")?;
    proxy.detach(&disk).await.map_err(text)
}

/// A handle on the busy writer.
#[derive(Clone, Default)]
pub(super) struct Writer(Arc<Mutex<Written>>);

#[derive(Default)]
struct Written {
    acknowledged: Vec<(usize, Bytes)>,
    unanswered: Option<(usize, Bytes)>,
    is_stopped: bool,
}

impl Writer {
    fn state(&self) -> MutexGuard<'_, Written> {
        self.0.lock().expect("no panic under this lock")
    }

    /// It ends at the first write that fails, whose outcome is then unknown.
    async fn write(self, node: Node, disk: VirtualDisk, mut random: Random) {
        for number in random.index(BLOCKS).. {
            if self.state().is_stopped {
                break;
            }
            let (block, data) = (number % BLOCKS, new_block(&mut random));
            self.state().unanswered = Some((block, data.clone()));
            let writing = disk.write(offset_of(block), data.clone(), OperationTag(number as u64));
            if writing.await.is_err() {
                break;
            }
            self.state().unanswered = None;
            self.state().acknowledged.push((block, data));
            node.env().sleep(WRITE_PAUSE).await;
        }
        drop(release(node, disk).await);
    }
}
