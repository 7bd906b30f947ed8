//! [`Volume`]: a disk of the workload, what each of its blocks must hold, and its clients.
//!
//! Invariant: half of every block is random, so a compressed block still takes 2 KiB on a drive.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use hedgerow_admin::{CloneSpec, DiskSpec, ErasureSetting};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, Random, Scheme};
use hedgerow_node::{Node, OperationTag};
use hedgerow_protocol::{
    Codec, DEFAULT_CONTAINER_BYTES, DiskRecord, Encryption, MapTarget, PlacementRule, ShardReply,
    ShardRequest,
};
use hedgerow_proxy::{IoError, VirtualDisk};

use super::READS;
use crate::failure::Failure;
use crate::oracles::map;
use crate::workloads::site::{SECOND, Site, text};
use crate::world::NodeIndex;

pub(super) const BLOCK_BYTES: usize = 4_096;
/// Two blobs of the largest size.
const BLOCKS: usize = 512;
/// Of one read: a unit.
const READ_BLOCKS: usize = 16;
/// Between two writes of the busy writer. A log opens at four writes a second.
const WRITE_PAUSE: Duration = Duration::from_millis(100);

/// The name of the only clone.
pub(super) const CLONE: &str = "clone";
/// The blocks before the border, where a disk spans containers. It is no multiple of a unit.
const BLOCKS_BEFORE_BORDER: usize = 200;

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
    /// The byte at which its first block lies.
    pub(super) start: u64,
    /// Lost bytes that the disk has overwritten, and that the snapshot of its clone still has.
    pub(super) kept_lost_bytes: u64,
    /// Writes whose outcome is unknown, until a read tells.
    in_doubt: BTreeMap<usize, Bytes>,
    record: DiskRecord,
}

impl Volume {
    /// Creates a disk. One that `is_packed` is compressed, encrypted or both.
    pub(super) async fn create(
        site: &Site,
        name: &'static str,
        (copies, scheme, is_packed): (u8, Option<Scheme>, bool),
        random: &mut Random,
    ) -> Result<Self, Failure> {
        let ciphers = [Encryption::XChaCha20Poly1305, Encryption::Aes256Gcm];
        let services = if is_packed { 1 + random.below(3) } else { 0 };
        let start = match site.rot().variety.spans_containers {
            true => DEFAULT_CONTAINER_BYTES - offset_of(BLOCKS_BEFORE_BORDER),
            false => 0,
        };
        let has_duplicates = site.rot().variety.has_duplicates && name == "packed-copies";
        let spec = DiskSpec {
            name: name.into(),
            size_bytes: start + offset_of(BLOCKS),
            replication_factor: Some(copies),
            deduplication: has_duplicates.then_some(true),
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
            find(site, node, name).await
        };
        Ok(Self {
            name,
            image: vec![Some(vec![0; BLOCK_BYTES].into()); BLOCKS],
            start,
            kept_lost_bytes: 0,
            in_doubt: BTreeMap::new(),
            record: site.until(("service", "creating a disk"), create).await?,
        })
    }

    /// Clones the disk, and overwrites parts of the clone.
    pub(super) async fn add_clone(
        &self,
        site: &Site,
        random: &mut Random,
    ) -> Result<Self, Failure> {
        let (name, nonce, node) = (CLONE, Some(random.bits()), site.any_node(random));
        let spec = CloneSpec {
            name: name.into(),
            ..CloneSpec::default()
        };
        let create = async || {
            let client = site.client();
            (client.clone_disk(self.name, spec.clone(), nonce).await).map_err(text)?;
            find(site, node, name).await
        };
        let mut clone = Self {
            name,
            image: self.image.clone(),
            start: self.start,
            kept_lost_bytes: 0,
            in_doubt: BTreeMap::new(),
            record: site.until(("service", "cloning a disk"), create).await?,
        };
        let ranges = [(); 3].map(|()| any_range(random));
        clone.write(site, &ranges, random).await?;
        Ok(clone)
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
            writes.push(any_range(random));
        }
        let mut writes = Vec::from_iter(writes.into_iter().map(|it| self.renew(it, random)));
        if self.record.policy.deduplication {
            let (from, to) = (
                random.index(BLOCKS / 4),
                BLOCKS / 2 + random.index(BLOCKS / 4),
            );
            let blocks = self.image[from..from + BLOCKS / 4].iter().flatten();
            let blocks = Vec::from_iter(blocks.cloned());
            writes.push(self.put(to, blocks));
        }
        self.send(site, &writes, random).await
    }

    /// Gives these blocks new contents, in one write for each range.
    pub(super) async fn write(
        &mut self,
        site: &Site,
        ranges: &[Range<usize>],
        random: &mut Random,
    ) -> Result<(), Failure> {
        let writes = Vec::from_iter(ranges.iter().map(|it| self.renew(it.clone(), random)));
        self.send(site, &writes, random).await
    }

    fn renew(&mut self, range: Range<usize>, random: &mut Random) -> (u64, Bytes) {
        self.put(range.start, range.map(|_| new_block(random)).collect())
    }

    /// Enters `blocks` into the image, and returns the offset and data of their write.
    fn put(&mut self, first: usize, blocks: Vec<Bytes>) -> (u64, Bytes) {
        let (range, data) = (first..first + blocks.len(), blocks.concat());
        self.image.splice(range, blocks.into_iter().map(Some));
        (self.start + offset_of(first), data.into())
    }

    async fn send(
        &self,
        site: &Site,
        writes: &[(u64, Bytes)],
        random: &mut Random,
    ) -> Result<(), Failure> {
        let node = site.any_node(random);
        let write = async || {
            let (disk, writes) = (self.attach(site, node).await?, writes.to_vec());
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
            let (disk, offset) = (disk.clone(), self.start + offset_of(first));
            let read = |_| async move { disk.read(offset, offset_of(count)).await };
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
        let (mut units, mut first) = (BTreeMap::new(), 0);
        let sectors = |blocks| u32::try_from(offset_of(blocks) / BLOCK_UNIT_BYTES).expect("few");
        let border = if self.start > 0 {
            BLOCKS_BEFORE_BORDER
        } else {
            BLOCKS
        };
        for (index, end) in (0..).zip(BTreeSet::from([border, BLOCKS])) {
            let container = map::container(&self.record, index);
            let within = (self.start + offset_of(first)) % self.record.container_bytes;
            let first_block = u32::try_from(within / BLOCK_UNIT_BYTES).expect("in a container");
            let request = ShardRequest::Lookup {
                container,
                layers: self.record.layers.clone(),
                first_block,
                blocks: sectors(end - first),
            };
            let reply = map::ask(&site.cluster, container, request).await;
            let Some(ShardReply::View(view)) = reply else {
                return Err("the shard does not answer a look-up".into());
            };
            let block = |sector: u32| first + ((sector - first_block) / sectors(1)) as usize;
            for extent in view.extents {
                if let MapTarget::Data { blob, unit, .. } = extent.target {
                    let blocks =
                        block(extent.first_block)..block(extent.first_block + extent.blocks);
                    units.extend(blocks.map(|block| (block, (blob, unit))));
                }
            }
            first = end;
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
        let own = Random::from_seed(random.bits());
        let writing = (writer.clone()).write(node.clone(), (disk, self.start), own);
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

fn any_range(random: &mut Random) -> Range<usize> {
    let first = random.index(BLOCKS);
    first..(first + 1 + random.index(40)).min(BLOCKS)
}

async fn find(site: &Site, node: NodeIndex, name: &'static str) -> Result<DiskRecord, String> {
    let find = |node: Node| async move {
        let listed = node.groups().disk_entries(Some(name), 5 * SECOND).await;
        Some(listed.ok()?.entries.pop()?.record)
    };
    Ok(site.on(node, find).await?.ok_or("it is not listed")?)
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
    async fn write(self, node: Node, (disk, start): (VirtualDisk, u64), mut random: Random) {
        for number in random.index(BLOCKS).. {
            if self.state().is_stopped {
                break;
            }
            let (block, data) = (number % BLOCKS, new_block(&mut random));
            self.state().unanswered = Some((block, data.clone()));
            let offset = start + offset_of(block);
            let writing = disk.write(offset, data.clone(), OperationTag(number as u64));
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
