//! A played cluster that keeps maps, blobs, pins and the fingerprint index of several disks.

use std::collections::BTreeMap;

use hedgerow_protocol::{
    BUCKET_ADDRESS_BYTES, BlobGrains, CommitTarget, DedupAnswer, DedupCommand, DedupQuery,
    Encryption, Extensions, FingerprintKey, GarbageCount, HistoryAnswer, HistoryQuery, Hook,
    KeyPage, KeyRing, KeyRingId, Lineage, Located, Manifest, Reference, RingKeys, SnapshotOutcome,
};

use super::super::*;
use crate::{KnownExtent, Metacache};

/// The disks by number: name, block size and domain.
const DISKS: [(&str, u32, u64); 5] = [
    ("first", 512, 1),
    ("second", 4096, 1),
    ("wide", 65536, 1),
    ("bucket", 4096, 1),
    ("stranger", 4096, 2),
];

pub(super) fn record(number: u64) -> DiskRecord {
    let (name, block_size, _) = DISKS[usize::try_from(number).unwrap()];
    let mut record = Other::record();
    (record.disk, record.family) = (VirtualDiskId(number), FamilyId(number));
    (record.name, record.container_bytes) = (name.into(), 8 << 20);
    (record.policy.block_size, record.policy.deduplication) = (block_size, true);
    if name == "bucket" {
        record.size_bytes = BUCKET_ADDRESS_BYTES;
    }
    record
}

#[derive(Default)]
pub(super) struct Kept {
    writers: u64,
    maps: BTreeMap<ContainerId, Metacache>,
    pub(super) blobs: BTreeMap<BlobName, (BlobHeader, Bytes)>,
    pub(super) manifests: BTreeMap<BlobName, Manifest>,
    hooks: BTreeMap<(u64, Hook), BlobName>,
    /// Blob and write.
    pub(super) pins: BTreeSet<(BlobName, BlobName)>,
    pub(super) sent_bytes: usize,
    pub(super) references: usize,
    pub(super) hook_questions: usize,
    pub(super) voids: usize,
    /// What the next listing of mostly dead blobs has.
    pub(super) sparse: Option<std::ops::Range<u32>>,
    /// Requests for which it is true get no answer.
    pub(super) is_lost: Option<fn(&ShardRequest) -> bool>,
    /// The reply to the next request for which it is true gets lost.
    pub(super) loses_reply: Option<fn(&ShardRequest) -> bool>,
    /// If set, the only store that has the blobs, and so the placement of every container.
    pub(super) moved_to: Option<StoreId>,
}

impl Kept {
    fn root(&mut self, request: RootRequest) -> RootReply {
        let query = match request {
            RootRequest::Query(query) => query,
            RootRequest::Propose(commands) => {
                return RootReply::Outcomes(commands.iter().map(|one| self.grant(one)).collect());
            }
        };
        RootReply::Answer(match query {
            RootQuery::Table => RootAnswer::Table(table()),
            RootQuery::DiskByName(name) => {
                RootAnswer::Disk((0..5).map(record).find(|one| one.name == name))
            }
            RootQuery::Keys(_) => RootAnswer::Keys(KeyPage {
                rings: vec![KeyRing {
                    ring: KeyRingId(1),
                    cipher: Encryption::None,
                    shared_by: None,
                    keys: Some(RingKeys::Clear(FingerprintKey([3; 32]))),
                    extensions: Extensions::default(),
                }],
                ..KeyPage::default()
            }),
            other => panic!("not asked here: {other:?}"),
        })
    }

    fn grant(&mut self, command: &RootCommand) -> RootOutcome {
        let RootCommand::Attach { disk, .. } = command else {
            return match command {
                RootCommand::Renew(_) => RootOutcome::Renewed { renewed_at: 1 },
                _ => RootOutcome::Done,
            };
        };
        self.writers += 1;
        let (mut lineage, writer) = (Lineage::default(), WriterId(self.writers));
        lineage.set_dedup_domain(DISKS[usize::try_from(disk.0).unwrap()].2);
        let disk = record(disk.0);
        let grant = Box::new(Grant { disk, writer });
        RootOutcome::Snapshots(SnapshotOutcome::Granted(grant, lineage))
    }

    fn shard(&mut self, request: ShardRequest) -> ShardReply {
        match request {
            ShardRequest::Propose(commands) => {
                ShardReply::Outcomes(commands.into_iter().map(|one| self.apply(one)).collect())
            }
            ShardRequest::Names { .. } => {
                ShardReply::Names(vec![hedgerow_protocol::NameState::Unknown])
            }
            ShardRequest::ContainersAfter { .. } => ShardReply::ContainersAfter {
                found: Vec::new(),
                more: false,
            },
            ShardRequest::Lookup {
                container,
                first_block,
                blocks,
                ..
            } => ShardReply::View(self.view(container, first_block..first_block + blocks)),
            ShardRequest::History(HistoryQuery::Lookup {
                container,
                first_block,
                blocks,
                ..
            }) => {
                let view = self.view(container, first_block..first_block + blocks);
                ShardReply::History(HistoryAnswer::View { view, revision: 0 })
            }
            ShardRequest::Garbage { .. } => ShardReply::Garbage {
                count: GarbageCount::default(),
                next: None,
            },
            ShardRequest::Sparse { container, .. } => {
                let range = self.sparse.take().unwrap();
                let view = self.view(container, range);
                ShardReply::Sparse { view, next: None }
            }
            ShardRequest::Dedup(query) => ShardReply::Dedup(self.answer(query)),
            other => panic!("not asked here: {other:?}"),
        }
    }

    fn map(&mut self, container: ContainerId) -> &mut Metacache {
        self.maps.entry(container).or_insert_with(|| {
            let mut map = Metacache::new(usize::MAX);
            put(&mut map, (0, 1 << 20), MapTarget::Hole, None);
            map
        })
    }

    fn placement(&self) -> Placement {
        let mut placement = placement();
        if let Some(store) = self.moved_to {
            placement.epoch.0 += 1;
            placement.members.truncate(1);
            placement.members[0].store = store;
        }
        placement
    }

    fn view(&mut self, container: ContainerId, range: std::ops::Range<u32>) -> MapView {
        let extent = |known: KnownExtent| MapExtent {
            first_block: known.first_block,
            blocks: known.blocks,
            target: known.target,
            version: known.version,
        };
        let known = self.map(container).look_up(&range).unwrap();
        MapView {
            index: 5,
            last_change: 5,
            generation: None,
            extents: known.into_iter().map(extent).collect(),
            placements: vec![(container, self.placement())],
            incomplete: Vec::new(),
        }
    }

    fn locate(&self, blobs: &[BlobName], is_there: impl Fn(&BlobName) -> bool) -> Located {
        let (found, missing): (Vec<_>, _) = blobs.iter().copied().partition(is_there);
        let placed = |blob: BlobName| (blob.container, self.placement());
        Located {
            placements: found.into_iter().map(placed).collect(),
            incomplete: Vec::new(),
            missing,
        }
    }

    fn answer(&mut self, query: DedupQuery) -> DedupAnswer {
        match query {
            DedupQuery::Hooks { domain, hooks } => {
                self.hook_questions += 1;
                let follow = |hook| self.hooks.get(&(domain.0, hook)).copied();
                DedupAnswer::Hooks(hooks.into_iter().map(follow).collect())
            }
            DedupQuery::Manifests {
                blobs,
                following_chunks,
                ..
            } => {
                let mut found = BTreeMap::new();
                for blob in blobs {
                    let mut left = following_chunks as usize;
                    for (name, manifest) in self.manifests.range(blob..) {
                        if name.container != blob.container || left == 0 {
                            break;
                        }
                        found.insert(*name, manifest.clone());
                        left -= left.min(manifest.chunks.len()) * usize::from(*name != blob);
                    }
                }
                DedupAnswer::Manifests(found.into_iter().collect())
            }
            DedupQuery::Locate(blobs) => DedupAnswer::Located(self.locate(&blobs, |_| true)),
            other => panic!("not asked here: {other:?}"),
        }
    }

    fn apply(&mut self, command: ShardCommand) -> ShardOutcome {
        match command {
            ShardCommand::Fence { .. } => ShardOutcome::Fenced {
                last_change: 1,
                placement: Some(self.placement()),
            },
            ShardCommand::Void { sequences, .. } => {
                self.voids += sequences.len();
                let ends = sequences.into_iter().map(|one| (one, AttemptEnd::Void));
                ShardOutcome::Ended(ends.collect())
            }
            ShardCommand::Commit(commit) => self.commit(&commit, &[]),
            ShardCommand::Dedup(DedupCommand::Commit(write)) => {
                self.commit(&write.commit, &write.references)
            }
            ShardCommand::Dedup(DedupCommand::Index(all)) => {
                for one in all {
                    if self.blobs.contains_key(&one.blob) {
                        let hooks = one.manifest.hooks().into_iter();
                        (self.hooks).extend(hooks.map(|hook| ((one.domain.0, hook), one.blob)));
                        self.manifests.insert(one.blob, one.manifest);
                    }
                }
                ShardOutcome::Done
            }
            ShardCommand::Dedup(DedupCommand::PinGrains(pin, grains)) => {
                let located = self.locate(&pin.blobs, |blob| self.manifests.contains_key(blob));
                let wanted = pin.blobs.iter().copied().zip(grains);
                let mut pinned =
                    Vec::from_iter(wanted.map(|(blob, grains)| BlobGrains { blob, grains }));
                pinned.retain(|one| !located.missing.contains(&one.blob));
                self.pins
                    .extend(pinned.iter().map(|one| (one.blob, pin.by)));
                ShardOutcome::PinnedGrains(Box::new(located), pinned)
            }
            ShardCommand::Relocate(relocate) => {
                let from = relocate.moves.iter().map(|one| one.from);
                from.for_each(|blob| self.free(blob));
                ShardOutcome::Committed { index: 9 }
            }
            other => panic!("not asked here: {other:?}"),
        }
    }

    /// Its hooks stay, as they do for a while in a shard.
    pub(super) fn free(&mut self, blob: BlobName) {
        self.blobs.remove(&blob);
        self.manifests.remove(&blob);
    }

    fn commit(&mut self, commit: &Commit, references: &[Reference]) -> ShardOutcome {
        let (container, writer, sequence) = (commit.container, commit.writer, commit.sequence);
        let name = BlobName {
            container,
            writer,
            sequence,
        };
        let version = Some(Version { writer, sequence });
        let data = |blob, unit, unit_offset_blocks, digest| MapTarget::Data {
            blob,
            unit,
            unit_offset_blocks,
            digest,
        };
        for extent in &commit.extents {
            let target = match extent.target {
                CommitTarget::Hole => MapTarget::Hole,
                CommitTarget::Data {
                    unit,
                    unit_offset_blocks,
                    digest,
                } => data(name, unit, unit_offset_blocks, digest),
            };
            let range = (extent.first_block, extent.blocks);
            put(self.map(container), range, target, version);
        }
        for one in references {
            if !self.pins.contains(&(one.blob, name)) {
                let reason = format!("{one:?} has no pin");
                return ShardOutcome::Refused(ShardRefusal::Malformed { reason });
            }
            let target = data(one.blob, one.unit, one.unit_offset_blocks, one.digest);
            let range = (one.first_block, one.blocks);
            put(self.map(container), range, target, version);
        }
        self.references += references.len();
        ShardOutcome::Committed { index: 9 }
    }

    fn store(&mut self, request: HBlockRequest, payload: Bytes) -> (HBlockReply, Bytes) {
        match request {
            HBlockRequest::Write { header, .. } => {
                self.sent_bytes += payload.len();
                self.blobs.insert(header.name, (header, payload));
                let acknowledged = vec![StoreId(10), StoreId(20)];
                (HBlockReply::Written { acknowledged }, Bytes::new())
            }
            HBlockRequest::Read { store, name, units } => {
                let is_member = self.placement().has(store);
                let Some((header, stored)) = self.blobs.get(&name).filter(|_| is_member) else {
                    return (HBlockReply::Refused(HBlockRefusal::Missing), Bytes::new());
                };
                let (mut records, mut bytes) = (Vec::new(), Vec::new());
                for unit in units {
                    let (offset, length) = header.unit_range(unit).unwrap();
                    let offset = usize::try_from(offset).unwrap();
                    records.push(header.units[usize::from(unit)]);
                    bytes.extend_from_slice(&stored[offset..offset + length as usize]);
                }
                (HBlockReply::Units(records), bytes.into())
            }
            _ => (HBlockReply::Done, Bytes::new()),
        }
    }
}

fn put(map: &mut Metacache, range: (u32, u32), target: MapTarget, version: Option<Version>) {
    // A writer's higher sequence stands. Here only if it covers the whole range.
    let is_later = |old: &KnownExtent| {
        let pair = old.version.zip(version);
        pair.is_some_and(|(old, new)| old.writer == new.writer && old.sequence > new.sequence)
    };
    let standing = map.look_up(&(range.0..range.0 + range.1));
    if standing.is_some_and(|all| all.iter().all(is_later)) {
        return;
    }
    let (first_block, blocks) = range;
    let token = map.begin_commit(first_block..first_block + blocks);
    let extent = KnownExtent {
        first_block,
        blocks,
        target,
        version,
        missing: None,
    };
    map.end_commit(token, vec![extent]);
}

/// Serves the groups, or else the stores.
struct Played(Arc<Mutex<Kept>>, bool);

impl Service for Played {
    fn call(
        &self,
        _caller: Caller,
        message: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        if let Some(refusal) = refuse_many(&message) {
            return Box::pin(async { Ok(refusal) });
        }
        let mut kept = self.0.lock().unwrap();
        let (head, payload) = if self.1 {
            let reply = match decode::<GroupRequest>(&message.head).unwrap().body {
                GroupBody::Root(request) => GroupReply::Root(kept.root(request)),
                GroupBody::Shard(request) => {
                    if kept.is_lost.is_some_and(|is_lost| is_lost(&request)) {
                        return Box::pin(std::future::pending());
                    }
                    let lost = kept.loses_reply.take_if(|loses| loses(&request));
                    let reply = kept.shard(request);
                    if lost.is_some() {
                        return Box::pin(std::future::pending());
                    }
                    GroupReply::Shard(reply)
                }
                other => panic!("not asked here: {other:?}"),
            };
            (encode(&reply), Bytes::new())
        } else {
            let (reply, payload) = kept.store(decode(&message.head).unwrap(), message.payload);
            (encode(&reply), payload)
        };
        Box::pin(std::future::ready(Ok(Message::new(head, payload))))
    }
}

pub(super) struct Cluster {
    pub(super) env: Env,
    pub(super) rpc: Rpc,
    pub(super) groups: GroupClient,
    kept: Arc<Mutex<Kept>>,
}

impl Cluster {
    pub(super) async fn start() -> Self {
        let Stage {
            env, rpc, proxy, ..
        } = Stage::set().await;
        let kept = Arc::<Mutex<Kept>>::default();
        for (service, is_groups) in [(SERVICE_GROUP, true), (SERVICE_HBLOCK, false)] {
            let played = Played(Arc::clone(&kept), is_groups);
            rpc.serve(ServiceId(service), Arc::new(played));
        }
        Self {
            env,
            rpc,
            groups: proxy.groups().clone(),
            kept,
        }
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut Kept) -> T) -> T {
        act(&mut self.kept.lock().unwrap())
    }

    /// A proxy with empty caches.
    pub(super) fn proxy(&self) -> Proxy {
        let (env, rpc, groups) = (self.env.clone(), self.rpc.clone(), self.groups.clone());
        Proxy::start(env, rpc, groups, NODE, ProxyConfig::default())
    }

    /// Attaches a disk at a new proxy.
    pub(super) async fn attach(&self, name: &str) -> VirtualDisk {
        self.proxy().attach(name).await.unwrap()
    }
}
