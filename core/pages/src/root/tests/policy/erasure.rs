//! The option of erasure coding: what the root refuses, and what it tells shards and proxies.

use hedgerow_env::Scheme::{self, FourPlusTwo, TwoPlusOne, TwoPlusTwo};
use hedgerow_protocol::{Erasure, LEVEL_ERASURE, SnapshotOutcome};

use super::*;

fn coded_disk(placement: PlacementRule, scheme: Scheme, edit: fn(&mut Policy)) -> RootCommand {
    let RootCommand::CreateDiskWithOptions(mut new) = new_disk(placement, "") else {
        unreachable!()
    };
    new.options.set_erasure(Some(Erasure::new(scheme, 60)));
    edit(&mut new.policy);
    RootCommand::CreateDiskWithOptions(new)
}

fn code(root: &Root, scheme: Option<Scheme>, seconds: u32) -> RootCommand {
    let wanted = scheme.map(|scheme| Erasure::new(scheme, seconds));
    set(root, |change| change.set_erasure(wanted.into()))
}

fn drain(id: u64) -> RootCommand {
    RootCommand::SetNodeState {
        node: NodeId(id),
        state: NodeState::Draining,
        reason: String::new(),
    }
}

#[test]
fn erasure_coding_needs_its_feature_level() {
    let (needed, committed) = (LEVEL_ERASURE, LEVEL_ERASURE - 1);
    let mut root = cluster(committed, "a1 a2 a3");
    let refusal = RootRefusal::FeatureLevel { needed, committed };
    assert_eq!(
        root.refused(coded_disk(Agnostic, TwoPlusOne, |_| {})),
        refusal
    );
    root.disk(create(1, "db"));
    assert_eq!(root.refused(code(&root, Some(TwoPlusOne), 60)), refusal);
}

#[test]
fn a_scheme_needs_nodes_and_failure_domains() {
    for (nodes, rule, scheme, refusal) in [
        (
            "a1 a2 a3 a4 a5",
            Agnostic,
            FourPlusTwo,
            Some("2+1 or 2+2 or off"),
        ),
        (
            "a1 a1 a1 a2 a2 a2",
            RackAware,
            FourPlusTwo,
            Some("hold only 4"),
        ),
        (
            "a1 a2 b1 b2",
            DataCentreAware,
            TwoPlusOne,
            Some("lost data centre"),
        ),
        ("a1 a2 b1 b2", DataCentreAware, TwoPlusTwo, None),
        ("a1 a1 a2 a2 a3 a3", RackAware, FourPlusTwo, None),
        ("a1 a1 a1", RackAware, TwoPlusOne, None),
        // Copies alone would go to `a`, which has more racks.
        ("a1 a2 a3 b1 b1 b2 b2", RackAware, TwoPlusTwo, None),
    ] {
        let (mut root, new) = (
            cluster(LEVEL_ERASURE, nodes),
            coded_disk(rule, scheme, |_| {}),
        );
        if let Some(refusal) = refusal {
            check_refused(&mut root, new, refusal);
        } else {
            root.disk(new);
            assert_eq!(policy_index(&root), root.index, "{nodes}");
        }
    }
}

#[test]
fn no_change_leaves_a_scheme_with_a_policy_that_contradicts_it() {
    let mut root = cluster(LEVEL_ERASURE, "a1 a1 a1 a2");
    let shared = coded_disk(Agnostic, TwoPlusTwo, |it| it.deduplication = true);
    check_refused(&mut root, shared, "with deduplication");
    root.disk(coded_disk(Agnostic, TwoPlusTwo, |_| {}));
    for (command, refusal) in [
        (
            set(&root, |it| it.replication_factor = Some(2)),
            "at least 3 copies",
        ),
        (
            set(&root, |it| it.placement = Some(RackAware)),
            "a lost rack",
        ),
        (code(&root, Some(FourPlusTwo), 60), "needs 6 nodes"),
        (code(&root, Some(TwoPlusTwo), 0), "1 second to 365 days"),
    ] {
        check_refused(&mut root, command, refusal);
    }
}

#[test]
fn each_change_of_the_option_is_announced_once() {
    let mut root = cluster(LEVEL_ERASURE, "a1 a2 a3");
    root.disk(create(1, "db"));
    for (scheme, seconds) in [(Some(TwoPlusOne), 60), (Some(TwoPlusOne), 5), (None, 0)] {
        let change = code(&root, scheme, seconds);
        root.disk(change.clone());
        let index = root.index;
        root.disk(change);
        assert_eq!(policy_index(&root), index);
        let wanted = scheme.map(|it| Erasure::new(it, seconds));
        assert_eq!(entry(&root).options.erasure(), wanted);
    }
}

#[test]
fn the_option_outlasts_other_options_and_reaches_the_holder() {
    let mut root = cluster(LEVEL_ERASURE, "a1 a2 a3");
    let disk = root.disk(coded_disk(Agnostic, TwoPlusOne, |_| {}));
    root.disk(RootCommand::SetDiskOptions {
        disk: disk.disk,
        revision: 0,
        options: DiskOptions::default(),
    });
    let outcome = root.run(attach(&disk, session(1, 1), 1));
    let RootOutcome::Snapshots(SnapshotOutcome::Granted(_, lineage)) = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!(lineage.erasure(), Some(Erasure::new(TwoPlusOne, 60)));
}

#[test]
fn a_drain_leaves_a_place_for_each_fragment() {
    let mut root = cluster(LEVEL_ERASURE, "a1 a1 a1 a2 a2 b1");
    root.disk(coded_disk(RackAware, TwoPlusTwo, |_| {}));
    check_refused(&mut root, drain(5), "a lost rack");
    assert_eq!(root.run(drain(3)), RootOutcome::Done);
    assert_eq!(root.run(drain(6)), RootOutcome::Done);
    check_refused(&mut root, drain(2), "needs 4 nodes");
    root.disk(code(&root, None, 0));
    assert_eq!(root.run(drain(2)), RootOutcome::Done);
}
