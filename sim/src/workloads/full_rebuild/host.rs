//! [`Host`]: the one disk of a run, and what each of its pieces holds.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Random;
use hedgerow_node::{Node, OperationTag};
use hedgerow_protocol::{PlacementRule, Policy, RootCommand, RootOutcome};
use hedgerow_proxy::{IoError, VirtualDisk};

use super::ROOM;
use crate::failure::Failure;
use crate::oracles::census::ASK_TIMEOUT;
use crate::plan::{DISK, FullRebuild};
use crate::workloads::site::{SECOND, Site, text};
use crate::world::NodeIndex;

pub(super) const CONTAINER_BYTES: u64 = 1 << 20;
/// What one request writes.
const PIECE_BYTES: u64 = 128 << 10;
pub(super) const CONTAINER_PIECES: usize = 8;
/// For so long the gateways hold a refused write back, before its host gets an error.
const SPACE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Host {
    /// It never leaves.
    node: NodeIndex,
    /// By piece: the number of its last write, 0 for zeros.
    tags: Vec<u64>,
    writes: u64,
}

fn contents(tag: u64) -> Bytes {
    let mut data = vec![0; usize::try_from(PIECE_BYTES).expect("small")];
    if tag != 0 {
        data.as_chunks_mut().0.fill(tag.to_le_bytes());
    }
    data.into()
}

fn offset_of(piece: usize) -> u64 {
    piece as u64 * PIECE_BYTES
}

impl Host {
    pub(super) async fn create(site: &Site, node: NodeIndex) -> Result<Self, Failure> {
        let command = RootCommand::CreateDisk {
            nonce: 1,
            name: DISK.into(),
            size_bytes: 2 * FullRebuild::POOL_BYTES,
            container_bytes: CONTAINER_BYTES,
            policy: Policy {
                replication_factor: 3,
                placement: PlacementRule::Agnostic,
                compression: false,
                ..Policy::default()
            },
            description: String::new(),
        };
        let create = async || {
            let command = command.clone();
            let ask =
                |it: Node| async move { it.groups().root_command(command, ASK_TIMEOUT).await };
            match site.on(node, ask).await? {
                Ok(RootOutcome::Disk(_)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        };
        site.until(("service", "creating a disk"), create).await?;
        let (tags, writes) = (Vec::new(), 0);
        Ok(Self { node, tags, writes })
    }

    pub(super) fn pieces(&self) -> usize {
        self.tags.len()
    }

    /// What `work` does with the attached disk.
    async fn with_disk<T, F>(
        &self,
        site: &Site,
        work: impl FnOnce(VirtualDisk) -> F + Send + 'static,
    ) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send,
    {
        let attached = |node: Node| async move {
            let proxy = node.proxy().ok_or("no proxy runs")?;
            Ok(work(proxy.attach(DISK).await.map_err(text)?).await)
        };
        site.on(self.node, attached).await?
    }

    /// Writes a piece, or discards it. Oracle `room`: no host gets an error for lack of space.
    pub(super) async fn change(
        &mut self,
        site: &Site,
        piece: usize,
        discards: bool,
    ) -> Result<(), Failure> {
        self.writes += 1;
        let (tag, offset) = (self.writes, offset_of(piece));
        let give_up = site.now() + SPACE_TIMEOUT;
        let work = move |disk: VirtualDisk| async move {
            match discards {
                true => disk.zero(offset, PIECE_BYTES, OperationTag(tag)).await,
                false => disk.write(offset, contents(tag), OperationTag(tag)).await,
            }
        };
        let attempt = async || match self.with_disk(site, work).await? {
            Err(IoError::NoRoom { .. }) if site.now() >= give_up => Ok(false),
            result => result.map(|()| true).map_err(text),
        };
        if !site.until(("service", "writing"), attempt).await? {
            let levels = super::levels(site);
            let text =
                format!("a write is refused for lack of space; the pools are at {levels:?} %");
            return Err(Failure::correctness(ROOM, text));
        }
        self.tags.resize(self.tags.len().max(piece + 1), 0);
        self.tags[piece] = if discards { 0 } else { tag };
        Ok(())
    }

    /// Overwrites a fifth of the disk, at about 1 MiB a second.
    pub(super) async fn overwrite(
        &mut self,
        site: &Site,
        random: &mut Random,
    ) -> Result<(), Failure> {
        for _ in 0..self.pieces() / 5 {
            self.change(site, random.index(self.pieces()), false)
                .await?;
            site.world.sleep(SECOND / 8).await;
        }
        Ok(())
    }

    /// Every piece holds what was written last.
    pub(super) async fn check(&self, site: &Site) -> Result<(), Failure> {
        for (piece, tag) in self.tags.iter().enumerate() {
            let work =
                move |it: VirtualDisk| async move { it.read(offset_of(piece), PIECE_BYTES).await };
            let read = async || self.with_disk(site, work).await?.map_err(text);
            if site.until(("service", "reading"), read).await? != contents(*tag) {
                let text = format!("piece {piece} does not hold the data of write {tag}");
                return Err(Failure::correctness("full-rebuild-reads", text));
            }
        }
        Ok(())
    }
}
