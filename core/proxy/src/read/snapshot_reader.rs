//! [`SnapshotReader`]: reads a snapshot on any node, without a lease, a fence or a log entry.
//!
//! Invariant: a shard's answer is used only if the snapshot was seen to exist at that shard's
//! revision of the retention or a later one. A pruned snapshot therefore never reads as zeros.
//! Does not: cache the map, or keep the snapshot from being deleted.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, BoxFuture, ContainerId, Env, KeyError};
use hedgerow_net::{GroupClient, Rpc};
use hedgerow_protocol::{
    DamagedBytes, HistoryAnswer, HistoryQuery, ReadSource, RootAnswer, RootQuery, ShardRefusal,
    ShardReply, ShardRequest, SnapshotAnswer, SnapshotQuery,
};

use super::fetch::salvage::{is_read, unit_of};
use super::fetch::{DamageWatch, FetchError, Fetcher};
use super::suspects::Lacking;
use crate::cipher::Keys;
use crate::container::{Container, KnownExtent, known_extents};
use crate::dedup::{Freshness, locate_blobs};
use crate::metrics::Trace;
use crate::pieces::{Piece, pieces};
use crate::place::Place;
use crate::timeouts::{BACKOFF, LOOK_UP_TIMEOUT, READ_TIMEOUT, REFRESH_TIMEOUT};

/// The longest read: that of a gateway, whose look-up is known to fit one message.
const READ_BYTES_MAX: u64 = 16 << 20;
/// How long the root is asked whether the snapshot exists; an election ends within it.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// Pieces that a search for unreadable ranges reads at the same time.
const PROBES_AT_ONCE: usize = 16;
/// Between two reads of a piece that has no intact copy, until that has lasted.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// Ends the message on data that no retry will read.
const ADVICE: &str = "`hedgerow disk damage` lists such ranges, and skipping lost data reads them \
    as zeros (CLI: --skip-lost)";

/// Why a snapshot was not read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotReadError {
    /// The request is wrong; the text says why.
    #[error("{0}")]
    Invalid(String),
    /// The snapshot or its disk was deleted. A retry will not help.
    #[error("the snapshot was deleted")]
    Deleted,
    /// The root, a shard or the stores did not answer in time: try again later.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// Every member that should hold this data answered, and none has an intact copy.
    #[error("no intact copy of {0}")]
    Damaged(String),
    /// The disk is encrypted, and its keys are not available.
    #[error(transparent)]
    Key(KeyError),
}

fn unavailable(reason: impl ToString) -> SnapshotReadError {
    SnapshotReadError::Unavailable(reason.to_string())
}

/// Reads one snapshot. Clones share what is known of it.
///
/// A source without a snapshot gives the disk as each look-up finds it, which is consistent only
/// while nobody writes.
#[derive(Clone)]
pub struct SnapshotReader(Arc<SnapshotState>);

struct SnapshotState {
    env: Env,
    groups: GroupClient,
    fetcher: Fetcher,
    source: ReadSource,
    /// The disk is encrypted, and this reader has no keys.
    is_locked: bool,
    /// The newest revision of the disk's retention at which the snapshot existed.
    confirmed: AtomicU64,
    /// A range of which some copy was missing is being looked up again.
    looking_again: AtomicBool,
}

impl SnapshotReader {
    /// A reader of `source`, as the root answered it. Only one from [`crate::Proxy::snapshot_reader`] can
    /// read the contents of an encrypted disk.
    #[must_use]
    pub fn new(env: Env, rpc: Rpc, groups: GroupClient, source: ReadSource) -> Self {
        let keys = Arc::new(Keys::none(&source.disk.policy));
        Self::with_keys(env, rpc, groups, source, keys)
    }

    pub(crate) fn with_keys(
        env: Env,
        rpc: Rpc,
        groups: GroupClient,
        source: ReadSource,
        keys: Arc<Keys>,
    ) -> Self {
        Self(Arc::new(SnapshotState {
            is_locked: keys.is_sealing() && keys.key_id() == 0,
            fetcher: Fetcher::new(env.clone(), rpc, groups.clone(), keys, None),
            env,
            groups,
            confirmed: AtomicU64::new(source.retention.revision),
            source,
            looking_again: AtomicBool::new(false),
        }))
    }

    /// The size of the disk when the snapshot was taken.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        let ReadSource { disk, snapshot, .. } = &self.0.source;
        snapshot
            .as_ref()
            .map_or(disk.size_bytes, |snapshot| snapshot.size_bytes)
    }

    /// Reads `length` bytes at `offset`. Both are multiples of 512, and `length` is at most 16 MiB.
    ///
    /// # Errors
    /// [`SnapshotReadError`].
    pub async fn read(&self, offset: u64, length: u64) -> Result<Bytes, SnapshotReadError> {
        self.read_boxed(offset, length).await
    }

    #[inline(never)]
    fn read_boxed(
        &self,
        offset: u64,
        length: u64,
    ) -> BoxFuture<'_, Result<Bytes, SnapshotReadError>> {
        Box::pin(async move {
            self.check(offset, length)?;
            if self.0.is_locked {
                return Err(SnapshotReadError::Key(KeyError::NotConfigured));
            }
            let container_bytes = self.0.source.disk.container_bytes;
            let cut = pieces(offset, length, container_bytes, container_bytes);
            let mut parts = try_join_all(cut.iter().map(|piece| self.read_piece(piece))).await?;
            if parts.len() == 1 {
                return Ok(parts.remove(0));
            }
            Ok(parts.concat().into())
        })
    }

    /// The parts of `ranges` that are marked as lost, or whose units have no intact copy, ascending. Each
    /// range is as for [`SnapshotReader::read`].
    ///
    /// # Errors
    /// [`SnapshotReadError`]. Data on a store that does not answer is unavailable, and never listed.
    pub fn find_unreadable<'a>(
        &'a self,
        ranges: &'a [Range<u64>],
    ) -> BoxFuture<'a, Result<Vec<DamagedBytes>, SnapshotReadError>> {
        Box::pin(async move {
            // Without the keys, every unit would seem to be corrupt.
            if self.0.is_locked {
                return Err(SnapshotReadError::Key(KeyError::NotConfigured));
            }
            let (env, container_bytes) = (&self.0.env, self.0.source.disk.container_bytes);
            let mut suspects = Vec::new();
            for range in ranges {
                let length = range.end.saturating_sub(range.start);
                self.check(range.start, length)?;
                suspects.extend(pieces(
                    range.start,
                    length,
                    container_bytes,
                    container_bytes,
                ));
            }
            let (mut found, mut damaged) = (Vec::new(), DamageWatch::default());
            let give_up = env.now() + READ_TIMEOUT;
            loop {
                let mut probed = Vec::new();
                for some in suspects.chunks(PROBES_AT_ONCE) {
                    let probes = Vec::from_iter(some.iter().map(|piece| self.probe(piece)));
                    probed.extend(try_join_all(probes).await?);
                }
                for (piece, (parts, blobs)) in std::mem::take(&mut suspects).into_iter().zip(probed)
                {
                    let new = blobs
                        .iter()
                        .filter(|it| !damaged.is_lasting(**it, env.now()));
                    match new.count() {
                        0 => found.extend(parts),
                        _ => suspects.push(piece),
                    }
                }
                if suspects.is_empty() {
                    DamagedBytes::coalesce(&mut found);
                    return Ok(found);
                }
                if env.now() >= give_up {
                    return Err(unavailable("its blobs keep moving"));
                }
                env.sleep(PROBE_PAUSE).await;
            }
        })
    }

    /// What cannot be read of `piece` now, and the blobs of that which is not marked as lost.
    async fn probe(
        &self,
        piece: &Piece,
    ) -> Result<(Vec<DamagedBytes>, BTreeSet<BlobName>), SnapshotReadError> {
        let (container, container_bytes) =
            (self.container_of(piece), self.0.source.disk.container_bytes);
        let range = piece.first_block..piece.first_block + piece.blocks;
        let (mut extents, lost) = self.look_up_all(&container, &range).await?;
        let salvaged = self.0.fetcher.salvage(&container, &extents).await;
        if !salvaged.unreachable.is_empty() {
            let place = Place::new(piece.index, container_bytes);
            return Err(unavailable(format!("{place} has no usable copy")));
        }
        extents.retain(|extent| !is_read(extent, &salvaged.units));
        let start = u64::from(piece.index.0) * container_bytes;
        let parts = extents.iter().chain(&lost).map(|extent| DamagedBytes {
            offset: start + u64::from(extent.first_block) * BLOCK_UNIT_BYTES,
            length: u64::from(extent.blocks) * BLOCK_UNIT_BYTES,
            is_lost: extent.target.is_lost(),
        });
        let blobs = extents.iter().filter_map(unit_of).map(|(blob, _)| blob);
        Ok((parts.collect(), blobs.collect()))
    }

    fn container_of(&self, piece: &Piece) -> Container {
        let disk = &self.0.source.disk;
        Container::new(ContainerId {
            family: disk.family,
            disk: disk.disk,
            index: piece.index,
        })
    }

    /// Returns when a shard's answer that carries `revision` may be used. It asks the root only if
    /// the snapshot has not been seen to exist at that revision.
    ///
    /// # Errors
    /// [`SnapshotReadError::Deleted`] or [`SnapshotReadError::Unavailable`].
    pub async fn confirm(&self, revision: u64) -> Result<(), SnapshotReadError> {
        self.confirm_boxed(revision).await
    }

    #[inline(never)]
    fn confirm_boxed(&self, revision: u64) -> BoxFuture<'_, Result<(), SnapshotReadError>> {
        Box::pin(async move {
            let SnapshotState {
                source,
                groups,
                confirmed,
                ..
            } = &*self.0;
            let is_news = revision > confirmed.load(Ordering::SeqCst);
            let Some(snapshot) = source.snapshot.as_ref().filter(|_| is_news) else {
                return Ok(());
            };
            let query = RootQuery::Snapshots(SnapshotQuery::ById(snapshot.id));
            match groups
                .root_query(query, CONFIRM_TIMEOUT)
                .await
                .map_err(unavailable)?
            {
                RootAnswer::Snapshots(SnapshotAnswer::Source(found)) => {
                    let found = found.ok_or(SnapshotReadError::Deleted)?;
                    confirmed.fetch_max(found.retention.revision, Ordering::SeqCst);
                    Ok(())
                }
                _ => Err(unavailable("the root gave an unexpected answer")),
            }
        })
    }

    fn check(&self, offset: u64, length: u64) -> Result<(), SnapshotReadError> {
        let size_bytes = self.size_bytes();
        let reason = if !(offset | length).is_multiple_of(BLOCK_UNIT_BYTES) {
            format!("both must be multiples of {BLOCK_UNIT_BYTES}")
        } else if length > READ_BYTES_MAX {
            format!("one read returns at most {READ_BYTES_MAX} bytes")
        } else if offset
            .checked_add(length)
            .is_none_or(|end| end > size_bytes)
        {
            format!("the snapshot ends at {size_bytes}")
        } else {
            return Ok(());
        };
        Err(SnapshotReadError::Invalid(format!(
            "cannot read {length} bytes at offset {offset}: {reason}"
        )))
    }

    /// Every attempt looks the range up anew: compaction may have moved its blobs.
    async fn read_piece(&self, piece: &Piece) -> Result<Bytes, SnapshotReadError> {
        let SnapshotState {
            env,
            source,
            fetcher,
            ..
        } = &*self.0;
        let container = self.container_of(piece);
        let place = Place::new(piece.index, source.disk.container_bytes);
        let range = piece.first_block..piece.first_block + piece.blocks;
        let give_up = env.now() + READ_TIMEOUT;
        let (mut backoff, mut damaged) = (BACKOFF, DamageWatch::default());
        loop {
            let error = match self.look_up(&container, &range).await {
                Ok(extents) => {
                    let (lacking, trace) = (Mutex::default(), Trace::default());
                    let fetched = fetcher.fetch(&container, &range, &extents, &lacking, &trace);
                    match fetched.await {
                        Ok(bytes) => {
                            let lacking = lacking.into_inner().expect("no panic under this lock");
                            self.look_again(container, range, lacking);
                            return Ok(bytes);
                        }
                        Err(FetchError::NoIntactCopy(blob)) => {
                            if damaged.is_lasting(blob, env.now()) {
                                let text = format!("{}; {ADVICE}", place.blocks(&range));
                                return Err(SnapshotReadError::Damaged(text));
                            }
                        }
                        Err(FetchError::Unreachable) => damaged.clear(),
                    }
                    unavailable(format!("{place} has no usable copy"))
                }
                Err(error @ SnapshotReadError::Unavailable(_)) => error,
                Err(error) => return Err(error),
            };
            if env.now() >= give_up {
                return Err(error);
            }
            env.sleep(backoff.next_pause()).await;
        }
    }

    /// The extents of `range`, none of which may be lost; `container` learns their placements.
    async fn look_up(
        &self,
        container: &Container,
        range: &Range<u32>,
    ) -> Result<Vec<KnownExtent>, SnapshotReadError> {
        let (extents, lost) = self.look_up_all(container, range).await?;
        let place = Place::new(container.id.index, self.0.source.disk.container_bytes);
        match super::first_lost(place, &lost) {
            Some(lost) => Err(SnapshotReadError::Damaged(format!("{lost}; {ADVICE}"))),
            None => Ok(extents),
        }
    }

    /// The same, with the extents that are marked as lost apart, second.
    async fn look_up_all(
        &self,
        container: &Container,
        range: &Range<u32>,
    ) -> Result<(Vec<KnownExtent>, Vec<KnownExtent>), SnapshotReadError> {
        let SnapshotState {
            env,
            source,
            groups,
            ..
        } = &*self.0;
        let request = ShardRequest::History(HistoryQuery::Lookup {
            container: container.id,
            chain: source.chain.clone(),
            first_block: range.start,
            blocks: range.end - range.start,
        });
        let reply = match groups.directory().shard_of(container.id) {
            Some(group) => groups
                .shard(group, request, LOOK_UP_TIMEOUT)
                .await
                .map_err(unavailable),
            None => Err(unavailable("the shard table is not known")),
        };
        let error = match reply {
            Ok(ShardReply::History(HistoryAnswer::View { view, revision })) => {
                self.confirm(revision).await?;
                for (id, placement) in &view.placements {
                    container.learn(*id, placement.clone());
                }
                let (mut extents, fresh) = (known_extents(&view), Freshness::Fresh);
                let lost = Vec::from_iter(extents.extract_if(.., |it| it.target.is_lost()));
                if !source.disk.policy.deduplication
                    || locate_blobs((env, groups), container, &mut extents, fresh).await
                {
                    return Ok((extents, lost));
                }
                unavailable("the shard of a shared blob does not answer")
            }
            Ok(ShardReply::Refused(refusal @ ShardRefusal::Deleted)) => {
                if source.snapshot.is_none() {
                    return Err(SnapshotReadError::Deleted);
                }
                self.confirm(u64::MAX).await?;
                unavailable(refusal)
            }
            Ok(ShardReply::Refused(refusal)) => unavailable(refusal),
            Ok(_) => unavailable("the shard gave an unexpected answer"),
            Err(error) => error,
        };
        // The container may have moved to another shard.
        groups.refresh(env.now() + REFRESH_TIMEOUT).await;
        Err(error)
    }

    /// Has the members repaired that lack a blob which a later look-up still names. One range at a
    /// time; a later read or a scrub finds the others.
    fn look_again(&self, container: Container, range: Range<u32>, lacking: Vec<Lacking>) {
        if lacking.is_empty() || self.0.looking_again.swap(true, Ordering::SeqCst) {
            return;
        }
        let reader = self.clone();
        self.0.env.spawn("snapshot-look-again", async move {
            if let Ok(fresh) = reader.look_up(&container, &range).await {
                reader
                    .0
                    .fetcher
                    .report_lacking(&container, &lacking, &fresh);
            }
            reader.0.looking_again.store(false, Ordering::SeqCst);
        });
    }
}
