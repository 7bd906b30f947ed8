//! Tests of a held bucket, through the client that gateways use and over a disk in memory.

mod events;
mod expiry;
mod fake;
mod listings;
mod locks;
mod model;
mod multipart;
mod objects;
mod space;
mod sse;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{
    BoxFuture, Clock, Env, FamilyId, Generation, Instant, Random, Secret, TenantId, VirtualDiskId,
    WallTime,
};
use hedgerow_net::testing::{MemoryNetwork, TestParts};
use hedgerow_protocol::*;

use self::fake::{Contents, Counts, Fake, World};
use super::disk::{BucketDisk, Geometry};
use crate::events::FoundDestination;
use crate::{Account, Bucket, HeldBucket, Ledger, ObjectService, ObjectStore, Staged};

const MIB: usize = 1 << 20;
const DAY: Duration = Duration::from_secs(86_400);
/// Tests begin at this time, which is noon.
const START: WallTime = WallTime(20_000 * 86_400_000 + 43_200_000);
const GEOMETRY: Geometry = Geometry {
    stamp_base: None,
    stamp_offset: 0,
    guarded_clone: None,
    rename: None,
    partitions: 4,
    block_bytes: 4096,
    container_bytes: 1 << 30,
    size_bytes: BUCKET_ADDRESS_BYTES,
    is_read_only: false,
};

type Answer<T> = BoxFuture<'static, Result<T, ObjectError>>;

/// A clock whose wall time passes.
struct Calendar(Arc<dyn Clock>);

impl Clock for Calendar {
    fn now(&self) -> Instant {
        self.0.now()
    }

    fn wall(&self) -> WallTime {
        WallTime(START.0 + self.now().as_nanoseconds() / 1_000_000)
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'static, ()> {
        self.0.sleep_until(deadline)
    }
}

/// A tenant's quota, whether the root records the bucket as unlocked, and the destinations.
struct Quota(AtomicU64, AtomicBool, events::Receivers);

impl Ledger for Quota {
    fn reserve(&self, total_bytes: u64) -> Answer<()> {
        let fits = total_bytes <= self.0.load(Ordering::SeqCst);
        let refusal = ObjectError::QuotaExceeded("tenant".into());
        Box::pin(async move { fits.then_some(()).ok_or(refusal) })
    }

    fn delete(&self) -> Answer<()> {
        Box::pin(async { Ok(()) })
    }

    fn set_unlocked(&self, is_unlocked: bool) -> Answer<()> {
        self.1.store(is_unlocked, Ordering::SeqCst);
        Box::pin(async { Ok(()) })
    }

    fn destination<'a>(&'a self, name: &'a str) -> BoxFuture<'a, FoundDestination> {
        Box::pin(async move { Ok(self.2.find(name)) })
    }
}

/// A node with one bucket, which it attaches whenever it has no live attachment.
struct Node {
    env: Env,
    world: Arc<Mutex<World>>,
    quota: Arc<Quota>,
    held: Mutex<Option<(HeldBucket, Fake)>>,
}

impl Node {
    fn held(&self) -> HeldBucket {
        let mut held = self.held.lock().unwrap();
        held.take_if(|(_, disk)| disk.is_lost());
        let attach = || {
            let disk = Fake::attach(&self.env, &self.world);
            let (geometry, quota) = (self.world.lock().unwrap().geometry, self.quota.clone());
            let own = Box::new(disk.clone());
            let (env, caches) = (self.env.clone(), crate::HeadCaches::new(&self.env));
            let held = HeldBucket::over(env, "test".into(), own, geometry, quota, &caches);
            (held, disk)
        };
        held.get_or_insert_with(attach).0.clone()
    }
}

impl ObjectService for Node {
    fn call(
        &self,
        _: &BucketEntry,
        action: ObjectAction,
        data: Bytes,
    ) -> Answer<(ObjectReply, Bytes)> {
        let (held, env) = (self.held(), self.env.clone());
        // A check that fails in one of the holder's tasks leaves its request without an answer.
        Box::pin(async move { env.timeout(DAY, held.serve(action, data)).await.unwrap() })
    }

    fn find(&self, _: &str, _: bool) -> Answer<Arc<BucketEntry>> {
        unreachable!()
    }

    fn buckets(&self, _: TenantId) -> Answer<Vec<BucketEntry>> {
        unreachable!()
    }

    fn create(&self, _: Principal, _: NewBucket) -> Answer<BucketEntry> {
        unreachable!()
    }

    fn access_key(&self, _: &str) -> Answer<Option<Arc<AccessKeyRecord>>> {
        unreachable!()
    }

    fn destination(&self, name: &str) -> Answer<Option<DestinationView>> {
        let found = self.quota.2.find(name).map(|_| DestinationView::default());
        Box::pin(async { Ok(found) })
    }

    fn account(&self, _: Option<&str>) -> Answer<Option<Account>> {
        unreachable!()
    }

    fn set_account(&self, _: Account) -> Answer<()> {
        unreachable!()
    }

    fn classes(&self) -> Answer<Vec<ClassRecord>> {
        unreachable!()
    }

    fn wrap_bucket_key(&self, key: Secret) -> Answer<String> {
        Box::pin(async move { Ok(hex::encode(key.expose())) })
    }

    fn unwrap_bucket_key(&self, stored: &str) -> Answer<Secret> {
        Box::pin(std::future::ready(Ok(Secret::new(
            hex::decode(stored).unwrap(),
        ))))
    }
}

fn entry() -> BucketEntry {
    let record = DiskRecord {
        disk: VirtualDiskId(1),
        family: FamilyId(1),
        name: "test".into(),
        size_bytes: GEOMETRY.size_bytes,
        container_bytes: GEOMETRY.container_bytes,
        policy: Policy::default(),
        layers: Vec::new(),
        generation: Generation(1),
        attachments: Vec::new(),
        state: DiskState::Ready,
        tenant: TenantId(0),
        qos_class: 0,
        description: String::new(),
    };
    BucketEntry {
        disk: record.into(),
        shape: BucketShape::default(),
        usage: BucketUsage::default(),
        reserved_bytes: 0,
        extensions: Extensions::default(),
    }
}

/// A bucket under test, with shorthands for its client.
struct Bed {
    node: Arc<Node>,
    bucket: Bucket,
}

/// Bytes in which any shift or mix-up shows.
fn pattern(seed: u64, length: usize) -> Vec<u8> {
    let mut period = vec![0; length.min(4099)];
    Random::from_seed(seed).fill(&mut period);
    let mut bytes = period.repeat(length.div_ceil(4099));
    bytes.truncate(length);
    bytes
}

fn after(duration: Duration) -> WallTime {
    WallTime(START.0 + u64::try_from(duration.as_millis()).unwrap())
}

fn everything() -> ListRange {
    ListRange {
        limit: LISTED_MAX,
        ..ListRange::default()
    }
}

impl Bed {
    fn new() -> Self {
        Self::with(GEOMETRY, 0)
    }

    fn with(geometry: Geometry, seed: u64) -> Self {
        let mut parts = TestParts::with_network(Arc::new(MemoryNetwork::new(seed)));
        parts.clock = Arc::new(Calendar(parts.clock));
        let env = Env::new(parts);
        let node = Arc::new(Node {
            env: env.clone(),
            world: Arc::new(Mutex::new(World::new(geometry, seed))),
            quota: Arc::new(Quota(
                AtomicU64::new(u64::MAX),
                AtomicBool::new(true),
                events::Receivers::new(&env),
            )),
            held: Mutex::default(),
        });
        let store = ObjectStore::new(env, node.clone());
        let bucket = Bucket::new(store, entry().into(), Arc::default());
        Self { node, bucket }
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.node.world.lock().unwrap()
    }

    /// What the disk was asked since the last call.
    fn counts(&self) -> Counts {
        std::mem::take(&mut self.world().counts)
    }

    fn stored_bytes(&self) -> usize {
        self.world().contents.blocks.values().map(Bytes::len).sum()
    }

    async fn sleep(&self, duration: Duration) {
        self.node.env.sleep(duration).await;
    }

    /// Lets the background work catch up.
    async fn rest(&self) {
        self.sleep(Duration::from_secs(3)).await;
    }

    fn crash(&self) {
        if let Some((_, disk)) = self.node.held.lock().unwrap().take() {
            disk.lose("crash");
        }
    }

    fn snapshot(&self) -> Contents {
        let mut world = self.world();
        world.writer += 1;
        world.contents.clone()
    }

    fn revert(&self, snapshot: Contents) {
        self.crash();
        self.world().contents = snapshot;
    }

    /// Settles and releases the bucket, and checks that only what is named is stored.
    async fn release(&self) -> Option<WallTime> {
        self.ask(ObjectAction::Maintain, &[]).await.unwrap();
        self.rest().await;
        let held = self.node.held();
        let settled = self.node.env.timeout(DAY, held.settle()).await;
        let due = settled.unwrap().unwrap();
        let audit = self.world().check();
        assert_eq!((audit.garbage, audit.arenas), (vec![], vec![]));
        assert_eq!(held.usage(), Some(audit.usage));
        assert_eq!(held.committed_bytes(), Some(audit.usage.total_bytes));
        self.crash();
        due
    }

    async fn ask(&self, action: ObjectAction, data: &[u8]) -> Result<ObjectReply, ObjectError> {
        let asked = self.bucket.call(action, Bytes::copy_from_slice(data));
        Ok(asked.await?.0)
    }

    async fn begin(&self, size: Option<u64>) -> Result<TransferId, ObjectError> {
        match self.ask(ObjectAction::Begin { size }, &[]).await? {
            ObjectReply::Stage(stage) => Ok(stage),
            other => panic!("{other:?}"),
        }
    }

    async fn configure(&self, edit: impl Fn(&mut BucketConfig) + Send + Sync) {
        let configuring = self.bucket.configure(|config| {
            edit(config);
            Ok::<(), ObjectError>(())
        });
        configuring.await.unwrap();
    }

    async fn set_versioning(&self, versioning: Versioning) {
        self.configure(|all| all.versioning = versioning).await;
    }

    /// A body of odd length is of unknown size.
    async fn body(&self, data: &[u8]) -> Result<Staged, ObjectError> {
        let size = Some(data.len() as u64).filter(|size| size.is_multiple_of(2));
        let mut staging = self.bucket.stage(size)?;
        staging.write(data).await?;
        staging.finish().await
    }

    async fn put_with(
        &self,
        key: &str,
        data: &[u8],
        attributes: Attributes,
        precondition: Precondition,
    ) -> Result<ObjectHead, ObjectError> {
        let size = Some(data.len() as u64).filter(|size| size.is_multiple_of(2));
        let mut staging = self
            .bucket
            .stage_object(key, size, Default::default())
            .await?;
        staging.write(data).await?;
        let body = staging.finish().await?;
        self.bucket.put(key, body, attributes, precondition).await
    }

    async fn try_put(&self, key: &str, data: &[u8]) -> Result<ObjectHead, ObjectError> {
        (self.put_with(key, data, Attributes::default(), Precondition::default())).await
    }

    async fn put(&self, key: &str, data: &[u8]) -> ObjectHead {
        self.try_put(key, data).await.unwrap()
    }

    async fn put_having(&self, key: &str, attributes: Attributes) -> ObjectHead {
        let putting = self.put_with(key, key.as_bytes(), attributes, Precondition::default());
        putting.await.unwrap()
    }

    async fn read(
        &self,
        key: &str,
        version: VersionChoice,
        range: ObjectRange,
    ) -> Result<Vec<u8>, ObjectError> {
        let mut download = self.bucket.get(key, version, range).await?;
        let mut all = Vec::new();
        while let Some(data) = download.next().await? {
            all.extend_from_slice(&data);
        }
        Ok(all)
    }

    async fn get(&self, key: &str) -> Result<Vec<u8>, ObjectError> {
        (self.read(key, VersionChoice::Current, ObjectRange::All)).await
    }

    async fn remove(&self, key: &str, version: VersionChoice) -> Result<Deletion, ObjectError> {
        let request = DeleteObject {
            key: key.into(),
            version,
            ..DeleteObject::default()
        };
        self.bucket.delete(request).await
    }

    async fn delete(&self, key: &str) -> Deletion {
        self.remove(key, VersionChoice::Current).await.unwrap()
    }

    async fn keys(&self) -> Vec<String> {
        let page = self.bucket.list(everything()).await.unwrap();
        page.entries.into_iter().map(|head| head.key).collect()
    }

    /// Each as its key, its size or `-` for a marker, `n` if it is null and `*` if it is current.
    async fn versions(&self) -> String {
        let show = |head: &ObjectHead| {
            let size = match head.is_delete_marker {
                true => "-".into(),
                false => head.size.to_string(),
            };
            let null = if head.is_null { "n" } else { "" };
            let current = if head.is_current { "*" } else { "" };
            format!("{}:{size}{null}{current}", head.key)
        };
        let page = self.bucket.versions(everything()).await.unwrap();
        page.entries.iter().map(show).collect::<Vec<_>>().join(" ")
    }

    async fn create_upload(&self, key: &str) -> Stamp {
        let creating = self.bucket.create_upload(key, Attributes::default());
        creating.await.unwrap().id
    }

    async fn put_part(
        &self,
        upload: (&str, Stamp),
        number: u32,
        data: &[u8],
    ) -> Result<(u32, String), ObjectError> {
        let body = self.body(data).await?;
        let part = self.bucket.put_part(upload, number, body, String::new());
        Ok((number, part.await?.etag))
    }
}

fn completion((key, upload): (&str, Stamp), parts: &[(u32, String)]) -> CompleteUpload {
    CompleteUpload {
        key: key.into(),
        upload,
        parts: parts.to_vec(),
        part_bytes_min: 0,
        etag: format!("{upload}-{}", parts.len()),
        notes: Vec::new(),
        precondition: Precondition::default(),
    }
}
