//! What one operation costs three nodes, counted at the seams (`docs/cost.md`).
//!
//! A cost includes the background work that the operations cause, and excludes what idle nodes do.

mod crowds;
mod instructions;
mod steady;
mod workloads;

use std::collections::BTreeSet;
use std::time::Duration;

use hedgerow_env::Tuning;

pub use instructions::{Instructions, SUPPORTS_CALLGRIND};
pub use steady::{Steady, SteadyCost};
pub use workloads::Workload;

use super::Row;
use super::bed::{self, Bed, figure};
use crate::plan::Plan;
use crate::world::WorldConfig;
use crate::world::meter::{self, Counts, Polls};

const NODES: u16 = 3;
/// What an operation leaves to the background is done after so long.
const SETTLE: Duration = Duration::from_secs(30);
/// Idle nodes are counted for so long.
const IDLE: Duration = Duration::from_secs(10);
/// The same beside a crowd: the period of the slowest work that reads all of it.
const LONG_IDLE: Duration = Duration::from_secs(60);
/// So many of the polls that took longest are candidates for the one with the most instructions.
const CANDIDATES: usize = 40;
/// The counts that are compared beside two crowds: their names beside each, and how much of them is noise.
const COMPARED: [(&str, [&str; 2], f64); 3] = [
    (
        "allocations",
        ["allocations_few", "allocations_many"],
        200.0,
    ),
    ("rpcs", ["rpcs_few", "rpcs_many"], 2.0),
    ("sent_kib", ["sent_kib_few", "sent_kib_many"], 2.0),
];
/// The name of their highest ratio.
pub const GROWTH: &str = "growth";
const IDLE_LABEL: &str = "idle";
const BUSY_LABEL: &str = "busy";

/// One run of a workload.
#[derive(Debug, Clone)]
pub struct Cost {
    operations: u32,
    busy: Counts,
    idle: Counts,
    /// How many times as long as the idle window the busy one was.
    idle_windows: f64,
    /// The CPU time of each poll, if they were timed.
    times: Vec<u64>,
}

/// Counts `operations` of `workload`.
///
/// # Errors
/// The cluster does not form, or the client gets an error.
pub fn count(seed: u64, workload: Workload, operations: u32) -> Result<Cost, String> {
    run(seed, workload, operations, Polls::Counted)
}

/// As [`count`], and finds the polls that take longest.
///
/// # Errors
/// See there.
pub fn count_and_time(seed: u64, workload: Workload, operations: u32) -> Result<Cost, String> {
    run(seed, workload, operations, Polls::Timed)
}

/// As [`count`], for a process that runs under callgrind. Each of the `polls` gets a dump of its own.
///
/// # Errors
/// See there.
pub fn count_and_mark(
    seed: u64,
    workload: Workload,
    operations: u32,
    polls: BTreeSet<u64>,
) -> Result<Cost, String> {
    run(seed, workload, operations, Polls::Marked(polls))
}

fn run(seed: u64, workload: Workload, operations: u32, polls: Polls) -> Result<Cost, String> {
    let mut tuning = Tuning::default();
    // Merging would rewrite the whole of so small a disk after any number of writes.
    tuning.merge_blobs = workload == Workload::MergedWrite;
    let operations = match workload {
        Workload::Rebuild => workload.default_operations(),
        _ => operations,
    };
    let measure = move |bed: Bed| async move {
        let client = workload.prepare(&bed).await?;
        let perform = client.perform(&bed, workload, operations);
        window(&bed, (operations, IDLE, polls), perform).await
    };
    on_three_nodes(seed, (tuning, workload == Workload::CreateFile), measure)
}

/// Counts `operations` of a workload that [has a crowd](Workload::has_crowd), beside a smaller and
/// then a larger one. `growth` is the highest ratio of the counts that show work.
///
/// # Errors
/// The cluster does not form, or the client gets an error.
pub fn compare(
    seed: u64,
    workload: Workload,
    operations: u32,
    [few, many]: [u32; 2],
) -> Result<Row, String> {
    let measure = move |bed: Bed| async move {
        bed.world.sleep(workloads::FORMED).await;
        let (mut crowd, mut rows) = (crowds::Crowd::prepare(&bed, workload).await?, Vec::new());
        for members in [few, many] {
            crowd.grow_to(&bed, members).await?;
            // Idle buckets and shares are released meanwhile.
            bed.world.sleep(2 * SETTLE).await;
            let operate = crowd.operate(&bed, operations);
            rows.push(
                window(&bed, (operations, LONG_IDLE, Polls::Counted), operate)
                    .await?
                    .row(),
            );
        }
        Ok(rows)
    };
    let rows = on_three_nodes(seed, (Tuning::default(), true), measure)?;
    let (mut row, mut growth) = (Row::new(), 0.0_f64);
    for (key, [key_few, key_many], floor) in COMPARED {
        let count = |row: &Row| row.iter().find(|it| it.0 == key).map_or(0.0, |it| it.1);
        row.extend([(key_few, count(&rows[0])), (key_many, count(&rows[1]))]);
        growth = growth.max((count(&rows[1]) + floor) / (count(&rows[0]) + floor));
    }
    row.push((GROWTH, growth));
    Ok(row)
}

fn on_three_nodes<T, F>(
    seed: u64,
    (tuning, files): (Tuning, bool),
    measure: impl FnOnce(Bed) -> F + Send + 'static,
) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = Result<T, String>> + 'static,
{
    let plan = Plan {
        nodes: NODES,
        racks: NODES,
        nbd: true,
        files,
        tuning: Some(tuning),
        ..Plan::plain()
    };
    let prepare = || meter::install(NODES);
    bed::run_prepared(WorldConfig::new(seed), plan, prepare, measure)
}

/// Counts the idle nodes for `idle_time`, and then `work` with what it leaves to the background.
async fn window<T>(
    bed: &Bed,
    (operations, idle_time, polls): (u32, Duration, Polls),
    work: impl Future<Output = Result<T, String>>,
) -> Result<Cost, String> {
    bed.world.sleep(SETTLE).await;
    meter::open(Polls::Counted);
    bed.world.sleep(idle_time).await;
    let (idle, _) = meter::close(IDLE_LABEL);
    let began_ns = bed.world.now_ns();
    meter::open(polls);
    let client = work.await?;
    bed.world.sleep(SETTLE).await;
    if idle_time == LONG_IDLE {
        // A whole number of periods, so that periodic work cancels out.
        let period_ns = LONG_IDLE.as_secs() * 1_000_000_000;
        let past_ns = (bed.world.now_ns() - began_ns) % period_ns;
        (bed.world.sleep(Duration::from_nanos(period_ns - past_ns))).await;
    }
    let (busy, times) = meter::close(BUSY_LABEL);
    drop(client);
    Ok(Cost {
        operations,
        busy,
        idle,
        idle_windows: bed::seconds(bed.world.now_ns() - began_ns) / idle_time.as_secs_f64(),
        times,
    })
}

impl Cost {
    fn per_operation(&self, busy: u64, idle: u64) -> f64 {
        let own = figure(busy) - figure(idle) * self.idle_windows;
        own.max(0.0) / f64::from(self.operations)
    }

    /// The counts of one operation, and the most allocations in one poll.
    #[must_use]
    pub fn row(&self) -> Row {
        let each =
            |count: fn(&Counts) -> u64| self.per_operation(count(&self.busy), count(&self.idle));
        vec![
            ("allocations", each(|it| it.allocations)),
            ("polls", each(|it| it.polls)),
            ("rpcs", each(|it| it.rpcs)),
            ("sent_kib", each(|it| it.sent_bytes) / 1024.0),
            ("reads", each(|it| it.reads)),
            ("read_kib", each(|it| it.read_bytes) / 1024.0),
            ("writes", each(|it| it.writes)),
            ("written_kib", each(|it| it.written_bytes) / 1024.0),
            ("syncs", each(|it| it.syncs)),
            (
                "poll_allocations_max",
                figure(self.busy.poll_allocations_max),
            ),
        ]
    }

    /// The numbers of the polls that took longest, after [`count_and_time`].
    #[must_use]
    pub fn slowest_polls(&self) -> BTreeSet<u64> {
        let mut polls = Vec::from_iter(self.times.iter().copied().zip(0_u64..));
        polls.sort_unstable();
        let slowest = polls.into_iter().rev().take(CANDIDATES);
        slowest.map(|(_, number)| number).collect()
    }

    /// The instructions of one operation, and the most in one poll.
    #[must_use]
    pub fn instruction_row(&self, counted: &Instructions) -> Row {
        vec![
            (
                "instructions",
                self.per_operation(counted.busy, counted.idle),
            ),
            ("poll_instructions_max", figure(counted.longest_poll().1)),
        ]
    }
}
