//! What the root tells the shards of a disk's readers, and what it leaves a drain to do for them.

use hedgerow_env::Scheme;
use hedgerow_protocol::{DISK_PAGE_MAX, Erasure, LEVEL_ERASURE, LEVEL_GUARDS};

use super::*;

fn clone_of(id: SnapshotId, name: &str, copies: u8) -> RootCommand {
    clone_with(id, name, |new, _, _| {
        new.policy.replication_factor = copies;
    })
}

fn upgrade() -> RootCommand {
    let feature_level = LEVEL_GUARDS;
    RootCommand::Finalise { feature_level }
}

impl Root {
    /// Whether `command` makes the shards fetch the policies.
    fn announces(&mut self, command: RootCommand) -> bool {
        let outcome = self.run(command);
        assert!(!matches!(outcome, RootOutcome::Refused(_)), "{outcome:?}");
        query::cluster_state(&self.state).unwrap().policy_index == self.index
    }
}

#[test]
fn a_clone_is_announced_unless_its_parent_or_a_sibling_asks_as_much() {
    let (mut root, a) = cluster();
    let id = root.snapshot(&a, "s");
    assert!(!root.announces(clone_of(id, "old", 4)), "below the level");
    assert!(root.announces(upgrade()));
    assert!(!root.announces(clone_of(id, "b", 3)));
    assert!(root.announces(clone_of(id, "c", 5)));
    assert!(!root.announces(clone_of(id, "d", 5)));
    let [old, b, c, d] = ["old", "b", "c", "d"].map(|name| root.named(name));

    assert!(!root.announces(delete_disk(&c)));
    root.run(flatten(&d));
    assert!(root.announces(flattened(&d, 0)));
    assert!(root.announces(delete_disk(&old)));
    assert!(root.announces(delete_disk(&a)), "it asks for nothing now");
    assert!(root.announces(delete_disk(&b)));
}

#[test]
fn a_deleted_parent_refuses_no_drain_that_its_clones_allow() {
    let (mut root, a) = cluster();
    root.run(upgrade());
    let id = root.snapshot(&a, "s");
    root.run(clone_of(id, "b", 2));
    let drain = |node| RootCommand::SetNodeState {
        node: NodeId(node),
        state: NodeState::Draining,
        reason: String::new(),
    };
    let refusal = root.refused(drain(3)).to_string();
    assert!(refusal.contains("3 copies of disk a"), "{refusal}");
    root.run(delete_disk(&a));
    assert_eq!(root.run(drain(3)), RootOutcome::Done);
    let refusal = root.refused(drain(2)).to_string();
    assert!(refusal.contains("2 copies of disk b"), "{refusal}");
}

#[test]
fn a_list_too_long_for_ancestries_still_names_each_parent() {
    let (mut root, a) = cluster();
    let id = root.snapshot(&a, &"s".repeat(128));
    for number in 0..3500 {
        root.disk(clone_with(id, "c", |new, _, _| {
            (new.nonce, new.name) = (1000 + number, format!("c{number}"));
            new.description = "x".repeat(1024);
            new.policy.placement = hedgerow_protocol::PlacementRule::Agnostic;
        }));
    }
    let clones = &root.list(None).entries[1..];
    assert!(clones.len() > DISK_PAGE_MAX as usize);
    assert_eq!(clones[0].ancestry(), DiskAncestry::default());
    assert!(clones.iter().all(|one| one.parent_disk() == Some(a.disk)));
}

#[test]
fn a_clone_that_is_coded_otherwise_than_its_parent_is_announced() {
    let (mut root, a) = cluster();
    let feature_level = LEVEL_ERASURE;
    root.run(RootCommand::Finalise { feature_level });
    let id = root.snapshot(&a, "s");
    let coded = |scheme| {
        let erasure = Some(Erasure::new(scheme, 60));
        clone_with(id, "b", |new, _, _| new.options.set_erasure(erasure))
    };
    let refusal = root.refused(coded(Scheme::TwoPlusTwo)).to_string();
    assert!(refusal.contains("needs 4 nodes"), "{refusal}");
    assert!(root.announces(coded(Scheme::TwoPlusOne)));

    let b = root.named("b");
    let id = root.snapshot(&b, "t");
    assert!(root.announces(clone_of(id, "c", 3)), "b becomes copies");
    let c = root.named("c");
    assert!(root.announces(delete_disk(&c)), "b is coded again");
}
