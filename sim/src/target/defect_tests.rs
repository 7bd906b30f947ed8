//! The runner's verdicts on storage in memory that has one defect, in virtual time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::workload::block::{Request, Span, answer, content};
use hedgerow_jepsen::run::workload::{
    BlockPlan, DiskChange, LifecyclePlan, RegisterPlan, SnapshotOperation, WorkloadPlan,
};
use hedgerow_jepsen::run::{
    Client, ClientPlan, Completion, Fault, Incident, Operation, Results, ScanSettings, Struck,
    Target, TargetError, TestPlan, VerdictName, run,
};

use super::{Folder, tester};
use crate::world::{NodeSpec, WorldConfig, run_in_world};

const BLOCK_BYTES: u32 = 512;
const DISK_BLOCKS: u64 = 4096;
const LATENCY: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Defect {
    None,
    /// The functions whose names begin so fail from the healing on.
    FailsAtTheEnd(&'static str),
    /// Writes fail between the preparation and the healing.
    NoWriteUnderLoad,
    /// Writes and zeros also land so many blocks further on.
    Misdirects(u64),
    /// Zeros also land on this block.
    AlsoZeroes(u64),
    /// Reads of this block fail from the healing on.
    Unreadable(u64),
}

#[derive(Default)]
struct State {
    is_healed: bool,
    blocks: BTreeMap<u64, Bytes>,
    snapshots: BTreeMap<u64, BTreeMap<u64, Bytes>>,
    registers: BTreeMap<i64, Value>,
    /// The owner of each key's lock.
    locks: BTreeMap<i64, Value>,
}

#[derive(Clone)]
struct Memory {
    env: Env,
    defect: Defect,
    device_blocks: u64,
    state: Arc<Mutex<State>>,
}

fn read(blocks: &BTreeMap<u64, Bytes>, span: Span) -> Value {
    let zeros = [0; BLOCK_BYTES as usize];
    let block = |number| blocks.get(&number).map_or(&zeros[..], |bytes| &bytes[..]);
    let bytes = Vec::from_iter((span.first..span.first + span.count).map(block)).concat();
    answer(span, &bytes, BLOCK_BYTES)
}

fn reads(operation: &Operation, block: u64) -> bool {
    let has_block = |span: Span| (span.first..span.first + span.count).contains(&block);
    matches!(Request::of(operation), Some(Request::Read(span)) if has_block(span))
}

impl State {
    fn write(&mut self, defect: Defect, span: Span, tag: u64) {
        for first in span.first..span.first + span.count {
            let bytes = match tag {
                0 => vec![0; BLOCK_BYTES as usize].into(),
                _ => content(Span { first, count: 1 }, tag, BLOCK_BYTES),
            };
            let also = match defect {
                Defect::Misdirects(distance) => first + distance,
                Defect::AlsoZeroes(block) if tag == 0 => block,
                _ => first,
            };
            self.blocks.extend([(also, bytes.clone()), (first, bytes)]);
        }
    }

    fn on_blocks(&mut self, defect: Defect, operation: &Operation) -> Option<Value> {
        match Request::of(operation) {
            Some(Request::Read(span)) => return Some(read(&self.blocks, span)),
            Some(Request::Write(span, tag)) => self.write(defect, span, tag),
            Some(Request::Zero(span)) => self.write(defect, span, 0),
            None => {}
        }
        match DiskChange::of(operation) {
            Some(DiskChange::Snapshot(span, _)) => return Some(read(&self.blocks, span)),
            Some(DiskChange::Clone(span, tags, ..) | DiskChange::Revert(span, tags, _)) => {
                for (first, tag) in (span.first..).zip(tags) {
                    self.write(Defect::None, Span { first, count: 1 }, tag);
                }
            }
            _ => {}
        }
        match SnapshotOperation::of(operation) {
            Some(SnapshotOperation::Take(number)) => {
                self.snapshots.insert(number, self.blocks.clone());
            }
            Some(SnapshotOperation::Read(number, span)) => {
                let found = read(self.snapshots.get(&number)?, span);
                let number = &operation.argument.sequence()?[..1];
                return Some(Value::Vector([number, found.sequence()?].concat()));
            }
            None => {}
        }
        Some(operation.argument.clone())
    }

    fn on_key(&mut self, key: i64, operation: &Operation) -> Option<Value> {
        let argument = &operation.argument;
        let (first, last) = argument.pair().unwrap_or((argument, argument));
        let value = self.registers.get(&key).cloned().unwrap_or(Value::Nil);
        match operation.function {
            "read" => return Some(value),
            "cas" if *first != value => return None,
            "lock" if self.locks.contains_key(&key) => return None,
            "lock" => self.locks.insert(key, first.clone()),
            "unlock" => self.locks.remove(&key),
            _ => self.registers.insert(key, last.clone()),
        };
        Some(argument.clone())
    }

    fn perform(&mut self, defect: Defect, operation: &Operation) -> Option<Value> {
        let is_prepared = !self.blocks.is_empty();
        match (defect, operation.function, operation.key) {
            (Defect::FailsAtTheEnd(failing), own, _)
                if self.is_healed && own.starts_with(failing) =>
            {
                None
            }
            (Defect::NoWriteUnderLoad, "write", _) if is_prepared && !self.is_healed => None,
            (Defect::Unreadable(block), ..) if self.is_healed && reads(operation, block) => None,
            (_, "list", _) => {
                let entry = |(key, value): (&i64, &Value)| (Value::Int(*key), value.clone());
                Some(Value::Map(self.registers.iter().map(entry).collect()))
            }
            (_, _, Some(key)) => self.on_key(key, operation),
            (_, _, None) => self.on_blocks(defect, operation),
        }
    }
}

impl Client for Memory {
    fn perform<'a>(&'a mut self, operation: &'a Operation) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            self.env.sleep(LATENCY).await;
            let answer = self.state.lock().unwrap().perform(self.defect, operation);
            answer.map_or_else(|| Completion::Fail("refused".to_owned()), Completion::Ok)
        })
    }
}

impl Target for Memory {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn set_up<'a>(&'a self, _plan: &'a TestPlan) -> BoxFuture<'a, Result<(), TargetError>> {
        Box::pin(async { Ok(()) })
    }

    fn client(&self, _process: u64) -> Box<dyn Client> {
        Box::new(self.clone())
    }

    fn scan_settings(&self) -> ScanSettings {
        let mut settings = ScanSettings::default();
        settings.time = Duration::from_secs(3);
        settings.device_bytes = Some(self.device_blocks * u64::from(BLOCK_BYTES));
        settings
    }

    fn begin<'a>(&'a self, _fault: &'a Fault) -> BoxFuture<'a, Result<(), TargetError>> {
        unreachable!("the plan has no faults")
    }

    fn end<'a>(&'a self, _fault: &'a Fault) -> BoxFuture<'a, Struck> {
        unreachable!("the plan has no faults")
    }

    fn has_defect(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }

    fn heal(&self) -> BoxFuture<'_, Result<(), TargetError>> {
        self.state.lock().unwrap().is_healed = true;
        Box::pin(async { Ok(()) })
    }

    fn tear_down(&self) -> BoxFuture<'_, Vec<Incident>> {
        Box::pin(async { Vec::new() })
    }
}

fn blocks() -> BlockPlan {
    BlockPlan {
        block_size: BLOCK_BYTES,
        disk_bytes: DISK_BLOCKS * u64::from(BLOCK_BYTES),
        hot: vec![Span { first: 8, count: 8 }],
        image: Span {
            first: 32,
            count: 8,
        },
        largest: 3,
        reads_percent: 50,
        skew: 0,
        stray_one_in: 0,
        strays_read: false,
        compression: false,
    }
}

/// Tests a device of so many blocks, of which those in `old` hold somebody's data.
fn tested(workload: WorkloadPlan, defect: Defect, device_blocks: u64, old: &[u64]) -> Results {
    let clients = ClientPlan {
        concurrency: 3,
        rate: 50,
        crash_ppm: 0,
        timeout_ms: 1_000,
    };
    let mut plan = TestPlan::draw(1, (1, 8), workload, clients, (&[], 0)).unwrap();
    plan.recovery_ms = 2_000;
    let data = Bytes::from(vec![0xa5; BLOCK_BYTES as usize]);
    let state = State {
        blocks: old.iter().map(|block| (*block, data.clone())).collect(),
        ..State::default()
    };
    let ended = run_in_world(WorldConfig::new(1), move |world| async move {
        let machine = world.add_node(NodeSpec::new("tester", "rack", "dc"));
        drop(world.start_idle(machine));
        let env = tester(&world, machine, Folder::default());
        let target = Arc::new(Memory {
            env: env.clone(),
            defect,
            device_blocks,
            state: Arc::new(Mutex::new(state)),
        });
        let ((answer, results), inner) = (tokio::sync::oneshot::channel(), env.clone());
        env.spawn("tester", async move {
            drop(answer.send(run(&inner, &plan, target).await));
        });
        results.await.unwrap().unwrap()
    });
    ended.unwrap().value
}

#[track_caller]
fn expect(results: &Results, verdict: VerdictName, said: &str) {
    let Results {
        workload, reason, ..
    } = results;
    assert!(
        results.verdict == verdict && reason.contains(said),
        "{workload}: {reason}"
    );
}

#[test]
fn storage_that_stops_reading_or_writing_has_not_recovered_in_any_workload() {
    let registers = RegisterPlan {
        keys: 3,
        reads_percent: 50,
        skew: 0,
    };
    for (workload, write) in [
        (WorkloadPlan::Block(blocks()), "write"),
        (WorkloadPlan::Snapshot(blocks()), "write"),
        (WorkloadPlan::Snapshot(blocks()), "snapshot"),
        (WorkloadPlan::Clones(blocks()), "write"),
        (WorkloadPlan::CasRegister(registers), "write"),
        (WorkloadPlan::S3(registers), "write"),
        (WorkloadPlan::Share(registers), "write"),
        (WorkloadPlan::Share(registers), "lock"),
        (
            WorkloadPlan::DiskLifecycle(LifecyclePlan { names: 3 }),
            "cas",
        ),
    ] {
        let sound = tested(workload.clone(), Defect::None, DISK_BLOCKS, &[]);
        expect(&sound, VerdictName::Valid, "some order explains");
        for (function, said) in [(write, "the final writes"), ("read", "the final reads")] {
            let defect = Defect::FailsAtTheEnd(function);
            let results = tested(workload.clone(), defect, DISK_BLOCKS, &[]);
            expect(&results, VerdictName::Unknown, said);
            assert!(!results.coverage.recovered, "{}", results.workload);
        }
    }
}

#[test]
fn the_preparation_and_the_final_writes_do_not_count_as_writes_under_load() {
    let workload = WorkloadPlan::Block(blocks());
    let results = tested(workload, Defect::NoWriteUnderLoad, DISK_BLOCKS, &[]);
    expect(
        &results,
        VerdictName::Unknown,
        "no write succeeded under load",
    );
}

#[test]
fn a_misdirected_write_is_found_anywhere_and_old_data_is_no_finding() {
    let old = [100, 3_005, 3_006, 9_000];
    let device = |defect| tested(WorkloadPlan::Block(blocks()), defect, 10_001, &old);
    expect(
        &device(Defect::None),
        VerdictName::Valid,
        "no misdirected write in all 4.8 MiB",
    );
    let said = "block 3008: operation ";
    expect(
        &device(Defect::Misdirects(3_000)),
        VerdictName::Invalid,
        said,
    );
    let beyond = device(Defect::Misdirects(7_777));
    let said = "no write addressed it: the 512 bytes at offset 3985920 are the data of the write";
    expect(&beyond, VerdictName::Invalid, said);
    assert!(
        beyond.reason.contains(" to block 8: read "),
        "{}",
        beyond.reason
    );
    assert_eq!(beyond.witness[0].function, "write");
    let said = "the 512 bytes at offset 4608000 are zeros";
    expect(
        &device(Defect::AlsoZeroes(9_000)),
        VerdictName::Invalid,
        said,
    );
    for workload in [
        WorkloadPlan::Snapshot(blocks()),
        WorkloadPlan::Clones(blocks()),
    ] {
        let results = tested(workload, Defect::Misdirects(3_000), DISK_BLOCKS, &[]);
        expect(&results, VerdictName::Invalid, "no write addressed it");
    }
}

#[test]
fn the_scan_of_a_huge_device_ends_in_time_and_finds_a_wrong_address_bit() {
    let device = |defect| tested(WorkloadPlan::Block(blocks()), defect, 1 << 35, &[]);
    let sound = device(Defect::None);
    expect(&sound, VerdictName::Valid, " of 16 TiB that were scanned");
    assert!(sound.duration_s < 20.0, "{} s", sound.duration_s);
    let results = device(Defect::Misdirects(1 << 34));
    expect(&results, VerdictName::Invalid, "no write addressed it");
}

#[test]
fn a_block_that_has_become_unreadable_is_a_violation_and_is_named() {
    for (block, said) in [
        (3_005, "block 3005: unreadable for 2 s, while other blocks"),
        (33, "such as the read of blocks 32 to 39: lost"),
    ] {
        let workload = WorkloadPlan::Block(blocks());
        let results = tested(workload, Defect::Unreadable(block), DISK_BLOCKS, &[]);
        expect(&results, VerdictName::Invalid, said);
    }
}
