//! Fits the workload `block`, which is drawn for a disk of 2 GiB, to a given device. Pure.

use anyhow::ensure;
use hedgerow_jepsen::run::workload::BlockPlan;

/// Room for the image of 4 MiB and the contended blocks.
const DEVICE_BYTES_MIN: u64 = 16 << 20;
const IMAGE_BYTES_MAX: u64 = 4 << 20;

/// Moves the spans to the same places relative to a device of `size_bytes`, in blocks of
/// `block_size`.
pub(super) fn fit(plan: &mut BlockPlan, block_size: u32, size_bytes: u64) -> anyhow::Result<()> {
    ensure!(
        size_bytes >= DEVICE_BYTES_MIN,
        "the device has {size_bytes} bytes; the test needs 16 MiB"
    );
    let before = plan.disk_bytes / u64::from(plan.block_size);
    (plan.block_size, plan.disk_bytes) = (block_size, plan.disk_bytes.min(size_bytes));
    let blocks = plan.disk_bytes / u64::from(block_size);
    plan.image.count = (plan.image.count).min(IMAGE_BYTES_MAX / u64::from(block_size));
    for span in plan.hot.iter_mut().chain([&mut plan.image]) {
        let last = blocks.saturating_sub(span.count);
        span.first = (span.first * blocks / before).min(last);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use hedgerow_env::Random;
    use hedgerow_jepsen::run::workload::WorkloadPlan;

    use super::*;

    #[test]
    fn every_drawn_plan_fits_a_small_device_and_stays_as_it_is_on_a_large_one() {
        for seed in 0..50 {
            let drawn = BlockPlan::draw(&mut Random::from_seed(seed), None, 30);
            for block_size in [512, 4096, 65_536] {
                let mut plan = drawn.clone();
                fit(&mut plan, block_size, DEVICE_BYTES_MIN + 512).unwrap();
                assert_eq!(plan.disk_bytes, DEVICE_BYTES_MIN + 512);
                assert_eq!(WorkloadPlan::Block(plan).check(), Ok(()));
            }
            let mut plan = drawn.clone();
            fit(&mut plan, drawn.block_size, u64::MAX).unwrap();
            assert_eq!(plan, drawn);
            fit(&mut plan, 512, DEVICE_BYTES_MIN - 1).unwrap_err();
        }
    }
}
