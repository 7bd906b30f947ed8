//! The operations whose cost is counted, as a client on another machine sends them to the first node.

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_admin::{AdminClient, DiskChange, DiskDetails, DiskSpec, DiskType};
use hedgerow_env::{Env, Random};
use hedgerow_iscsi::initiator::{self as iscsi, InitiatorConfig, InitiatorSession};
use hedgerow_iscsi::target_name;
use hedgerow_namespace::files::{CreateMode, FileHandle, NewFile, SetAttributes, Stability};
use hedgerow_nbd::client::{self as nbd, Answer, Command};
use hedgerow_nfs::client as nfs;

use crate::measures::bed::Bed;
use crate::plan::DISK;
use crate::world::{NBD_PORT, NodeIndex};

pub(super) const GATEWAY: NodeIndex = NodeIndex(0);
pub(super) const BLOCK_BYTES: u32 = 4 << 10;
pub(super) const LARGE_BYTES: u32 = 1 << 20;
const DISK_BYTES: u32 = 64 << 20;
const SHARE_BYTES: u64 = 1 << 30;
pub(super) const SMALL_DEPTH: usize = 32;
pub(super) const LARGE_DEPTH: usize = 8;
const FILE_DEPTH: u32 = 16;
/// The nodes have reached their feature level by then.
pub(super) const FORMED: std::time::Duration = std::time::Duration::from_secs(10);

/// A kind of operation. Up to `Rebuild` each works on a full disk of 64 MiB with three copies, or on an
/// empty share. The others work beside a crowd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
#[non_exhaustive]
pub enum Workload {
    /// Random writes of 4 KiB through NBD, one at a time
    LoneWrite,
    /// The same, 32 at a time
    SmallWrite,
    /// The same, and the merging and cleaning that then rewrite the whole disk
    MergedWrite,
    /// Random reads of 4 KiB through NBD, 32 at a time
    SmallRead,
    /// Sequential writes of 1 MiB through NBD, 8 at a time
    LargeWrite,
    /// Sequential reads of 1 MiB through NBD, 8 at a time
    LargeRead,
    /// The same through iSCSI
    IscsiRead,
    /// Large writes to a disk that has had as many small writes as it has blocks
    AgedWrite,
    /// Large reads of such a disk
    AgedRead,
    /// Files created through NFSv3, each with a stable write of 4 KiB, 16 at a time
    CreateFile,
    /// A third copy of each MiB of a disk that has two; always 64
    Rebuild,
    /// A disk is created, written, shown, changed and deleted beside others
    Disks,
    /// The same beside disks in the trash
    DeletedDisks,
    /// A snapshot is taken and deleted beside others of its disk
    Snapshots,
    /// A clone is created, written and purged beside others of its image
    Clones,
    /// A share is created, written, shown, changed and deleted beside others
    Shares,
    /// A bucket is shown, and a page of buckets is listed, beside others
    Buckets,
    /// An object is put and deleted, and a page is listed, beside others
    Objects,
    /// The same beside deleted objects
    DeletedObjects,
    /// A file is created and removed, and a page is listed, beside others in its directory
    Files,
    /// The same beside removed files
    DeletedFiles,
    /// A tenant is created and deleted beside others
    Tenants,
    /// A request's token is checked beside others
    Tokens,
    /// A request's access key is checked beside others
    Keys,
}

/// A client that is connected, and has prepared its disk or share.
pub(super) enum Client {
    Nbd(Box<nbd::Client>),
    Iscsi(InitiatorSession),
    Nfs(FileHandle),
    Admin(AdminClient, Box<DiskDetails>),
}

pub(super) fn text(error: impl std::fmt::Debug) -> String {
    format!("{error:?}")
}

/// Runs what `work` makes of the client's machine as a task of that machine.
pub(super) async fn on_machine<T, F>(bed: &Bed, work: impl FnOnce(Env) -> F) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = Result<T, String>> + Send + 'static,
{
    let env = bed.world.env(bed.cluster.machine());
    let env = env.ok_or("the client's machine is down")?;
    let (answer, result) = tokio::sync::oneshot::channel();
    let working = work(env.clone());
    env.spawn("measure", async move { drop(answer.send(working.await)) });
    result.await.map_err(text)?
}

impl Workload {
    /// How many operations are counted, unless the user says so.
    #[must_use]
    pub fn default_operations(self) -> u32 {
        match self {
            Self::LoneWrite => 1_024,
            Self::SmallWrite | Self::MergedWrite | Self::SmallRead => 4_096,
            Self::CreateFile => 512,
            Self::Tokens | Self::Keys => 320,
            _ if self.has_crowd() => 32,
            _ => DISK_BYTES / LARGE_BYTES,
        }
    }

    /// Whether it is counted beside two crowds of its kind.
    #[must_use]
    pub fn has_crowd(self) -> bool {
        self > Self::Rebuild
    }

    fn is_aged(self) -> bool {
        matches!(self, Self::AgedWrite | Self::AgedRead)
    }

    pub(super) async fn prepare(self, bed: &Bed) -> Result<Client, String> {
        bed.world.sleep(FORMED).await;
        let (cluster, is_share) = (bed.cluster.clone(), self == Self::CreateFile);
        let address = format!("{}:{NBD_PORT}", bed.world.spec(GATEWAY).name);
        let mut spec = DiskSpec {
            name: DISK.into(),
            disk_type: if is_share {
                DiskType::Nfs
            } else {
                DiskType::Block
            },
            size_bytes: if is_share {
                SHARE_BYTES
            } else {
                DISK_BYTES.into()
            },
            block_size: Some(BLOCK_BYTES),
            replication_factor: Some(if self == Self::Rebuild { 2 } else { 3 }),
            compression: Some(false),
            ..DiskSpec::default()
        };
        if is_share {
            spec.access.exports = Some(vec!["*,no-root-squash,insecure".parse()?]);
        }
        on_machine(bed, |env| async move {
            let admin = AdminClient::new(env.clone(), vec![cluster.address(GATEWAY)]);
            let admin = admin.map_err(text)?;
            let disk = admin.provision_disk(spec, None).await.map_err(text)?;
            env.sleep(FORMED).await;
            if is_share {
                let mut client = nfs::Client::new(&env, &cluster.nfs_address(GATEWAY), 1);
                let root = client.mount(&format!("/{DISK}")).await.map_err(text)?;
                let (new, set) = (NewFile::Directory, SetAttributes::default());
                let made = client.create(root, b"files", new, set).await;
                return Ok(Client::Nfs(made.map_err(text)?.handle));
            }
            let client = nbd::Client::connect(&env, &address, DISK, true).await;
            let mut client = client.map_err(text)?;
            self.fill(&mut client, &mut env.random("fill")).await?;
            if self == Self::Rebuild {
                client.disconnect().await.map_err(text)?;
                return Ok(Client::Admin(admin, Box::new(disk)));
            }
            if self != Self::IscsiRead {
                return Ok(Client::Nbd(Box::new(client)));
            }
            client.disconnect().await.map_err(text)?;
            let target = target_name(DISK).expect("a plain name");
            let config = InitiatorConfig::new("iqn.2026-11.io.hedgerow.sim:meter", &target);
            let session = InitiatorSession::connect(&env, &cluster.portal(GATEWAY), config).await;
            let session = session.map_err(text)?;
            session.geometry().await.map_err(text)?;
            Ok(Client::Iscsi(session))
        })
        .await
    }

    async fn fill(self, client: &mut nbd::Client, random: &mut Random) -> Result<(), String> {
        let large =
            (0..DISK_BYTES / LARGE_BYTES).map(|at| write(large_at(at), LARGE_BYTES, random));
        pipeline(client, LARGE_DEPTH, large).await?;
        if !self.is_aged() {
            return Ok(());
        }
        let small = (0..DISK_BYTES / BLOCK_BYTES).map(|at| Self::SmallWrite.command(at, random));
        pipeline(client, SMALL_DEPTH, small).await
    }

    fn depth(self) -> usize {
        match self {
            Self::LoneWrite => 1,
            Self::SmallWrite | Self::MergedWrite | Self::SmallRead => SMALL_DEPTH,
            _ => LARGE_DEPTH,
        }
    }

    fn command(self, number: u32, random: &mut Random) -> Command {
        let block = random.below((DISK_BYTES / BLOCK_BYTES).into()) * u64::from(BLOCK_BYTES);
        match self {
            Self::LoneWrite | Self::SmallWrite | Self::MergedWrite => {
                write(block, BLOCK_BYTES, random)
            }
            Self::SmallRead => Command::Read(block, BLOCK_BYTES),
            Self::LargeWrite | Self::AgedWrite => write(large_at(number), LARGE_BYTES, random),
            _ => Command::Read(large_at(number), LARGE_BYTES),
        }
    }
}

/// The offset of a sequential request, which begins anew at the end of the disk.
fn large_at(number: u32) -> u64 {
    u64::from(number % (DISK_BYTES / LARGE_BYTES) * LARGE_BYTES)
}

fn noise(bytes: u32, random: &mut Random) -> Bytes {
    let mut data = vec![0; bytes as usize];
    random.fill(&mut data);
    data.into()
}

pub(super) fn write(offset: u64, bytes: u32, random: &mut Random) -> Command {
    Command::Write(offset, noise(bytes, random))
}

/// Keeps `depth` of the `commands` in flight until all have succeeded.
pub(super) async fn pipeline(
    client: &mut nbd::Client,
    depth: usize,
    mut commands: impl Iterator<Item = Command>,
) -> Result<(), String> {
    let mut in_flight = 0;
    loop {
        while in_flight < depth
            && let Some(command) = commands.next()
        {
            client.send(command).await.map_err(text)?;
            in_flight += 1;
        }
        if in_flight == 0 {
            return Ok(());
        }
        if let (_, Answer::Failed(errno)) = client.receive().await.map_err(text)? {
            return Err(text(errno));
        }
        in_flight -= 1;
    }
}

async fn read_through_iscsi(session: &InitiatorSession, operations: u32) -> Result<(), String> {
    let read = |number| {
        session.perform(iscsi::Command::Read {
            first_block: large_at(number) / u64::from(BLOCK_BYTES),
            block_count: LARGE_BYTES / BLOCK_BYTES,
            block_size_bytes: BLOCK_BYTES,
        })
    };
    let reads = stream::iter(0..operations).map(read);
    let done = (reads.buffer_unordered(LARGE_DEPTH)).try_for_each(|_| async { Ok(()) });
    done.await.map_err(text)
}

/// Creates every [`FILE_DEPTH`]th of the files, from the `first` on.
async fn create_files(
    env: &Env,
    (address, directory): (&str, FileHandle),
    first: u32,
    operations: u32,
) -> Result<(), String> {
    let mut client = nfs::Client::new(env, address, (first + 1) << 24);
    let mut random = env.random("files");
    for _ in (first..operations).step_by(FILE_DEPTH as usize) {
        let name = format!("{:016x}", random.bits());
        let (new, set) = (
            NewFile::Regular(CreateMode::Guarded),
            SetAttributes::default(),
        );
        let created = client.create(directory, name.as_bytes(), new, set).await;
        let (file, data) = (
            created.map_err(text)?.handle,
            noise(BLOCK_BYTES, &mut random),
        );
        (client.write(file, 0, data, Stability::Stable).await).map_err(text)?;
    }
    Ok(())
}

impl Client {
    /// Returns itself, since a disconnection would be counted too.
    pub(super) async fn perform(
        mut self,
        bed: &Bed,
        workload: Workload,
        operations: u32,
    ) -> Result<Self, String> {
        let address = bed.cluster.nfs_address(GATEWAY);
        on_machine(bed, |env| async move {
            match &mut self {
                Self::Nbd(client) => {
                    let mut random = env.random("operations");
                    let commands = (0..operations).map(|at| workload.command(at, &mut random));
                    pipeline(client, workload.depth(), commands).await?;
                }
                Self::Iscsi(session) => read_through_iscsi(session, operations).await?,
                Self::Admin(admin, disk) => {
                    let change = DiskChange {
                        replication_factor: Some(3),
                        ..DiskChange::default()
                    };
                    admin.change_disk(disk, change).await.map_err(text)?;
                }
                Self::Nfs(directory) => {
                    let place = (address.as_str(), *directory);
                    let lanes = (0..FILE_DEPTH).map(|at| create_files(&env, place, at, operations));
                    try_join_all(lanes).await?;
                }
            }
            Ok(self)
        })
        .await
    }
}
