//! What a small write costs in the steady state: on a disk that has been overwritten several times.
//!
//! The client is slow, so that a pass over the disk takes minutes. The seconds for which a store has not
//! heard of a dead grain then matter about as little as they do on a real drive.

use std::time::Duration;

use hedgerow_admin::{AdminClient, DiskSpec, NewSnapshot, Snapshot};
use hedgerow_env::{Env, Random, Tuning};
use hedgerow_nbd::client::Client;
use hedgerow_protocol::{ROOT_GROUP, Residence, ShardReply, ShardRequest};

use super::workloads::{
    BLOCK_BYTES, FORMED, GATEWAY, LARGE_BYTES, LARGE_DEPTH, SMALL_DEPTH, on_machine, pipeline,
    text, write,
};
use super::{BUSY_LABEL, Instructions, NODES};
use crate::measures::Row;
use crate::measures::bed::{self, Bed, figure};
use crate::oracles::census::{ASK_TIMEOUT, Census};
use crate::plan::{Aged, DISK, Flash, Plan};
use crate::world::meter::{self, Counts, Destination, Polls};
use crate::world::{NBD_PORT, WorldConfig};

/// The journal of each pool, which does not count as room.
const JOURNAL_BYTES: u64 = 192 << 20;
/// Between two bursts of small writes: 500 writes a second.
const BURST_PAUSE: Duration = Duration::from_millis(64);
/// A snapshot replaces the last one so many times in a pass.
const ROTATIONS: u64 = 10;
/// Under skew, all but one of so many writes go to one part in so many of the disk.
const SKEW: u64 = 10;
/// Of a block, what its rows and headers take in a pool.
const METADATA_SHARE: u64 = 16;

/// One measurement.
#[derive(Debug, Clone, Copy)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a flag of the command"
)]
pub struct Steady {
    /// The room of each pool, without its journal.
    pub pool_bytes: u64,
    /// How full the pools are, as `status` counts that, when snapshots keep the most.
    pub full_percent: u8,
    /// Nine writes of ten go to a tenth of the disk.
    pub is_skewed: bool,
    /// A snapshot is kept, and replaced whenever a tenth of the disk's size has been written.
    pub has_snapshots: bool,
    /// Small pieces are merged.
    pub merges: bool,
    /// The pools are on flash.
    pub is_flash: bool,
    /// What is counted is one pass of sequential writes of 1 MiB.
    pub counts_large: bool,
    /// How often the disk's size is written before the count. The first time is uniform.
    pub passes: u32,
    /// How much of the disk's size is written during the count.
    pub counted_percent: u32,
}

/// What a measurement has counted.
#[derive(Debug, Clone)]
pub struct SteadyCost {
    counts: Counts,
    /// Written during the count.
    blocks: u64,
    disk_bytes: u64,
    full_percent: u8,
    rows: u64,
    /// Of one node.
    metadata_bytes: u64,
    index_memory_bytes: u64,
}

/// The client, on its machine.
struct Writer {
    steady: Steady,
    env: Env,
    admin: AdminClient,
    client: Client,
    random: Random,
    blocks: u64,
    written: u64,
    snapshot: Option<Snapshot>,
}

impl Steady {
    /// Ages a disk, and counts further writes.
    ///
    /// # Errors
    /// The cluster does not form, or the client gets an error.
    pub fn count(self, seed: u64) -> Result<SteadyCost, String> {
        let mut tuning = Tuning::default();
        tuning.merge_blobs = self.merges;
        let plan = Plan {
            nodes: NODES,
            racks: NODES,
            nbd: true,
            tuning: Some(tuning),
            flash: [Flash::Nowhere, Flash::Everywhere][usize::from(self.is_flash)],
            aged: Some(Aged {
                pool_bytes: JOURNAL_BYTES + self.pool_bytes,
                live_percent: self.full_percent,
                snapshots: self.has_snapshots,
                extra_snapshots: 0,
                mixed_changes: false,
            }),
            ..Plan::plain()
        };
        let measure = move |bed: Bed| async move { self.measure(&bed).await };
        let prepare = || meter::install(NODES);
        bed::run_prepared(WorldConfig::new(seed), plan, prepare, measure)
    }

    async fn measure(self, bed: &Bed) -> Result<SteadyCost, String> {
        bed.world.sleep(FORMED).await;
        let node = bed.cluster.node(GATEWAY).ok_or("the gateway is down")?;
        let store = node.stores().swap_remove(0);
        let space = store.space();
        let room = space.used_bytes() + space.available_bytes;
        let used = (room * u64::from(self.full_percent) / 100).saturating_sub(space.used_bytes());
        let data = used * METADATA_SHARE / (METADATA_SHARE + 1);
        let live = data * ROTATIONS / (ROTATIONS + u64::from(self.has_snapshots));
        let disk_bytes = live - live % u64::from(LARGE_BYTES);
        let addresses = (
            bed.cluster.address(GATEWAY),
            format!("{}:{NBD_PORT}", bed.world.spec(GATEWAY).name),
        );
        let mut writer = on_machine(bed, |env| async move {
            let mut writer = Writer::connect(self, env, addresses, disk_bytes).await?;
            writer.write_large().await?;
            for pass in 0..self.passes {
                (writer.write_small(writer.blocks, self.is_skewed && pass > 0)).await?;
            }
            Ok(writer)
        })
        .await?;
        meter::open(Polls::Counted);
        let (_connected, blocks) = on_machine(bed, |_| async move {
            let blocks = match self.counts_large {
                true => writer.write_large().await.map(|()| writer.blocks)?,
                false => {
                    let blocks = writer.blocks * u64::from(self.counted_percent) / 100;
                    (writer.write_small(blocks, self.is_skewed).await).map(|()| blocks)?
                }
            };
            Ok((writer, blocks))
        })
        .await?;
        let (counts, _) = meter::close(BUSY_LABEL);
        let space = store.space();
        Ok(SteadyCost {
            counts,
            blocks,
            disk_bytes,
            full_percent: space.used_percent(),
            rows: rows(bed).await?,
            metadata_bytes: space.metadata_bytes,
            index_memory_bytes: store.index_memory_bytes(),
        })
    }
}

/// The rows of all maps and their history.
async fn rows(bed: &Bed) -> Result<u64, String> {
    let groups = Census::take(&bed.cluster).await?.groups;
    let count = |node: hedgerow_node::Node| async move {
        let mut sum = 0;
        for group in groups.into_keys().filter(|group| *group != ROOT_GROUP) {
            let asked = (node.groups()).shard(group, ShardRequest::Size, ASK_TIMEOUT);
            match asked.await {
                Ok(ShardReply::Size { rows, .. }) => sum += rows,
                other => return Err(text(other)),
            }
        }
        Ok(sum)
    };
    bed.on(GATEWAY, count).await
}

impl Writer {
    async fn connect(
        steady: Steady,
        env: Env,
        (rpc, nbd): (String, String),
        size_bytes: u64,
    ) -> Result<Self, String> {
        let spec = DiskSpec {
            name: DISK.into(),
            size_bytes,
            block_size: Some(BLOCK_BYTES),
            residence: Some([Residence::Hdd, Residence::Flash][usize::from(steady.is_flash)]),
            ..DiskSpec::default()
        };
        let admin = AdminClient::new(env.clone(), vec![rpc]).map_err(text)?;
        admin.provision_disk(spec, None).await.map_err(text)?;
        env.sleep(FORMED).await;
        let client = Client::connect(&env, &nbd, DISK, true).await;
        Ok(Self {
            steady,
            admin,
            client: client.map_err(text)?,
            random: env.random("writes"),
            env,
            blocks: size_bytes / u64::from(BLOCK_BYTES),
            written: 0,
            snapshot: None,
        })
    }

    /// One pass, at as many bytes a second as the small writes have.
    async fn write_large(&mut self) -> Result<(), String> {
        let blocks = LARGE_BYTES / BLOCK_BYTES;
        for first in (0..self.blocks).step_by(blocks as usize) {
            let offset = first * u64::from(BLOCK_BYTES);
            let command = write(offset, LARGE_BYTES, &mut self.random);
            pipeline(&mut self.client, LARGE_DEPTH, std::iter::once(command)).await?;
            self.wrote(blocks).await?;
        }
        Ok(())
    }

    async fn write_small(&mut self, blocks: u64, is_skewed: bool) -> Result<(), String> {
        let (random, depth) = (&mut self.env.random(&self.written.to_string()), SMALL_DEPTH);
        let hot = self.blocks / SKEW;
        for _ in (0..blocks).step_by(depth) {
            let command = |_| {
                let block = match (is_skewed, random.chance(1, SKEW)) {
                    (false, _) => random.below(self.blocks),
                    (true, false) => random.below(hot),
                    (true, true) => hot + random.below(self.blocks - hot),
                };
                write(block * u64::from(BLOCK_BYTES), BLOCK_BYTES, random)
            };
            pipeline(&mut self.client, depth, (0..depth).map(command)).await?;
            self.wrote(u32::try_from(depth).expect("a few")).await?;
        }
        Ok(())
    }

    /// Pauses for that many blocks, and replaces the snapshot if that is due.
    async fn wrote(&mut self, blocks: u32) -> Result<(), String> {
        let bursts = blocks / u32::try_from(SMALL_DEPTH).expect("a few");
        self.env.sleep(BURST_PAUSE * bursts).await;
        let (period, before) = (self.blocks / ROTATIONS, self.written);
        self.written += u64::from(blocks);
        if !self.steady.has_snapshots || before / period == self.written / period {
            return Ok(());
        }
        let new = NewSnapshot {
            name: format!("s{before}"),
            ..NewSnapshot::default()
        };
        let taken = self.admin.create_snapshot(DISK, new, None).await;
        match self.snapshot.replace(taken.map_err(text)?) {
            Some(old) => (self.admin.delete_snapshot(&old, false).await).map_err(text),
            None => Ok(()),
        }
    }
}

impl SteadyCost {
    /// Drive bytes for each byte by where they go, the counts of one block, and the metadata of one MiB.
    #[must_use]
    pub fn row(&self) -> Row {
        let (counts, mib) = (&self.counts, figure(self.disk_bytes >> 20));
        let each = |count| figure(count) / figure(self.blocks);
        let share = |bytes| each(bytes) / f64::from(BLOCK_BYTES);
        let to = |destination: Destination| share(counts.written_to[destination as usize]);
        vec![
            ("disk_mib", mib),
            ("full_percent", self.full_percent.into()),
            ("drive_bytes", share(counts.written_bytes)),
            ("journal", to(Destination::Journal)),
            ("direct", to(Destination::Direct)),
            ("cleaner", to(Destination::Cleaner)),
            ("metadata", to(Destination::Metadata)),
            ("read_bytes", share(counts.read_bytes)),
            ("writes", each(counts.writes)),
            ("reads", each(counts.reads)),
            ("allocations", each(counts.allocations)),
            ("rows_per_mib", figure(self.rows) / mib),
            (
                "metadata_kib_per_mib",
                figure(self.metadata_bytes >> 10) / mib,
            ),
            ("index_memory_mib", figure(self.index_memory_bytes >> 20)),
        ]
    }

    /// The instructions for one block.
    #[must_use]
    pub fn instructions(&self, counted: &Instructions) -> f64 {
        figure(counted.busy) / figure(self.blocks)
    }
}
