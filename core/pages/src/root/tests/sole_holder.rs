//! The modes in which a clustered disk is granted, and `AttachAs`.

use hedgerow_protocol::AttachMode::{self, Exclusive, Shared};
use hedgerow_protocol::{DiskEntry, LEVEL_SOLE_HOLDER, PathCommand, SnapshotOutcome};

use super::*;

fn clustered() -> (Root, DiskRecord) {
    let mut root = Root::ready();
    let feature_level = LEVEL_SOLE_HOLDER;
    root.run(RootCommand::Finalise { feature_level });
    let mut creation = create(1, "shared");
    if let RootCommand::CreateDisk { policy, .. } = &mut creation {
        policy.clustered = true;
    }
    let disk = root.disk(creation);
    (root, disk)
}

fn grant(root: &mut Root, command: RootCommand) -> (Grant, AttachMode) {
    let (grant, lineage) = match root.run(command) {
        RootOutcome::Granted(grant) => (grant, None),
        RootOutcome::Snapshots(SnapshotOutcome::Granted(grant, lineage)) => (*grant, Some(lineage)),
        other => panic!("expected a grant, got {other:?}"),
    };
    let mode = AttachMode::of_grant(&grant.disk, lineage.as_ref());
    (grant, mode)
}

fn attach_as(former: &Grant, node: u64, nonce: u64, mode: AttachMode) -> RootCommand {
    RootCommand::Paths(PathCommand::AttachAs {
        disk: former.disk.disk,
        session: session(node, 1),
        writer: former.writer,
        nonce,
        mode,
    })
}

fn entry(root: &Root) -> DiskEntry {
    match root.ask(&RootQuery::Entries { name: None }) {
        RootAnswer::Entries(mut list) => list.entries.remove(0),
        other => panic!("expected a list, got {other:?}"),
    }
}

fn held_by(node: u64) -> RootOutcome {
    let holder = session(node, 1);
    RootOutcome::Refused(RootRefusal::Held { holder })
}

#[test]
fn a_second_node_marks_the_disk_as_wanted_and_joins_once_it_is_shared() {
    let (mut root, disk) = clustered();
    assert_eq!(entry(&root).mode(), None);
    assert_eq!(
        grant(&mut root, attach(&disk, session(1, 1), 1)).1,
        Exclusive
    );
    assert!(!entry(&root).is_wanted());
    assert_eq!(root.run(attach(&disk, session(2, 1), 1)), held_by(1));
    let (renewed, mode) = grant(&mut root, attach(&disk, session(1, 1), 2));
    assert_eq!(mode, Exclusive, "a snapshot keeps the mode");
    assert!(entry(&root).is_wanted(), "and the mark");

    let sharing = attach_as(&renewed, 1, 3, Shared);
    let shared = grant(&mut root, sharing.clone());
    assert_eq!(
        (shared.1, shared.0.disk.generation.0),
        (Shared, renewed.disk.generation.0 + 1)
    );
    assert_eq!(grant(&mut root, sharing), shared, "the same nonce");
    assert_eq!(
        (entry(&root).mode(), entry(&root).is_wanted()),
        (Some(Shared), false)
    );
    assert_eq!(grant(&mut root, attach(&disk, session(2, 1), 2)).1, Shared);
    let (renewed, mode) = grant(&mut root, attach(&disk, session(1, 1), 4));
    let first = renewed.disk.attachments[0].session;
    assert_eq!((mode, first), (Shared, session(1, 1)), "it keeps its place");
}

#[test]
fn only_a_holder_that_is_alone_takes_the_disk_back() {
    let (mut root, disk) = clustered();
    let (sole, _) = grant(&mut root, attach(&disk, session(1, 1), 1));
    let (first, _) = grant(&mut root, attach_as(&sole, 1, 2, Shared));
    let (second, _) = grant(&mut root, attach(&disk, session(2, 1), 1));
    let refused = attach_as(&first, 1, 3, Exclusive);
    assert_eq!(root.run(refused.clone()), held_by(2));
    let (disk, writer) = (disk.disk, second.writer);
    root.run(RootCommand::Detach { disk, writer });
    let late = root.refused(refused);
    assert_eq!(
        late,
        RootRefusal::Overtaken { newest: 3 },
        "a refusal is final"
    );
    let outdated = root.refused(attach_as(&sole, 1, 4, Exclusive)).to_string();
    assert!(outdated.contains("does not hold"), "{outdated}");
    assert_eq!(
        grant(&mut root, attach_as(&first, 1, 5, Exclusive)).1,
        Exclusive
    );
    assert_eq!(entry(&root).mode(), Some(Exclusive));
}

#[test]
fn the_successor_of_a_dead_sole_holder_is_exclusive_too() {
    let (mut root, disk) = clustered();
    let dead = session(1, 1);
    grant(&mut root, attach(&disk, dead, 1));
    assert_eq!(root.run(attach(&disk, session(2, 1), 1)), held_by(1));
    root.run(RootCommand::ExpireLease {
        session: dead,
        renewed_at: root.renewed_at(dead).unwrap(),
    });
    assert_eq!(
        grant(&mut root, attach(&disk, session(2, 1), 2)).1,
        Exclusive
    );
    assert!(!entry(&root).is_wanted());
}
