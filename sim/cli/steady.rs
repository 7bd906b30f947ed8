//! `hedgerow-sim measure steady`: what a write costs on a disk that has been overwritten several times.

use anyhow::{Result, anyhow};
use clap::{Args, value_parser};
use hedgerow_sim::measures::Row;
use hedgerow_sim::measures::cost::Steady;

use crate::cost;

/// `hedgerow-sim measure steady`
#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct MeasureSteady {
    /// How full the pools are, in percent
    #[arg(long, default_value_t = 80, value_parser = value_parser!(u8).range(10..=95))]
    full: u8,
    /// The room of each of the three pools, in MiB. The simulator keeps all of it in memory
    #[arg(long, default_value_t = 512, value_parser = value_parser!(u64).range(128..=8_192))]
    pool: u64,
    /// Send nine writes of ten to a tenth of the disk
    #[arg(long)]
    skewed: bool,
    /// Keep a snapshot, and replace it ten times in each pass over the disk
    #[arg(long)]
    snapshots: bool,
    /// Merge small pieces, as nodes do by default
    #[arg(long)]
    merge: bool,
    /// Put the pools on hard disks instead of flash
    #[arg(long)]
    hdd: bool,
    /// Count one pass of sequential writes of 1 MiB instead of small ones
    #[arg(long)]
    large: bool,
    /// How often the disk's size is written before the count
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u32).range(0..=20))]
    passes: u32,
    /// How much of the disk's size is written during the count, in percent
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=1_000))]
    counted: u32,
    /// Also count instructions. Needs valgrind on x86-64 and an optimised build
    #[arg(long)]
    instructions: bool,
    /// Keep callgrind's files in this new directory, for callgrind_annotate
    #[arg(long, value_name = "DIRECTORY", requires = "instructions")]
    profile: Option<std::path::PathBuf>,
    /// This process runs under callgrind
    #[arg(long, hide = true)]
    under_callgrind: bool,
}

impl MeasureSteady {
    pub(crate) fn measure(&self, seed: u64) -> Result<Row> {
        let steady = Steady {
            pool_bytes: self.pool << 20,
            full_percent: self.full,
            is_skewed: self.skewed,
            has_snapshots: self.snapshots,
            merges: self.merge,
            is_flash: !self.hdd,
            counts_large: self.large,
            passes: self.passes,
            counted_percent: self.counted,
        };
        let needs_callgrind = self.instructions && !self.under_callgrind;
        if needs_callgrind {
            cost::check_valgrind()?;
        }
        eprintln!("hedgerow-sim: ageing a disk, which may take minutes");
        let cost = steady.count(seed).map_err(|error| anyhow!(error))?;
        let mut row = cost.row();
        if needs_callgrind {
            let arguments = std::env::args().skip(1);
            let arguments = arguments.chain(["--under-callgrind".to_owned()]);
            let counted = cost::under_callgrind(self.profile.as_deref(), arguments)?;
            row.push(("instructions", cost.instructions(&counted)));
        }
        Ok(row)
    }
}
