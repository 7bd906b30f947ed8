//! The encryption workload: faults of the key service, rotations, and a disk of forbidden contents.
//! It also runs what needs an encrypted disk or the key service: `keyless` and `metadata_backups`.
//!
//! Invariants: it starts when some encrypted disk first needs a key, so other runs keep their traces
//! and a tape needs no flag; its disk is gone before the run is judged.

mod keyless;
mod metadata_backups;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join5;
use hedgerow_env::{ContainerId, ContainerIndex, Env, Random};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskRecord, Encryption, KeyRingId, KeyedRequest, KmsReply,
    KmsRequest, Policy, RefusalKind, RootCommand, RootOutcome, SecretsKeyRequest,
};
use hedgerow_proxy::{OperationTag, Proxy, RingError, ask_proxies};

use self::metadata_backups::MetadataBackups;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::cluster::deletions::Disposal;
use crate::cluster::key_server::KeyFault;
use crate::cluster::requests::{Answer, ask};
use crate::failure::{Failure, demand};
use crate::plan::streams::identity_seed;
use crate::world::SECRET_BYTES;

const ORACLE: &str = "encryption";
const CANARY: &str = "canary";
/// Every block of that disk begins with this.
const MARK: &[u8; SECRET_BYTES] = b"Pl41nT3xt/0f#tH3+c4n4rY~d1sK=9Zq";
const BLOCK_BYTES: usize = 4096;
/// One unit's worth.
const BLOCKS: u8 = 16;
/// An actor then turns to its next step.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);
/// The longest fault of the key service: longer than a proxy waits for it, and than a lease.
const FAULT_MS_MAX: u64 = 6_000;
/// Enough for an expiry that keeps two.
const METADATA_BACKUPS: usize = 3;

/// Starts the workload once it is due. It works until `ends_ns`.
pub(crate) fn look(cluster: &Cluster, ends_ns: u64) {
    let server = cluster.key_server();
    if !server.is_used() || std::mem::replace(&mut server.state().is_exercised, true) {
        return;
    }
    cluster.world().forbid("plaintext", MARK);
    let console = Console::new(cluster);
    cluster.spawn("encryption", async move {
        let actors = Actors { console, ends_ns };
        let (keyless, backups) = (actors.work_without_keys(), actors.back_up_metadata());
        let (keyless, backups) = (Box::pin(keyless), Box::pin(backups));
        join5(
            actors.fail(),
            actors.rotate(),
            actors.write(),
            keyless,
            backups,
        )
        .await;
        actors.console.cluster().key_server().state().is_at_rest = true;
    });
}

/// On the healed cluster a rotation leaves no ring under an older master key.
pub(crate) async fn finish(cluster: &Cluster) -> Result<(), Failure> {
    let (server, console) = (cluster.key_server(), Console::new(cluster));
    if !server.state().is_exercised {
        return Ok(());
    }
    let ended = async || {
        demand(
            server.state().is_at_rest,
            "the encryption workload has not finished",
        )
    };
    console.until(ORACLE, ended).await?;
    console
        .until(ORACLE, async || rotation(&console).await)
        .await?;
    let show = AdminRequest::ShowDisk {
        name: CANARY.into(),
    };
    let deleted = async || {
        let answer = console.ask(&show).await;
        if let Answer::Done(AdminReply::Disk(view)) = &answer {
            console.delete_disk(view.record.disk, Disposal::Purge).await;
        }
        let is_gone = matches!(answer, Answer::Refused(RefusalKind::NOT_FOUND));
        demand(is_gone, "the encrypted disk `canary` could not be deleted")
    };
    console.until(ORACLE, deleted).await
}

struct Actors {
    console: Console,
    ends_ns: u64,
}

impl Actors {
    fn random(&self, actor: &str) -> Random {
        Random::from_seed(identity_seed(self.console.cluster().plan().seed, actor, []))
    }

    /// Pauses, but not beyond the end of the faults. False once they have ended.
    async fn pause(&self, random: &mut Random, ms_max: u64) -> bool {
        let world = self.console.cluster().world();
        let until_ns = world.now_ns() + (1 + random.below(ms_max)) * 1_000_000;
        if world.now_ns() < self.ends_ns {
            world.sleep_until_ns(until_ns.min(self.ends_ns)).await;
        }
        world.now_ns() < self.ends_ns
    }

    async fn fail(&self) {
        let (server, mut random) = (
            self.console.cluster().key_server(),
            self.random("key faults"),
        );
        while self.pause(&mut random, 3 * FAULT_MS_MAX).await {
            let fault =
                [KeyFault::Refuses, KeyFault::Hangs, KeyFault::HasWrongKeys][random.index(3)];
            self.console.note(format!("the key server: {fault:?}"));
            server.set_fault(Some(fault));
            self.pause(&mut random, FAULT_MS_MAX).await;
            server.set_fault(None);
        }
    }

    async fn rotate(&self) {
        let mut random = self.random("key rotations");
        while self.pause(&mut random, 8_000).await {
            if random.chance(1, 2) {
                rotate_by_command(&self.console).await;
                continue;
            }
            let rotated = rotation(&self.console).await;
            self.console.note(format!("rotation: {rotated:?}"));
        }
    }

    /// With wide draws, in half of the runs. It looks often, since flattenings and conversions are short.
    async fn work_without_keys(&self) {
        let mut random = self.random("keyless node");
        let is_due = self.console.cluster().plan().wide_draws && random.chance(1, 2);
        while is_due && self.pause(&mut random, 600).await {
            keyless::take_turn(&self.console, random.chance(1, 12)).await;
        }
    }

    /// With wide draws, in half of the runs. Such backups need the key service.
    async fn back_up_metadata(&self) {
        let (cluster, mut random) = (self.console.cluster(), self.random("metadata backups"));
        if !cluster.plan().wide_draws || random.chance(1, 2) {
            return;
        }
        let backups = MetadataBackups::new(&self.console);
        for _ in 0..METADATA_BACKUPS {
            if self.pause(&mut random, 6_000).await {
                backups.round(1 + u32::from(random.chance(1, 3))).await;
            }
        }
    }

    /// Uses the canary disk through one node after the other, each of which attaches it anew.
    async fn write(&self) {
        let (cluster, mut random) = (self.console.cluster(), self.random("canary"));
        let (create, mut record) = (canary(cluster, &mut random), None);
        while self.pause(&mut random, 4_000).await {
            let Some(node) = self.console.any_node() else {
                continue;
            };
            if record.is_none()
                && let Some(RootOutcome::Disk(disk)) =
                    ask(cluster.world(), &node, create.clone()).await
            {
                record = Some(disk);
            }
            if let Some(record) = record.as_ref().filter(|_| random.chance(1, 2)) {
                let requests = [
                    KeyedRequest::Prepare(record.disk),
                    KeyedRequest::Compact(first_container(record)),
                ];
                delegate(&self.console, requests[random.index(2)].clone()).await;
            }
            let Some(proxy) = node.proxy() else { continue };
            let using = use_canary(proxy, random.bits() >> 8);
            let read = self.console.run_on(&node, PATIENCE, using).await.flatten();
            if let Some(block) = read.and_then(|bytes| first_wrong(&bytes)) {
                let text = format!(
                    "block {block} of the encrypted disk `canary` read bytes that were never \
                     written"
                );
                cluster.alarm().raise(Failure::correctness(ORACLE, text));
            }
        }
    }
}

/// Creates a disk with the first disk's policy, but encrypted.
fn canary(cluster: &Cluster, random: &mut Random) -> RootCommand {
    let plan = cluster.plan();
    RootCommand::CreateDisk {
        nonce: random.bits(),
        name: CANARY.into(),
        size_bytes: plan.container_bytes,
        container_bytes: plan.container_bytes,
        policy: Policy {
            encryption: [Encryption::XChaCha20Poly1305, Encryption::Aes256Gcm][random.index(2)],
            block_size: 4096,
            ..plan.policy.clone()
        },
        description: String::new(),
    }
}

fn contents(blocks: Range<u8>, tag: u64) -> Bytes {
    let block = |number| {
        let mut bytes = [&MARK[..], &[number], &tag.to_le_bytes()].concat();
        bytes.resize(BLOCK_BYTES, number);
        bytes
    };
    blocks.flat_map(block).collect()
}

fn first_wrong(bytes: &[u8]) -> Option<u8> {
    let is_wrong = |(number, block): &(u8, &[u8])| {
        let tag = block[SECRET_BYTES + 1..].first_chunk().expect("8 bytes");
        let written = contents(*number..*number + 1, u64::from_le_bytes(*tag));
        **block != written[..] && block.iter().any(|byte| *byte != 0)
    };
    let mut blocks = (0..BLOCKS).zip(bytes.chunks(BLOCK_BYTES));
    blocks.find(is_wrong).map(|(number, _)| number)
}

/// Reads the disk, and leaves a mostly dead blob for compaction to move.
async fn use_canary(proxy: Proxy, tag: u64) -> Option<Bytes> {
    let disk = proxy.attach(CANARY).await.ok()?;
    let read = disk.read(0, u64::from(BLOCKS) * BLOCK_BYTES as u64).await;
    for (tag, blocks) in [(tag, 0..BLOCKS), (tag + 1, 0..BLOCKS - 2)] {
        let written = disk.write(0, contents(blocks, tag), OperationTag(tag));
        if written.await.is_err() {
            break;
        }
    }
    if proxy.detach(&disk).await.is_err() {
        proxy.release(disk);
    }
    read.ok()
}

pub(super) fn first_container(disk: &DiskRecord) -> ContainerId {
    ContainerId {
        family: disk.family,
        disk: disk.disk,
        index: ContainerIndex(0),
    }
}

/// Hands work with keys to some proxy, as a node without a key service does.
pub(super) async fn delegate(console: &Console, request: KeyedRequest) -> Option<()> {
    let (node, what) = (console.any_node()?, format!("{request:?}"));
    let (env, groups) = (node.env().clone(), node.groups().clone());
    let asking = async move { ask_proxies(&env, &groups, request, PATIENCE).await };
    let reply = console.run_on(&node, PATIENCE, asking).await;
    console.note(format!("{what}: {reply:?}"));
    Some(())
}

/// Has another node draw the key of secrets, and then takes the steps of `hedgerow kms rotate`.
async fn rotate_by_command(console: &Console) -> Option<()> {
    let node = console.any_node()?;
    let nodes = node.groups().directory().topology().nodes.clone();
    let other = nodes.into_iter().find(|other| other.node != node.id())?;
    let proxy = node.proxy()?;
    let creating = async move {
        let keys = proxy.secret_keys();
        keys.ask(&other, SecretsKeyRequest::Create, PATIENCE).await;
    };
    console.run_on(&node, PATIENCE, creating).await;
    let (key, ignore_down) = (None, true);
    let rotate = AdminRequest::Kms(KmsRequest::Rotate { key, ignore_down });
    let AdminReply::Kms(reply) = console.ask(&rotate).await.done()? else {
        return None;
    };
    let KmsReply::Rotating(rotation) = *reply else {
        panic!("unexpected reply to a rotation: {reply:?}");
    };
    let rewrap = AdminRequest::Kms(KmsRequest::Rewrap {
        master: rotation.to,
    });
    console.ask(&rewrap).await.done().map(drop)
}

/// One rotation at some node.
async fn rotation(console: &Console) -> Result<(), String> {
    let node = console.any_node().ok_or("no node runs")?;
    let (env, proxy) = (node.env().clone(), node.proxy().ok_or("no proxy runs")?);
    match console.run_on(&node, PATIENCE, rotate(env, proxy)).await {
        Some(Ok(0)) => Ok(()),
        Some(Ok(left)) => Err(format!(
            "after a rotation, {left} key rings are still wrapped by an old master key"
        )),
        Some(Err(error)) => Err(format!("rotating the master key fails: {error}")),
        None => Err("rotating the master key does not finish".into()),
    }
}

/// Returns how many rings are under another master key afterwards. A run's rings fit one page.
async fn rotate(env: Env, proxy: Proxy) -> Result<usize, RingError> {
    let rings = proxy.key_rings();
    let former = rings.master().await?;
    let next = env.timeout(PATIENCE, env.key_service()?.next_key(&former));
    let next = next
        .await
        .map_err(|elapsed| RingError::Refused(elapsed.to_string()))??;
    rings.set_master(Some(&former), &next).await?;
    for ring in rings.page(KeyRingId::default()).await?.rings {
        rings.rewrap(&ring, &next).await?;
    }
    let page = rings.page(KeyRingId::default()).await?;
    let masters = page.rings.iter().filter_map(|ring| ring.master());
    Ok(masters.filter(|master| *master != next).count())
}
