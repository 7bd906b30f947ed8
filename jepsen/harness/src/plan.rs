//! The plan of a test: drawn from the options, read from a file, or recovered from an earlier run.

use anyhow::{Context as _, bail};
use hedgerow_env::Random;
use hedgerow_jepsen::report;
use hedgerow_jepsen::run::workload::{
    BlockPlan, LifecyclePlan, RegisterPlan, SNAPSHOT_REQUEST_BLOCKS, WorkloadPlan,
};
use hedgerow_jepsen::run::{ClientPlan, TestPlan, kinds_named};

use crate::Host;
use crate::options::{Options, WorkloadName};

/// Nodes, if nobody says how many.
const NODES: u16 = 5;
/// Keys or names, if nobody says how many.
const KEYS: u32 = 5;
/// Of a hundred operations, so many are reads if nobody says how many.
const READS_PERCENT: u32 = 50;
/// How unevenly things are chosen, if nobody says.
const SKEW: u32 = 30;
/// Blocks in use on each disk of the workload `clones`, if nobody says how many.
const CLONED_BLOCKS: u64 = 32;
/// New seeds are below this, so that they are easy to type again.
const NEW_SEEDS: u64 = 1_000_000;

pub(crate) fn plan(host: &dyn Host, options: &Options) -> anyhow::Result<TestPlan> {
    plan_for(host, options, options.nodes.unwrap_or(NODES))
}

/// The plan; one that is drawn has so many `nodes`.
pub(crate) fn plan_for(host: &dyn Host, options: &Options, nodes: u16) -> anyhow::Result<TestPlan> {
    if let Some(path) = &options.plan {
        let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
        let mut plan: TestPlan =
            serde_json::from_str(&text).with_context(|| path.display().to_string())?;
        plan.check().with_context(|| path.display().to_string())?;
        plan.seed = options.seed.unwrap_or(plan.seed);
        return Ok(plan);
    }
    if let Some(run) = &options.replay {
        let (mut again, left_out) = report::read_again(run).map_err(|error| {
            let remedy = "; --replay takes the folder of a run, such as store/<test>/<time>";
            let remedy = if error.is_missing() { remedy } else { "" };
            anyhow::anyhow!("{error}{remedy}")
        })?;
        for what in left_out {
            eprintln!("hedgerow: not carried over: {what}");
        }
        again.seed = options.seed.unwrap_or(again.seed);
        return Ok(again);
    }
    check_workload(options)?;
    let new_seed = || host.random().below(NEW_SEEDS);
    let seed = options.seed.unwrap_or_else(new_seed);
    let mut random = Random::from_seed(seed);
    let workload = workload(options, &mut random);
    let clients = ClientPlan {
        concurrency: options.concurrency,
        rate: options.rate,
        crash_ppm: options.client_crash_ppm,
        timeout_ms: options.timeout_ms,
    };
    let kinds = kinds_named(&options.nemesis, nodes)?;
    let size = (nodes, options.time);
    let asked = (kinds.as_slice(), options.cuts * 1000);
    let mut plan = TestPlan::draw(seed, size, workload, clients, asked)?.aimed(options.aim);
    plan.small_stores = options.small_stores;
    (plan.slow_disks_ms, plan.rest_ms) = (options.slow_disks, options.bursts);
    plan.check()?;
    Ok(plan)
}

fn workload(options: &Options, random: &mut Random) -> WorkloadPlan {
    let reads_percent = options.reads.unwrap_or(READS_PERCENT);
    let skew = options.skew.unwrap_or(SKEW);
    let registers = RegisterPlan {
        keys: options.keys.unwrap_or(KEYS),
        reads_percent,
        skew,
    };
    match options.workload() {
        WorkloadName::Block | WorkloadName::Snapshot => {
            let block_size = options.block_size.or(options.remote.block_size());
            let mut block = BlockPlan::draw(random, block_size, skew);
            if let (Some(blocks), Some(last)) = (options.blocks, block.hot.last_mut()) {
                last.count = blocks;
            }
            block.stray_one_in = options.stray_one_in;
            block.strays_read = options.strays_read;
            block.reads_percent = reads_percent;
            if matches!(options.workload(), WorkloadName::Block) {
                return WorkloadPlan::Block(block);
            }
            block.largest = SNAPSHOT_REQUEST_BLOCKS;
            WorkloadPlan::Snapshot(block)
        }
        WorkloadName::Clones => {
            let mut block = BlockPlan::draw(random, options.block_size, skew);
            // The span that crosses the border of two containers.
            block.hot = vec![block.hot[1]];
            block.hot[0].count = options.blocks.unwrap_or(CLONED_BLOCKS);
            block.reads_percent = reads_percent;
            WorkloadPlan::Clones(block)
        }
        WorkloadName::CasRegister => WorkloadPlan::CasRegister(registers),
        WorkloadName::S3 => WorkloadPlan::S3(registers),
        WorkloadName::Share => WorkloadPlan::Share(registers),
        WorkloadName::DiskLifecycle => WorkloadPlan::DiskLifecycle(LifecyclePlan {
            names: options.keys.unwrap_or(KEYS),
        }),
    }
}

/// Whether every option means something for the workload.
fn check_workload(options: &Options) -> anyhow::Result<()> {
    let about_choice = [
        ("--reads", options.reads.is_some()),
        ("--skew", options.skew.is_some()),
    ];
    let about_blocks = [
        ("--blocks", options.blocks.is_some()),
        ("--block-size", options.block_size.is_some()),
        ("--stray-one-in", options.stray_one_in > 0),
    ];
    let about_keys = [("--keys", options.keys.is_some())];
    let (foreign, workload) = match options.workload() {
        WorkloadName::Block => (about_keys.to_vec(), "block"),
        WorkloadName::Snapshot => (about_keys.to_vec(), "snapshot"),
        WorkloadName::Clones => ([&about_keys[..], &about_blocks[2..]].concat(), "clones"),
        WorkloadName::CasRegister => (about_blocks.to_vec(), "cas-register"),
        WorkloadName::S3 => (about_blocks.to_vec(), "s3"),
        WorkloadName::Share => (about_blocks.to_vec(), "share"),
        WorkloadName::DiskLifecycle => {
            let foreign = [&about_blocks[..], &about_choice[..]];
            (foreign.concat(), "disk-lifecycle")
        }
    };
    match foreign.iter().find(|(_, given)| *given) {
        Some((option, _)) => {
            bail!("{option} means nothing for --workload {workload}: leave it out")
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::{Args as _, Command, FromArgMatches as _};
    use hedgerow_env::{BoxFuture, Env, WallTime};

    use super::*;

    /// `cli.md` has the examples of the help.
    const PAGES: [&str; 2] = [
        include_str!("../../../docs/cli.md"),
        include_str!("../../../docs/jepsen.md"),
    ];
    /// As many as `docs/examples/faults.toml` has.
    const FAULT_FILE_NODES: u16 = 3;

    /// Drawing a plan from a given seed needs nothing of the machine.
    struct NoHost;

    impl Host for NoHost {
        fn env(&self, _: &Path) -> anyhow::Result<Env> {
            unreachable!()
        }
        fn wall(&self) -> WallTime {
            unreachable!()
        }
        fn random(&self) -> Random {
            unreachable!()
        }
        fn interrupted(&self) -> BoxFuture<'static, ()> {
            unreachable!()
        }
        fn has_test_seams(&self) -> bool {
            unreachable!()
        }
    }

    /// The arguments of each example of `jepsen run` on a page.
    fn examples(page: &str) -> Vec<String> {
        let page = page.replace("\\\n", " ");
        let commands = page.lines().filter_map(|line| {
            let line = line.trim_start_matches(['$', ' ']);
            let rest = line.strip_prefix("hedgerow jepsen run --")?;
            Some(format!("run --{}", rest.split(" #").next()?))
        });
        commands.collect()
    }

    #[test]
    fn every_example_of_the_help_and_the_manual_has_a_plan_for_every_seed() {
        for page in PAGES {
            let examples = examples(page);
            assert!(!examples.is_empty());
            for example in examples {
                let command = Options::augment_args(Command::new("run"));
                let words = example.split_whitespace();
                let unquoted = words.map(|word| word.trim_matches(['\'', '"']));
                let matches = command.try_get_matches_from(unquoted);
                let matches = matches.unwrap_or_else(|error| panic!("{example}: {error}"));
                let mut options = Options::from_arg_matches(&matches).unwrap();
                let nodes = match example.contains("--faults") {
                    true => FAULT_FILE_NODES,
                    false => options.nodes.unwrap_or(NODES),
                };
                for seed in 0..1_000 {
                    options.seed = Some(seed);
                    if let Err(error) = plan_for(&NoHost, &options, nodes) {
                        panic!("{example}, seed {seed}: {error}");
                    }
                }
            }
        }
    }
}
