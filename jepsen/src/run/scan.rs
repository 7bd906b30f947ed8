//! [`Scan`]: finds misdirected writes in the blocks that the workload does not use. Pure.
//!
//! Those blocks must read the same at the end of the test as before it: as zeros on a new disk, and
//! otherwise as in the *baseline*, a checksum of each block that is taken before the first write.
//! The places where a wrong address most likely lands come first, so that a scan that runs out of
//! time on a large device has covered them.
//!
//! Does not: write, or notice a misdirected write that leaves a block as it was.

use std::collections::BTreeSet;
use std::time::Duration;

use hedgerow_env::ByteCount;

use super::plan::TestPlan;
use super::workload::block::{Request, Span};
use super::workload::{BlockPlan, WorkloadPlan};
use crate::corruption::Corruption;
use crate::history::Value;

/// Enough for the 2 GiB of a test's own disk at 200 MiB/s.
pub const SCAN_TIME_DEFAULT: Duration = Duration::from_secs(10);
/// 64 MiB of checksums cover 64 GiB of data in blocks of 4 KiB.
const CHECKSUMS_MAX: usize = 1 << 24;
/// The entry of one chunk takes as much memory as so many checksums.
const ENTRY_CHECKSUMS: usize = 10;
/// The second pass may take so many times as long as the baseline: the device may still be repairing.
const SECOND_PASS_FACTOR: u32 = 2;

/// What a target's scan for misdirected writes covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScanSettings {
    /// A pass begins no read after this time; zero turns the scan off.
    pub time: Duration,
    /// A pass reads at most so many bytes of each disk.
    pub bytes_max: u64,
    /// The disk was created for the test, so it needs no baseline.
    pub is_blank: bool,
    /// The size of the device, if it may be larger than the plan's disk.
    pub device_bytes: Option<u64>,
}

impl Default for ScanSettings {
    fn default() -> Self {
        Self {
            time: SCAN_TIME_DEFAULT,
            bytes_max: u64::MAX,
            is_blank: false,
            device_bytes: None,
        }
    }
}

/// The blocks of one read, and their checksums before the test; none if all were zeros.
pub(super) struct Chunk {
    pub(super) span: Span,
    checksums: Vec<u32>,
}

impl Chunk {
    /// Whether `block` of this chunk has changed, given that it now reads as `found`.
    pub(super) fn has_changed(&self, block: u64, found: &Value) -> bool {
        let at = usize::try_from(block - self.span.first).expect("a chunk has few blocks");
        checksum(found) != self.checksums.get(at).copied().unwrap_or(0)
    }
}

/// The scan of one test.
pub(super) struct Scan {
    plan: BlockPlan,
    settings: ScanSettings,
    /// Blocks of one disk.
    blocks: u64,
    /// The blocks of each disk that the workload may write, which the history covers.
    used: Vec<Span>,
    baseline: Vec<Chunk>,
    baseline_checksums: usize,
}

impl Scan {
    /// `None` if the workload has no blocks, or the scan is off.
    pub(super) fn new(test: &TestPlan, mut settings: ScanSettings) -> Option<Self> {
        let (plan, image) = match &test.workload {
            WorkloadPlan::Block(plan) | WorkloadPlan::Snapshot(plan) => (plan, Some(plan.image)),
            WorkloadPlan::Clones(plan) => {
                (settings.is_blank, settings.device_bytes) = (true, None);
                (plan, None)
            }
            _ => return None,
        };
        let mut used = plan.hot.clone();
        used.extend(image);
        for scripted in test.script.iter().flatten() {
            let request = scripted.operation().ok().as_ref().and_then(Request::of);
            if let Some(Request::Write(span, _) | Request::Zero(span)) = request {
                used.push(span);
            }
        }
        let bytes = settings.device_bytes.unwrap_or(plan.disk_bytes);
        (!settings.time.is_zero()).then(|| Self {
            plan: plan.clone(),
            settings,
            blocks: bytes / u64::from(plan.block_size),
            used,
            baseline: Vec::new(),
            baseline_checksums: 0,
        })
    }

    /// The time for the baseline; `None` if the disk needs none.
    pub(super) fn baseline_time(&self) -> Option<Duration> {
        (!self.settings.is_blank).then_some(self.settings.time)
    }

    /// The time for the pass at the end of the test.
    pub(super) fn final_time(&self) -> Duration {
        let after_baseline = |time: Duration| time.saturating_mul(SECOND_PASS_FACTOR);
        self.baseline_time()
            .map_or(self.settings.time, after_baseline)
    }

    /// The whole disk in reads: the likely places, and then the rest from its start.
    pub(super) fn spans(&self) -> Box<dyn Iterator<Item = Span> + Send> {
        let (blocks, size) = (self.blocks, self.plan.piece_blocks());
        let mut likely = self.likely_chunks();
        let mut seen = BTreeSet::new();
        likely.retain(|chunk| seen.insert(*chunk));
        let rest = (0..blocks.div_ceil(size)).filter(move |chunk| !seen.contains(chunk));
        let span = move |chunk: u64| Span {
            first: chunk * size,
            count: size.min(blocks - chunk * size),
        };
        let most = self.settings.bytes_max / (size * u64::from(self.plan.block_size));
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        Box::new(likely.into_iter().chain(rest).take(most).map(span))
    }

    /// The chunks of the hot blocks; those at a power of two from them, nearest first, where a wrong
    /// bit lands; those where an address lands that lost its high bits; and the last.
    fn likely_chunks(&self) -> Vec<u64> {
        let size = self.plan.piece_blocks();
        let count = self.blocks.div_ceil(size);
        let ends = |span: &Span| [span.first / size, (span.first + span.count - 1) / size];
        let hot = Vec::from_iter(self.plan.hot.iter().flat_map(ends));
        let mut chunks = hot.clone();
        let distances = (0..u64::BITS).map(|bit| 1_u64 << bit);
        for distance in distances.take_while(|distance| *distance < count) {
            for chunk in &hot {
                chunks.push(chunk + distance);
                chunks.extend(chunk.checked_sub(distance));
                chunks.push(chunk % distance);
            }
        }
        chunks.push(count.saturating_sub(1));
        chunks.retain(|chunk| *chunk < count);
        chunks
    }

    /// Adds a read of `span` to the baseline. Returns whether there is room for more.
    pub(super) fn add_to_baseline(&mut self, span: Span, found: &[Value]) -> bool {
        let mut checksums = Vec::from_iter(found.iter().map(checksum));
        if checksums.iter().all(|checksum| *checksum == 0) {
            checksums = Vec::new();
        }
        self.baseline_checksums += checksums.len() + ENTRY_CHECKSUMS;
        self.baseline.push(Chunk { span, checksums });
        self.baseline_checksums < CHECKSUMS_MAX
    }

    /// The volumes that these reads concern; only the workload `clones` has more than one.
    pub(super) fn volumes(&self, reads: impl Iterator<Item = Request>) -> Vec<u64> {
        let volume = |request| match request {
            Request::Read(span) => Some(self.plan.volume_of(span).0),
            Request::Write(..) | Request::Zero(_) => None,
        };
        Vec::from_iter(BTreeSet::from_iter(reads.filter_map(volume)))
    }

    /// What the pass at the end of the test reads, in order.
    pub(super) fn take_chunks(
        &mut self,
        volumes: &[u64],
    ) -> Box<dyn Iterator<Item = Chunk> + Send> {
        if !self.settings.is_blank {
            return Box::new(std::mem::take(&mut self.baseline).into_iter());
        }
        let (plan, volumes) = (self.plan.clone(), volumes.to_vec());
        Box::new(self.spans().flat_map(move |span| {
            Vec::from_iter(volumes.iter().map(|volume| Chunk {
                span: plan.in_volume(*volume, span),
                checksums: Vec::new(),
            }))
        }))
    }

    /// The first block of `chunk` that has changed although the workload does not write it.
    pub(super) fn first_change(&self, chunk: &Chunk, found: &[Value]) -> Option<(u64, Value)> {
        let is_used = |block: u64| {
            let has = |span: &Span| (span.first..span.first + span.count).contains(&block);
            self.used.iter().any(has)
        };
        let mut blocks = (chunk.span.first..).zip(found);
        let (block, found) = blocks.find(|(block, found)| {
            chunk.has_changed(*block, found) && !is_used(block % self.blocks)
        })?;
        Some((block, found.clone()))
    }

    /// What the history records of a changed `block` that reads as `found`.
    pub(super) fn describe(&self, block: u64, found: &Value) -> Value {
        let size = self.plan.block_size;
        let offset = block % self.blocks * u64::from(size);
        let mut corruption = Corruption::of(found).unwrap_or_default();
        let contents = corruption.text.take().unwrap_or_else(|| {
            let what = match found.int() {
                Some(0) => "zeros".to_owned(),
                Some(tag) => format!("the data of a write with tag {tag}"),
                None => "other than before".to_owned(),
            };
            format!("the {size} bytes at offset {offset} are {what}")
        });
        corruption.text = Some(format!(
            "the block has changed, though no write addressed it: {contents}"
        ));
        corruption.into_value()
    }

    /// How much a pass has covered that read so many `blocks` of so many `volumes`.
    pub(super) fn summary(&self, blocks: u64, volumes: usize) -> String {
        let bytes = |blocks: u64| ByteCount(blocks.saturating_mul(self.plan.block_size.into()));
        match self.blocks.saturating_mul(volumes as u64) {
            all if all == blocks => format!("no misdirected write in all {}", bytes(all)),
            all => format!(
                "no misdirected write in the {} of {} that were scanned",
                bytes(blocks),
                bytes(all)
            ),
        }
    }
}

/// A checksum of what a block reads as; 0 for zeros.
fn checksum(found: &Value) -> u32 {
    match found {
        Value::Int(0) => 0,
        Value::Int(tag) => crc32fast::hash(&tag.to_le_bytes()),
        other => Corruption::of(other).map_or(0, |corruption| corruption.crc32),
    }
}
