//! Encrypted disks and buckets through whole nodes, with a key service that fails.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_admin::{AdminClient, Disk, FlatteningState};
use hedgerow_env::{BoxFuture, KeyError, KeyService, Secret};
use hedgerow_namespace::sse::SseRequest;
use hedgerow_ports::{BlockCatalog as _, OpenError};
use hedgerow_protocol::{
    Attributes, KeyRingId, ObjectError, ObjectRange, Precondition, RestoreStep, Roles, ShardReply,
    ShardRequest, VersionChoice,
};
use hedgerow_proxy::{AttachError, OperationTag, Proxy, VirtualDisk, Volumes};
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::bucket_restore::{PARTITIONS, steps};
use super::cluster::{A_WHILE, Cluster, Machine};
use crate::tests::PURGE;

const TEXT: &str = "no node may store this sentence.";
const KIB: usize = 1 << 10;
static ZEROS: [u8; 24 * KIB] = [0; 24 * KIB];

/// Wraps by XOR with the last byte of the master key's name, and authenticates nothing.
#[derive(Default)]
pub(super) struct Service(Mutex<Behaviour>);

#[derive(Default)]
struct Behaviour {
    is_silent: bool,
    has_wrong_keys: bool,
    /// What it has wrapped.
    secrets: Vec<Vec<u8>>,
}

impl Service {
    fn with<T>(&self, act: impl FnOnce(&mut Behaviour) -> T) -> T {
        act(&mut self.0.lock().unwrap())
    }

    pub(super) fn set_faults(&self, is_silent: bool, has_wrong_keys: bool) {
        self.with(|it| (it.is_silent, it.has_wrong_keys) = (is_silent, has_wrong_keys));
    }

    async fn xor(&self, master: &str, bytes: &[u8]) -> Result<Vec<u8>, KeyError> {
        if self.with(|it| it.is_silent) {
            std::future::pending::<()>().await;
        }
        let key = master.bytes().last().unwrap() + u8::from(self.with(|it| it.has_wrong_keys));
        Ok(bytes.iter().map(|byte| byte ^ key).collect())
    }
}

impl KeyService for Service {
    fn describe(&self) -> String {
        "the test's key service".into()
    }

    fn first_key(&self) -> BoxFuture<'_, Result<String, KeyError>> {
        Box::pin(async { Ok("a".into()) })
    }

    fn next_key<'a>(&'a self, current: &'a str) -> BoxFuture<'a, Result<String, KeyError>> {
        Box::pin(async move { Ok(format!("{current}x")) })
    }

    fn wrap<'a>(
        &'a self,
        master: &'a str,
        _context: &'a [u8],
        secret: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, KeyError>> {
        self.with(|it| it.secrets.push(secret.to_vec()));
        Box::pin(self.xor(master, secret))
    }

    fn unwrap<'a>(
        &'a self,
        master: &'a str,
        _context: &'a [u8],
        wrapped: &'a [u8],
    ) -> BoxFuture<'a, Result<Secret, KeyError>> {
        Box::pin(async move { self.xor(master, wrapped).await.map(Secret::new) })
    }
}

/// Three nodes that store, and a fourth with only a proxy. All are given the key service.
struct Stage {
    cluster: Cluster,
    stores: [Machine; 3],
    front: Machine,
    service: Arc<Service>,
}

fn form<T: DeserializeOwned>(json: Value) -> T {
    from_value(json).unwrap()
}

/// Lines that differ with `tag` and with their place.
fn text(tag: u8, length: usize) -> Bytes {
    let lines = (0..length / 64).map(|line| format!("{TEXT}{tag:>8}{line:>23}\n"));
    lines.collect::<String>().into()
}

impl Stage {
    async fn set() -> Self {
        let (mut cluster, service) = (Cluster::large(), Arc::new(Service::default()));
        cluster.key_service = Some(service.clone());
        cluster.roles = Roles::PAGES.with(Roles::HBLOCK);
        let stores = [
            cluster.add(1).await,
            cluster.add(2).await,
            cluster.add(3).await,
        ];
        cluster.roles = Roles::PROXY;
        let front = cluster.add(4).await;
        front.open_new_disks().await;
        Self {
            cluster,
            stores,
            front,
            service,
        }
    }

    fn proxy(&self) -> Proxy {
        self.front.node.proxy().unwrap()
    }

    /// At a node that has to ask another one for the keys.
    fn admin(&self) -> AdminClient {
        self.stores[0].admin()
    }

    async fn create(&self, name: &str, cipher: &str) -> Disk {
        let spec = json!({"name": name, "size_bytes": 1 << 30, "encryption": cipher, "compression": false});
        let made = self.admin().provision_disk(form(spec), None).await;
        made.unwrap().disk
    }

    async fn attach(&self, name: &str) -> VirtualDisk {
        self.proxy().attach(name).await.unwrap()
    }

    async fn stored_bytes(&self) -> usize {
        let (groups, mut sum) = (self.front.node.groups(), 0);
        for group in groups.directory().shards() {
            match groups.shard(group, ShardRequest::Statistics, A_WHILE).await {
                Ok(ShardReply::Statistics(statistics)) => sum += statistics.stored_bytes,
                other => panic!("{other:?}"),
            }
        }
        usize::try_from(sum).unwrap()
    }

    /// No file has the text or a key, though some file has `visible`.
    fn check_files(&self, visible: &str) {
        let secrets = self.service.with(|it| it.secrets.clone());
        let keys = secrets.iter().flat_map(|secret| secret.chunks(32));
        // Whatever holds 32 bytes has 8 of them at a multiple of 24.
        let parts = keys
            .chain([TEXT.as_bytes()])
            .flat_map(|bytes| bytes.windows(8));
        let (forbidden, mut has_visible): (BTreeSet<&[u8]>, _) = (parts.collect(), false);
        for machine in self.stores.iter().chain([&self.front]) {
            for path in machine.disk.paths("") {
                let content = machine.disk.content(&path);
                // Most of a journal is zeros.
                let pages = content.chunks(24 * KIB);
                for page in pages.filter(|page| **page != ZEROS[..page.len()]) {
                    let mut words = page.chunks(24).filter_map(|part| part.get(..8));
                    assert!(!words.any(|word| forbidden.contains(word)), "{path}");
                    has_visible = has_visible || String::from_utf8_lossy(page).contains(visible);
                }
            }
        }
        assert!(has_visible);
    }
}

async fn write(disk: &VirtualDisk, offset: usize, data: Bytes) {
    let written = disk.write(offset as u64, data, OperationTag(1));
    written.await.unwrap();
}

async fn read(disk: &VirtualDisk, offset: usize, length: usize) -> Bytes {
    disk.read(offset as u64, length as u64).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_proxy_compacts_and_flattens_for_nodes_without_one_and_no_file_has_plaintext() {
    let stage = Stage::set().await;
    let (admin, whole) = (stage.admin(), text(1, 1024 * KIB));
    let parent = stage.create("parent", "xchacha20-poly1305").await;
    let disk = stage.attach("parent").await;
    write(&disk, 0, whole.clone()).await;
    assert_eq!(
        stage.stored_bytes().await,
        whole.len() + 256 * 45,
        "one blob"
    );
    assert!(read(&disk, 60 * KIB, 8 * KIB).await == whole[60 * KIB..68 * KIB]);
    disk.zero(0, 960 << 10, OperationTag(2)).await.unwrap();
    stage.proxy().detach(&disk).await.unwrap();
    stage.cluster.env.sleep(A_WHILE).await;
    assert_eq!(stage.stored_bytes().await, 64 * KIB + 16 * 45, "reclaimed");

    let cloned = admin.clone_disk("parent", form(json!({"name": "child"})), None);
    let child = cloned.await.unwrap().disk;
    stage.cluster.env.sleep(A_WHILE).await;
    admin.flatten_disk(&child).await.unwrap();
    stage.cluster.env.sleep(A_WHILE).await;
    let flattening = admin.show_disk("child").await.unwrap().flattening;
    assert_ne!(flattening, FlatteningState::Running);
    admin.delete_disk_with(&parent, PURGE).await.unwrap();
    stage.cluster.env.sleep(A_WHILE).await;

    let snapshot = admin.create_snapshot("child", form(json!({"name": "now"})), None);
    let (snapshot, front) = (snapshot.await.unwrap(), stage.front.admin());
    let rest = front.read_snapshot(&snapshot, 960 << 10, 64 << 10).await;
    assert!(rest.unwrap() == whole[960 * KIB..]);
    let exported = admin.read_snapshot(&snapshot, 0, 4096).await.map(drop);
    let imported = admin.write_disk(&child, 0, text(2, 4 * KIB)).await;
    for refused in [exported, imported] {
        assert!(refused.unwrap_err().to_string().contains("role proxy"));
    }
    stage.check_files("parent");
}

#[tokio::test(start_paused = true)]
async fn a_proxy_codes_a_detached_disk_for_nodes_without_one() {
    let stage = Stage::set().await;
    let (admin, whole) = (stage.admin(), text(1, 256 * KIB));
    stage.create("cold", "aes-256-gcm").await;
    let disk = stage.attach("cold").await;
    write(&disk, 0, whole.clone()).await;
    stage.proxy().detach(&disk).await.unwrap();

    let seen = admin.show_disk("cold").await.unwrap();
    let coded = json!({"erasure": "2+1", "erasure_after_seconds": 1});
    admin.change_disk(&seen, form(coded)).await.unwrap();
    stage.cluster.env.sleep(2 * A_WHILE).await;
    let coding = admin.show_disk("cold").await.unwrap().coding.unwrap();
    assert!(
        coding.coded_bytes > 0 && coding.waiting_bytes == 0,
        "{coding:?}"
    );
    assert!(read(&stage.attach("cold").await, 0, whole.len()).await == whole);
    stage.check_files("cold");
}

#[tokio::test(start_paused = true)]
async fn without_the_key_service_attached_disks_go_on_and_others_fail_with_the_reason() {
    let stage = Stage::set().await;
    let (admin, env) = (stage.admin(), &stage.cluster.env);
    stage.create("used", "aes-256-gcm").await;
    stage.create("idle", "aes-256-gcm").await;
    let disk = stage.attach("used").await;
    stage
        .proxy()
        .detach(&stage.attach("idle").await)
        .await
        .unwrap();
    stage.service.with(|it| it.is_silent = true);

    let began = env.now();
    let refused = stage.proxy().attach("idle").await.err();
    assert!(matches!(
        refused,
        Some(AttachError::Key(KeyError::Unavailable(_)))
    ));
    assert!(env.now().since(began) < Duration::from_secs(4));
    let volumes = Volumes::new(stage.proxy());
    volumes.start();
    let opened = volumes.catalog(|_| true).open("idle", "host").await.err();
    assert!(matches!(
        opened,
        Some(OpenError::Key(KeyError::Unavailable(_)))
    ));
    let name = || form(json!({"name": "now"}));
    let refused = admin
        .create_snapshot("idle", name(), None)
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("key service"), "{refused}");

    env.sleep(2 * A_WHILE).await;
    admin.create_snapshot("used", name(), None).await.unwrap();
    write(&disk, 0, text(1, 4 * KIB)).await;
    disk.lose("the test says so");
    drop(disk);
    env.sleep(Duration::from_secs(10)).await;
    let disk = stage.attach("used").await;
    assert_eq!(read(&disk, 0, 4 * KIB).await, text(1, 4 * KIB));

    stage.service.with(|it| it.is_silent = false);
    stage.attach("idle").await;
}

#[tokio::test(start_paused = true)]
async fn a_wrong_key_is_an_error_and_a_rotation_keeps_the_data() {
    let stage = Stage::set().await;
    let (proxy, rings) = (stage.proxy(), stage.proxy().key_rings());
    stage.create("demo", "aes-256-gcm").await;
    let disk = stage.attach("demo").await;
    write(&disk, 0, text(1, 4 * KIB)).await;
    proxy.detach(&disk).await.unwrap();
    let ring = async || {
        rings
            .page(KeyRingId::default())
            .await
            .unwrap()
            .rings
            .remove(0)
    };
    let before = ring().await;
    rings.set_master(Some("a"), "ax").await.unwrap();

    stage.service.with(|it| it.has_wrong_keys = true);
    let refused = proxy.attach("demo").await.err();
    assert!(matches!(
        refused,
        Some(AttachError::Key(KeyError::WrongKey(_)))
    ));
    assert!(rings.rewrap(&before, "ax").await.is_err());
    assert_eq!(ring().await, before);

    stage.service.with(|it| it.has_wrong_keys = false);
    for _repeated in 0..2 {
        assert_eq!(rings.rewrap(&before, "ax").await, Ok(true));
    }
    assert_eq!(ring().await.master(), Some("ax"));
    stage.cluster.env.sleep(Duration::from_secs(1)).await;
    let disk = stage.attach("demo").await;
    assert_eq!(read(&disk, 0, 4 * KIB).await, text(1, 4 * KIB));
}

#[tokio::test(start_paused = true)]
async fn a_bucket_stores_neither_objects_nor_their_metadata_in_plaintext() {
    let stage = Stage::set().await;
    let spec = json!({"name": "photos", "partitions": 2, "encryption": "xchacha20-poly1305"});
    stage.admin().create_bucket(form(spec), None).await.unwrap();
    let objects = stage.front.node.objects();
    let bucket = objects.bucket("photos").await.unwrap();
    let attributes = Attributes {
        metadata: [("note".into(), TEXT.into())].into(),
        ..Attributes::default()
    };
    // The second replaces the first, on the condition that its row is unchanged.
    for tag in [1, 2] {
        let mut staging = bucket.stage(None).unwrap();
        staging.write(&text(tag, 8 * KIB)).await.unwrap();
        let body = staging.finish().await.unwrap();
        let put = bucket.put("key", body, attributes.clone(), Precondition::default());
        put.await.unwrap();
    }
    // The holder releases the bucket, and with it its keys and its cache of rows.
    stage.cluster.env.sleep(2 * A_WHILE).await;
    stage.service.with(|it| it.is_silent = true);
    let refused = bucket.head("key", VersionChoice::Current).await;
    assert!(matches!(
        refused,
        Err(ObjectError::Key(KeyError::Unavailable(_)))
    ));

    stage.service.with(|it| it.is_silent = false);
    stage.cluster.env.sleep(Duration::from_secs(1)).await;
    let head = bucket.head("key", VersionChoice::Current).await.unwrap();
    assert_eq!(head.attributes, attributes);
    let download = bucket.get("key", VersionChoice::Current, ObjectRange::All);
    let body = download.await.unwrap().next().await.unwrap();
    assert_eq!(body, Some(text(2, 8 * KIB)));
    stage.check_files("photos");
}

#[tokio::test(start_paused = true)]
async fn without_any_key_service_no_encrypted_disk_is_created() {
    let (_cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let spec = json!({"name": "demo", "size_bytes": 1 << 30, "encryption": "aes-256-gcm"});
    let refused = n1.admin().provision_disk(form(spec), None).await;
    assert!(refused.unwrap_err().to_string().contains("[kms]"));
}

#[tokio::test(start_paused = true)]
async fn an_encrypted_object_outlives_a_rotation_and_is_restored_in_another_cluster() {
    let read = async |machine: &Machine| {
        let bucket = machine.node.objects().bucket("photos").await.unwrap();
        let download = bucket.get("key", VersionChoice::Current, ObjectRange::All);
        download.await.unwrap().next().await.unwrap().unwrap()
    };
    let (stage, spec) = (
        Stage::set().await,
        json!({ "name": "photos", "partitions": PARTITIONS }),
    );
    let admin = stage.front.admin();
    admin.create_bucket(form(spec), None).await.unwrap();
    let bucket = stage.front.node.objects().bucket("photos").await.unwrap();
    let mut staging = bucket
        .stage_object("key", None, SseRequest::S3)
        .await
        .unwrap();
    staging.write(&text(1, 4 * KIB)).await.unwrap();
    let body = staging.finish().await.unwrap();
    (bucket
        .put("key", body, Default::default(), Default::default())
        .await)
        .unwrap();
    stage
        .proxy()
        .key_rings()
        .set_master(Some("a"), "ax")
        .await
        .unwrap();
    // This node has no key service of its own.
    assert_eq!(read(&stage.stores[0]).await, text(1, 4 * KIB));
    stage.check_files("photos");
    let taking = admin.create_snapshot("photos", form(json!({ "name": "now" })), None);
    let snapshot = taking.await.unwrap();
    let steps = steps(&admin, &snapshot).await;

    let other = Stage::set().await;
    let (admin, spec) = (
        other.front.admin(),
        hedgerow_admin::DiskSpec {
            name: "photos".into(),
            ..Default::default()
        },
    );
    let creating = admin.create_incomplete_bucket(spec, PARTITIONS, snapshot.id);
    let bucket = creating.await.unwrap().disk;
    for (step, data) in steps
        .into_iter()
        .chain([(RestoreStep::Finish, Bytes::new())])
    {
        admin.restore_bucket(&bucket, step, data).await.unwrap();
    }
    assert_eq!(read(&other.front).await, text(1, 4 * KIB));
}
