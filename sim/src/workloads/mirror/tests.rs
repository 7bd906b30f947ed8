//! Tests of the model, of tapes, and of one whole run.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::counts;
use super::model::{Cell, Cells, END, Image, Tenure, Write};
use crate::plan::mirror::{Episode, Member, Variety};
use crate::plan::{Class, Mirroring, Script};
use crate::run::run_script;
use crate::tape::Tape;
use crate::world::Recording;

/// Whether two disks of one block can have `values`. A write is its disk, value, start and end.
fn fits(writes: &[(u8, u64, u64, u64)], values: [u64; 2], window: RangeInclusive<u64>) -> bool {
    check_cut(writes, values, window).is_ok()
}

fn check_cut(
    writes: &[(u8, u64, u64, u64)],
    values: [u64; 2],
    window: RangeInclusive<u64>,
) -> Result<(), String> {
    let cells = |value: u64| Cells::from([(Cell::Slot(1), value)]);
    let image =
        |values: [u64; 2]| Image::from_iter((0..2).map(Member::Disk).zip(values.map(cells)));
    let writes = writes
        .iter()
        .map(|&(disk, value, began_ns, acknowledged_ns)| Write {
            member: Member::Disk(disk),
            cells: cells(value),
            began_ns,
            acknowledged_ns,
        });
    let tenure = Tenure {
        base: image([0, 0]),
        writes: writes.collect(),
    };
    tenure.check_cut(&image(values), &window)
}

#[test]
fn zeros_in_a_write_that_was_copied_are_blamed_on_a_later_zeroing() {
    let cells =
        |values: &[u64]| Cells::from_iter((0..).map(Cell::Slot).zip(values.iter().copied()));
    let image = |values: &[u64]| Image::from([(Member::Disk(0), cells(values))]);
    let write = |values: &[u64], began_ns| Write {
        member: Member::Disk(0),
        cells: cells(values),
        began_ns,
        acknowledged_ns: began_ns + 1,
    };
    let tenure = Tenure {
        base: image(&[0, 0]),
        writes: vec![write(&[7, 7], 1), write(&[0], 9)],
    };
    let told = |values: &[u64]| tenure.check_cut(&image(values), &(5..=6)).unwrap_err();
    assert!(told(&[0, 7]).starts_with("has, too early, the zeroing of block 0"));
    assert!(told(&[0, 0]).starts_with("lacks the write of blocks 0 to 1"));
}

#[test]
fn a_wrong_cut_names_the_operation_that_is_lost_or_wrong() {
    let writes = [(0, 1, 1, 2), (0, 0, 3, 4), (1, 2, 5, 6)].map(|(disk, value, began, ended)| {
        (disk, value, began * 1_000_000_000, ended * 1_000_000_000)
    });
    let told = |values, window| check_cut(&writes, values, window).unwrap_err();
    let lack = "lacks the zeroing of block 1 of db-0 (begun at 3.0000 s, acknowledged at \
                4.0000 s)\n  block 1 of db-0 is as the write of block 1 of db-0 (begun at \
                1.0000 s, acknowledged at 2.0000 s) left it\n  ";
    let later = "the write of block 1 of db-1 (begun at 5.0000 s, acknowledged at 6.0000 s)";
    assert_eq!(
        told([1, 2], 0..=END),
        format!("{lack}yet it has a later one: {later}")
    );
    assert_eq!(
        told([1, 2], END..=END),
        format!("{lack}it must have every acknowledged operation")
    );
    assert_eq!(
        told([0, 2], 0..=4_500_000_000),
        format!("has {later}\n  it must have no operation that began after 4.5000 s")
    );
    assert_eq!(
        told([9, 2], 0..=END),
        "has data in block 1 of db-0 that no client of the primary wrote there"
    );
}

#[test]
fn a_cut_has_no_write_without_the_writes_before_it() {
    let writes = [(0, 1, 10, 20), (1, 2, 30, 40), (0, 3, 50, 60)];
    for values in [[0, 0], [1, 0], [1, 2], [3, 2]] {
        assert!(fits(&writes, values, 0..=END), "{values:?}");
    }
    for values in [[0, 2], [3, 0], [9, 2]] {
        assert!(!fits(&writes, values, 0..=END), "{values:?}");
    }
    assert!(!fits(&writes, [1, 0], 41..=END), "older than claimed");
    assert!(!fits(&writes, [3, 2], 0..=49), "newer than its point");
}

#[test]
fn only_an_unacknowledged_write_may_be_missing_or_late() {
    let writes = [(0, 1, 10, END), (0, 2, 20, 30), (0, 0, 40, 50)];
    assert!(fits(&writes, [0, 0], END..=END));
    assert!(fits(&writes, [1, 0], END..=END));
    assert!(!fits(&writes, [2, 0], END..=END));
}

#[test]
fn one_seed_in_sixteen_draws_a_mirror_and_its_tape_is_checked() {
    let drawn = (0..320).filter(|seed| crate::run::draw(*seed).mirror.is_some());
    assert_eq!(drawn.count(), 20);
    for seed in 0..32 {
        let mut script = Script::from(crate::run::draw_with(seed, &[Class::Mirror]));
        crate::tape::check(&script).unwrap();
        script.plan.mirror.as_mut().unwrap().nodes[1] = 0;
        let error = crate::tape::check(&script).unwrap_err().to_string();
        assert!(error.starts_with("plan.mirror: "), "{error}");
    }
}

#[test]
fn large_data_is_mirrored_between_clusters_that_differ_in_each_service() {
    let (mut pairs, mut pools) = ([(); 3].map(|()| BTreeSet::new()), BTreeSet::new());
    for seed in 0..600 {
        let plan = crate::run::draw_with(seed, &[Class::Mirror]);
        let mirror = plan.mirror.as_ref().unwrap();
        assert_eq!(mirror.problem(&plan), None);
        if mirror.members().contains(&Member::LARGE_DISK) && !mirror.is_encrypted {
            let forms = mirror.variety.forms;
            pairs[0].insert(forms.map(|it| it.cipher.is_some()));
            pairs[1].insert(forms.map(|it| it.is_deduplicated));
            pairs[2].insert(forms.map(|it| it.scheme.is_some()));
            pools.insert(plan.pools);
        }
    }
    for drawn in pairs {
        assert!(drawn.contains(&[true, false]) && drawn.contains(&[false, true]));
    }
    assert_eq!(pools, BTreeSet::from([1, 2]));
}

#[test]
fn two_failovers_are_counted_and_their_tape_gives_the_same_trace() {
    let drawn = crate::run::draw_with(0, &[Class::Mirror]);
    let mirroring = Mirroring {
        nodes: [1, 1],
        has_share: true,
        has_bucket: true,
        faults: 1,
        variety: Variety::default(),
        episodes: vec![Episode::ForcedFailover, Episode::Failover],
        ..drawn.mirror.clone().unwrap()
    };
    let script = Script::from(mirroring.plan(&drawn));
    let report = run_script(&script, Recording::HashOnly, false);
    assert_eq!(report.verdict, Ok(()));
    let counts = counts(&report.stages);
    for count in [" failovers=1", " forced_failovers=1", " resyncs=1"] {
        assert!(counts.contains(count), "{counts}");
    }
    let tape = Tape::parse(&Tape::of_run(&script, &report, "test", None).text()).unwrap();
    let again = run_script(&tape.script, Recording::HashOnly, false);
    assert_eq!(again.trace_hash, report.trace_hash);
}
