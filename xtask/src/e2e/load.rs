//! Verified load: one `qemu-io` that writes, discards and reads a disk until it is told to stop.
//!
//! Invariants: the same process serves the whole run, so only qemu's own reconnects and retries
//! hide a restart; every read is compared with a model; the first error or mismatch ends the load.
//! Does not: overlap operations. One is in flight at a time, so the model is exact.

use std::ops::Range;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};

use super::image::noise;
use crate::run::Background;

/// The load works on the first bytes of its disk.
pub(crate) const REGION_BYTES: usize = 8 << 20;
const BLOCK_BYTES: usize = 4096;
const BLOCKS: usize = REGION_BYTES / BLOCK_BYTES;
/// Blocks of one operation: enough for a blob of several units.
const RUN_BLOCKS_MAX: usize = 64;
/// Discards are aligned to this many blocks, since qemu may drop the unaligned ends of one.
const DISCARD_BLOCKS: usize = 16;
/// The reply to an NFS read of this length is one packet. libnfs before 5.0.3 keeps the part of a
/// reply that it has received when its connection breaks, and joins it to the next reply.
const NFS_READ_BYTES: usize = 1024;
/// An operation may wait for a restart, a reconnect with backoff and an election.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(180);
/// Between operations, so that the nodes have processor time left to start and to catch up.
const PAUSE: Duration = Duration::from_millis(10);

/// A running load. Dropping it stops it.
pub(crate) struct Load {
    url: String,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<anyhow::Result<Outcome>>>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    paused: AtomicBool,
    operations: AtomicU64,
    /// The slowest operation since somebody last asked.
    longest_ms: AtomicU64,
    is_nfs: bool,
}

/// What a load without errors leaves.
pub(crate) struct Outcome {
    /// What the region must contain now.
    pub(crate) contents: Vec<u8>,
    pub(crate) operations: u64,
    /// The duration of the slowest operation.
    pub(crate) longest: Duration,
}

impl Load {
    /// Starts on the disk at `url`, whose region must be all zeros.
    pub(crate) fn start(url: &str, seed: u64) -> anyhow::Result<Self> {
        let mut command = Command::new("qemu-io");
        let qemu = Background::start_talking("qemu-io", command.args(["-f", "raw", url]))?;
        let shared = Arc::new(Shared {
            is_nfs: url.starts_with("nfs:"),
            ..Shared::default()
        });
        let own = Arc::clone(&shared);
        Ok(Self {
            url: url.to_owned(),
            shared,
            thread: Some(std::thread::spawn(move || drive(qemu, seed, &own))),
        })
    }

    /// Waits until `count` more operations have succeeded.
    pub(crate) fn advance(&mut self, count: u64) -> anyhow::Result<()> {
        let goal = self.shared.operations.load(Relaxed) + count;
        while self.shared.operations.load(Relaxed) < goal {
            if self.thread.as_ref().is_none_or(JoinHandle::is_finished) {
                self.finish()?;
                bail!("the load on {} has ended", self.url);
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// The duration of the slowest operation since the last call.
    pub(crate) fn take_longest(&self) -> Duration {
        Duration::from_millis(self.shared.longest_ms.swap(0, Relaxed))
    }

    /// Holds back further operations, or lets them go on. The connection stays.
    pub(crate) fn set_paused(&self, paused: bool) {
        self.shared.paused.store(paused, Relaxed);
    }

    /// Stops after the operation in flight.
    pub(crate) fn finish(&mut self) -> anyhow::Result<Outcome> {
        self.shared.stop.store(true, Relaxed);
        let thread = self.thread.take().context("the load was stopped before")?;
        let outcome = thread.join().map_err(|_| anyhow!("the load panicked"))?;
        outcome.with_context(|| format!("the client of {}", self.url))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // Joining kills qemu, which would otherwise try to reconnect forever.
        drop(self.finish());
    }
}

fn drive(mut qemu: Background, seed: u64, shared: &Shared) -> anyhow::Result<Outcome> {
    let mut model = Model([0; BLOCKS]);
    let (mut operations, mut longest) = (0, Duration::ZERO);
    while !shared.stop.load(Relaxed) {
        std::thread::sleep(PAUSE);
        if shared.paused.load(Relaxed) {
            continue;
        }
        let operation = model.next(seed << 32 | operations);
        let began = Instant::now();
        for command in operation.commands(shared.is_nfs) {
            run(&mut qemu, &command)?;
        }
        longest = longest.max(began.elapsed());
        let took_ms = u64::try_from(began.elapsed().as_millis())?;
        shared.longest_ms.fetch_max(took_ms, Relaxed);
        operations += 1;
        shared.operations.store(operations, Relaxed);
    }
    Ok(Outcome {
        contents: model
            .0
            .iter()
            .flat_map(|byte| [*byte; BLOCK_BYTES])
            .collect(),
        operations,
        longest,
    })
}

/// Has a running qemu-io execute `command`. An error or a wrong pattern fails it.
pub(super) fn run(qemu: &mut Background, command: &str) -> anyhow::Result<()> {
    qemu.say(command)?;
    loop {
        let line = qemu.wait_line("", OPERATION_TIMEOUT);
        match is_done(&line.context(command.to_owned())?) {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => bail!("{command}: {error}{}", qemu.tail()),
        }
    }
}

/// Whether this line of qemu-io's output is the last one of a successful command.
fn is_done(line: &str) -> anyhow::Result<bool> {
    ensure!(!line.contains("failed"), "{line}");
    Ok(line.contains(" ops; "))
}

struct Operation {
    /// A command of qemu-io, without its offset and length.
    verb: String,
    bytes: Range<usize>,
}

impl Operation {
    fn commands(&self, is_nfs: bool) -> Vec<String> {
        let (verb, length) = match self.verb.as_str() {
            // qemu ignores discards over NFS.
            "discard" if is_nfs => ("write -P 0", self.bytes.len()),
            verb if is_nfs && verb.starts_with("read") => (verb, NFS_READ_BYTES),
            verb => (verb, self.bytes.len()),
        };
        let offsets = self.bytes.clone().step_by(length);
        offsets.map(|at| format!("{verb} {at} {length}")).collect()
    }
}

/// The byte that fills each block.
struct Model([u8; BLOCKS]);

impl Model {
    /// Draws an operation from `seed`, and applies it to the model.
    fn next(&mut self, seed: u64) -> Operation {
        let [kind, byte, length, low, high] = noise(seed, 16)[11..] else {
            unreachable!("five bytes were asked for");
        };
        let first = usize::from(u16::from_le_bytes([low, high])) % BLOCKS;
        let count = (1 + usize::from(length) % RUN_BLOCKS_MAX).min(BLOCKS - first);
        let (verb, first, count) = match kind % 8 {
            0 => {
                let first = first - first % DISCARD_BLOCKS;
                self.0[first..first + DISCARD_BLOCKS].fill(0);
                ("discard".to_owned(), first, DISCARD_BLOCKS)
            }
            1..=3 => {
                self.0[first..first + count].fill(byte);
                (format!("write -P {byte}"), first, count)
            }
            _ => {
                let byte = self.0[first];
                let same = self.0[first..first + count]
                    .iter()
                    .take_while(|next| **next == byte);
                (format!("read -P {byte}"), first, same.count())
            }
        };
        let bytes = first * BLOCK_BYTES..(first + count) * BLOCK_BYTES;
        Operation { verb, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_or_a_mismatch_is_never_taken_for_success() {
        assert!(!is_done("qemu-io> read 4096/4096 bytes at offset 0").unwrap());
        assert!(is_done("4 KiB, 1 ops; 00.01 sec (400 KiB/sec and 100 ops/sec)").unwrap());
        assert!(is_done("qemu-io> write failed: Input/output error").is_err());
        assert!(is_done("qemu-io> Pattern verification failed at offset 0, 4096 bytes").is_err());
    }

    #[test]
    fn a_read_over_nfs_checks_all_its_bytes_in_small_requests() {
        let (verb, bytes) = ("read -P 7".to_owned(), 4096..8192);
        let expected = [4096, 5120, 6144, 7168].map(|at| format!("read -P 7 {at} 1024"));
        assert_eq!(Operation { verb, bytes }.commands(true), expected);
    }

    #[test]
    fn the_load_mixes_its_commands_and_most_reads_expect_written_data() {
        let mut model = Model([0; BLOCKS]);
        let draw = |seed: u64| model.next(1 << 32 | seed).commands(false);
        let commands: Vec<String> = (0..1000).flat_map(draw).collect();
        let count = |start| {
            commands
                .iter()
                .filter(|line| line.starts_with(start))
                .count()
        };
        assert!(count("discard") > 60 && count("write") > 250 && count("read") > 350);
        assert!(count("read -P 0 ") < count("read") / 2);
    }
}
