//! An ordinary disk becomes clustered.

use hedgerow_protocol::{AttachMode, LEVEL_SOLE_HOLDER};

use super::*;

fn make_clustered(root: &Root) -> RootCommand {
    set(root, PolicyChange::make_clustered)
}

#[test]
fn a_disk_becomes_clustered_only_from_its_level_on() {
    let mut root = cluster(LEVEL_SOLE_HOLDER - 1, "a1 a2 a3");
    root.disk(create(1, "db"));
    let command = make_clustered(&root);
    let (needed, committed) = (LEVEL_SOLE_HOLDER, LEVEL_SOLE_HOLDER - 1);
    let refusal = RootRefusal::FeatureLevel { needed, committed };
    assert_eq!(root.refused(command.clone()), refusal);

    let feature_level = LEVEL_SOLE_HOLDER;
    root.run(RootCommand::Finalise { feature_level });
    assert!(root.disk(command.clone()).policy.clustered);
    assert!(root.disk(command).policy.clustered, "a retry");
    assert_eq!(entry(&root).mode(), None);
}

#[test]
fn the_holder_stays_exclusive_and_a_second_change_does_not_forget_who_waits() {
    let mut root = cluster(LEVEL_SOLE_HOLDER, "a1 a2 a3");
    let disk = root.disk(create(1, "db"));
    let held = root.granted(attach(&disk, session(1, 1), 1)).disk;
    let changed = root.disk(make_clustered(&root));
    assert_eq!(changed.attachments, held.attachments);
    assert_eq!(changed.generation, held.generation);
    assert_eq!(entry(&root).mode(), Some(AttachMode::Exclusive));
    let index = root.index;
    assert_eq!(policy_index(&root), index, "the holder must learn of it");

    let holder = session(1, 1);
    let refusal = root.run(attach(&disk, session(2, 1), 2));
    assert_eq!(refusal, RootOutcome::Refused(RootRefusal::Held { holder }));
    root.disk(make_clustered(&root));
    assert!(entry(&root).is_wanted());
    assert_eq!(policy_index(&root), index);
}
