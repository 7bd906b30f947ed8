//! `hedgerow store-load`, hidden: fills or exercises one store with small blobs, and prints as JSON how
//! long it took to open and how much memory the process needed. `cargo xtask index` runs it.
//!
//! Invariant: the store has a node id of its own, so no node's pool is ever opened.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use futures_util::future::LocalBoxFuture;
use hedgerow_disk::{BLOBS_PAGE_MAX, Store, StoreConfig, StoreError};
use hedgerow_env::{
    BlobName, ByteCount, ContainerIndex, Env, MemoryShare, NodeId, Sequence, WriterId, event,
    parse_byte_count,
};

use crate::out::say;
use crate::production::{Logging, Performance, production_env};

const NODE: NodeId = NodeId(u64::from_le_bytes(*b"storload"));
/// Blobs go to so many containers in turn, so that runs overlap as under random writes.
const CONTAINERS: u64 = 64;
/// A unit's record and the fixed fields of HBlock's header take about this much.
const HEADER_BYTES: usize = 80;
const PAYLOAD_BYTES: usize = 128;
/// Blobs that are read, and then deleted.
const SAMPLE: u64 = 20_000;
/// A prime, so that its multiples are scattered over all blobs.
const STRIDE: u64 = 1_000_000_007;
/// Blobs between two lines of progress.
const PROGRESS_BLOBS: u64 = 500_000;

#[derive(Args, Debug)]
pub(crate) struct StoreLoadOptions {
    /// What to do once the store is open
    step: Step,
    /// Where the store is, or is created
    #[arg(long, value_name = "DIRECTORY")]
    directory: PathBuf,
    /// How many blobs the store is, or was, filled with
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1 << 32))]
    blobs: u64,
    /// The node's memory limit
    #[arg(long, value_name = "SIZE", value_parser = parse_byte_count)]
    memory: ByteCount,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum Step {
    /// Put the blobs
    Fill,
    /// Read and delete a scattered sample
    Use,
    /// List all blobs, and check that exactly that sample is gone
    Check,
}

fn name(number: u64) -> BlobName {
    let mut name = BlobName {
        writer: WriterId(1),
        sequence: Sequence(number / CONTAINERS + 1),
        ..BlobName::default()
    };
    name.container.index = ContainerIndex(u32::try_from(number % CONTAINERS).expect("few"));
    name
}

fn content(number: u64, bytes: usize) -> Bytes {
    number.to_le_bytes().repeat(bytes / 8).into()
}

fn sample(blobs: u64) -> impl Iterator<Item = u64> {
    (0..SAMPLE.min(blobs)).map(move |at| at * STRIDE % blobs)
}

/// A store, and the most that its index has held in memory.
struct Load {
    env: Env,
    store: Store,
    index_bytes_max: u64,
}

#[inline(never)]
pub(crate) fn run(
    options: StoreLoadOptions,
    logging: Logging,
) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let mut performance = Performance::default();
        performance.tuning.memory_bytes = options.memory.0;
        let env = production_env("store-load", &options.directory, logging, performance)?;
        let config = StoreConfig {
            node: Some(NODE),
            ..StoreConfig::default()
        };
        let began = env.now();
        let (store, _) = Store::open(&env, "pool", config).await?;
        let opened = env.now();
        let mut load = Load {
            env: env.clone(),
            store,
            index_bytes_max: 0,
        };
        match options.step {
            Step::Fill => load.fill(options.blobs).await?,
            Step::Use => load.read_and_delete(options.blobs).await?,
            Step::Check => load.check(options.blobs).await?,
        }
        load.store.flush().await?;
        load.store.close().await;
        let report = serde_json::json!({
            "open_seconds": opened.since(began).as_secs_f64(),
            "step_seconds": env.now().since(opened).as_secs_f64(),
            "index_bytes_max": load.index_bytes_max,
            "index_share_bytes": env.tuning().share(MemoryShare::Index),
            "resident_bytes_max": resident_bytes_max()?,
        });
        say!("{report}");
        Ok(())
    })
}

fn resident_bytes_max() -> anyhow::Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status").context("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    Ok(kib.context("/proc/self/status has no VmHWM")? * 1024)
}

impl Load {
    fn measure(&mut self) {
        self.index_bytes_max = self.index_bytes_max.max(self.store.index_memory_bytes());
    }

    /// Puts the blob, or deletes it.
    async fn change(&mut self, number: u64, is_put: bool) -> anyhow::Result<()> {
        if number.is_multiple_of(256) {
            self.measure();
        }
        let (store, name) = (&self.store, name(number));
        loop {
            store.load(name).await?;
            let changed = match is_put {
                true => {
                    let header = content(number, HEADER_BYTES);
                    store.put_blob(name, header, content(number, PAYLOAD_BYTES))
                }
                false => store.delete_blob(name),
            };
            match changed {
                Ok(_) => return Ok(()),
                Err(StoreError::Busy) => store.ready().await,
                Err(StoreError::Full) if store.journal_room(Duration::from_secs(60)).await => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn fill(&mut self, blobs: u64) -> anyhow::Result<()> {
        for number in 0..blobs {
            self.change(number, true).await?;
            if (number + 1).is_multiple_of(PROGRESS_BLOBS) {
                event!(self.env, Info, "disk", "{} of {blobs} blobs", number + 1);
            }
        }
        Ok(())
    }

    async fn read_and_delete(&mut self, blobs: u64) -> anyhow::Result<()> {
        for number in sample(blobs) {
            let read = self.store.read_blob(name(number), 0, PAYLOAD_BYTES).await?;
            ensure!(
                read == content(number, PAYLOAD_BYTES),
                "blob {number} is wrong"
            );
            self.change(number, false).await?;
        }
        Ok(())
    }

    async fn check(&mut self, blobs: u64) -> anyhow::Result<()> {
        for number in sample(blobs) {
            let header = self.store.load(name(number)).await?;
            ensure!(header.is_none(), "blob {number} was deleted and is back");
        }
        let (mut listed, mut after) = (0, None);
        loop {
            self.measure();
            let names = self.store.list(after, BLOBS_PAGE_MAX).await?;
            let Some(last) = names.last() else { break };
            after = Some(*last);
            listed += u64::try_from(names.len())?;
        }
        let (expected, counted) = (blobs - SAMPLE.min(blobs), self.store.usage().blobs);
        ensure!(
            (listed, counted) == (expected, expected),
            "{listed} blobs are listed and {counted} counted, not {expected}"
        );
        Ok(())
    }
}
