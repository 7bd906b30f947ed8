//! Which optimisations of the data path the nodes of a seed or tape use, and at which thresholds.
//!
//! Invariant: most seeds have each optimisation on, as production has, with thresholds that small writes reach.

use hedgerow_env::{Random, Tuning};

use super::Plan;
use super::classes::Class;

/// Each optimisation is off in one seed of so many.
const ONE_IS_OFF_OF: u64 = 6;

/// What the small journals of most seeds take in one blob, with room for its header. A server's take any blob.
pub(crate) const SMALL_BLOB_BYTES_MAX: u64 = 192 << 10;

/// Limits of a write log, with which a drain stays below that.
const LOG_BYTES: [u32; 3] = [8 << 10, 32 << 10, 96 << 10];
/// That of a log which also takes writes of several units.
const LARGE_LOG_BYTES: u32 = 1 << 20;

/// The settings of all nodes.
pub(crate) fn draw(random: &mut Random, plan: &Plan, wanted: &[Class]) -> Tuning {
    let mut is_on = || !random.chance(1, ONE_IS_OFF_OF);
    let mut tuning = Tuning::default();
    tuning.batch_writes = is_on();
    tuning.parallel_commits = is_on();
    tuning.merge_blobs = is_on();
    tuning.hedge_by_member = is_on();
    tuning.reclaim_leases = is_on();
    tuning.inline_jobs = is_on();
    tuning.direct_blob_bytes =
        [None, Some(8 << 10), Some(16 << 10), Some(256 << 10)][random.index(4)];
    tuning.index_entries = [None, Some(8), Some(32), Some(256)][random.index(4)];
    tuning.write_log_bytes = Some(match plan.large_io && random.chance(1, 2) {
        true => LARGE_LOG_BYTES,
        false => LOG_BYTES[random.index(LOG_BYTES.len())],
    });
    tuning.parallel_commits |= wanted.contains(&Class::WriteLog);
    if plan.aged.is_some() && !random.chance(1, ONE_IS_OFF_OF) {
        // Its drains are small, and only direct writes reuse dead pages.
        (tuning.direct_blob_bytes, tuning.parallel_commits) = (Some(8 << 10), true);
    }
    within_journal_limits(tuning, plan)
}

impl Plan {
    /// Turns on every optimisation that production uses, unless it would build blobs that are too
    /// large for this plan's journals. The plan keeps its own thresholds and memory limit.
    pub fn use_production_tuning(&mut self) {
        let mut tuning = Tuning::default();
        if let Some(recorded) = self.tuning {
            tuning.memory_bytes = recorded.memory_bytes;
            tuning.index_entries = recorded.index_entries;
            tuning.write_log_bytes = recorded.write_log_bytes.or(tuning.write_log_bytes);
            tuning.direct_blob_bytes = recorded.direct_blob_bytes.or(tuning.direct_blob_bytes);
        }
        self.tuning = Some(within_journal_limits(tuning, self));
    }
}

/// Turns off merging and batching, and limits the write log, where their blobs could exceed [`SMALL_BLOB_BYTES_MAX`].
fn within_journal_limits(mut tuning: Tuning, plan: &Plan) -> Tuning {
    let block_bytes = u64::from(plan.policy.block_size);
    if !plan.large_io && !plan.has_rows() && plan.hot_blocks * block_bytes > SMALL_BLOB_BYTES_MAX {
        // A merged blob may hold every block in use, and a batch a few from each client.
        tuning.merge_blobs = false;
        tuning.write_log_bytes = tuning.write_log_bytes.map(|it| it.min(LOG_BYTES[2]));
        tuning.batch_writes &= block_bytes <= 4096;
    }
    tuning
}

#[cfg(test)]
mod tests {
    use super::*;

    fn production(mut plan: Plan) -> Tuning {
        plan.use_production_tuning();
        plan.tuning.unwrap()
    }

    #[test]
    fn production_tuning_turns_every_switch_on_and_keeps_recorded_thresholds() {
        assert_eq!(production(Plan::plain()), Tuning::default());
        let (mut recorded, mut expected) = (Tuning::PLAIN, Tuning::default());
        for tuning in [&mut recorded, &mut expected] {
            tuning.memory_bytes = Tuning::MEMORY_MIN;
            tuning.index_entries = Some(8);
            tuning.direct_blob_bytes = Some(8 << 10);
        }
        let plan = Plan {
            tuning: Some(recorded),
            ..Plan::plain()
        };
        assert_eq!(production(plan), expected);
    }

    #[test]
    fn production_tuning_builds_no_blob_that_is_too_large_for_the_journal() {
        let switches = |block_size, large_io| {
            let mut plan = Plan::plain();
            (plan.policy.block_size, plan.hot_blocks) = (block_size, 64);
            plan.large_io = large_io;
            let tuning = production(plan);
            (tuning.batch_writes, tuning.merge_blobs)
        };
        assert_eq!(switches(512, false), (true, true));
        assert_eq!(switches(4096, false), (true, false));
        assert_eq!(switches(65_536, false), (false, false));
        assert_eq!(switches(65_536, true), (true, true));
    }
}
