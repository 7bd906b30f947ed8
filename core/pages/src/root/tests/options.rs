//! Disk options and clients: identity, protection, and who is barred from a recreated name.

use hedgerow_protocol::{CRITICAL_TAG, ClientReport, DiskEntry, DiskOptions, Extensions};

use super::*;

const FINALISE: RootCommand = RootCommand::Finalise { feature_level: 2 };

fn upgraded() -> Root {
    let mut root = Root::ready();
    assert_eq!(root.run(FINALISE), RootOutcome::Done);
    root
}

fn entry(root: &Root, name: &str) -> DiskEntry {
    let name = Some(name.to_owned());
    match root.ask(&RootQuery::Entries { name }) {
        RootAnswer::Entries(mut found) => found.entries.remove(0),
        other => panic!("expected entries, got {other:?}"),
    }
}

fn protect(disk: &DiskRecord, revision: u64, protected: bool) -> RootCommand {
    RootCommand::SetDiskOptions {
        disk: disk.disk,
        revision,
        options: DiskOptions {
            protected,
            ..DiskOptions::default()
        },
    }
}

fn report(disk: &DiskRecord, node: u64, sequence: u64, clients: &[&str]) -> RootCommand {
    RootCommand::ReportClients(ClientReport {
        disk: disk.disk,
        name: disk.name.clone(),
        session: session(node, 1),
        sequence,
        clients: clients.iter().map(|client| (*client).to_owned()).collect(),
        extensions: Extensions::default(),
    })
}

fn admit(disk: &DiskRecord, client: Option<&str>) -> RootCommand {
    RootCommand::AdmitClients {
        disk: disk.disk,
        clients: client.map(|client| vec![client.to_owned()]),
    }
}

fn delete_and_drop(root: &mut Root, record: &DiskRecord) {
    let disk = record.disk;
    root.disk(RootCommand::DeleteDisk { disk });
    for group in [GroupId(1), GroupId(2)] {
        root.run(RootCommand::DiskDropped { disk, group });
    }
}

#[test]
fn disks_of_two_clusters_differ_in_identity_and_older_disks_get_none() {
    let identities = |cluster| {
        let mut root = Root::empty();
        root.run(RootCommand::Initialise {
            cluster: ClusterId(cluster),
            nodes: vec![node(1)],
            members: group(0, &[1]).members,
        });
        let old = root.disk(create(1, "old"));
        root.run(FINALISE);
        root.disk(protect(&old, 0, true));
        assert_eq!(entry(&root, "old").options.identity, None);

        let first = root.disk(create(2, "first"));
        root.disk(create(3, "second"));
        let identity = entry(&root, "first").options.identity;
        root.disk(protect(&first, 0, true));
        assert_eq!(entry(&root, "first").options.identity, identity);
        [identity, entry(&root, "second").options.identity].map(Option::unwrap)
    };
    let all = [identities(1), identities(2)].concat();
    assert_eq!(std::collections::BTreeSet::from_iter(all).len(), 4);
}

#[test]
fn a_new_identity_claims_no_registered_company_id() {
    let mut root = Root::ready();
    let feature_level = hedgerow_protocol::LEVEL_CLUSTERED;
    root.run(RootCommand::Finalise { feature_level });
    for (nonce, name) in [(1, "a"), (2, "b"), (3, "c"), (4, "d")] {
        root.disk(create(nonce, name));
        assert_eq!(entry(&root, name).options.identity.unwrap()[8] & 3, 2);
    }
}

#[test]
fn a_protected_disk_grows_but_is_neither_shrunk_nor_deleted() {
    let mut root = upgraded();
    let record = root.disk(create(1, "db"));
    root.disk(protect(&record, 0, true));
    let disk = record.disk;
    let resize = |size_bytes| RootCommand::Resize {
        disk,
        from_bytes: record.size_bytes,
        generation: record.generation,
        size_bytes,
    };
    let size_bytes = 1 << 30;
    for command in [
        RootCommand::DeleteDisk { disk },
        RootCommand::ResizeDisk { disk, size_bytes },
        resize(size_bytes),
    ] {
        let name = "db".into();
        assert_eq!(root.refused(command), RootRefusal::Protected { name });
    }
    assert_eq!(root.resized(resize(20 << 30)).0.size_bytes, 20 << 30);

    root.disk(protect(&record, 1, false));
    let deleted = root.disk(RootCommand::DeleteDisk { disk });
    assert_eq!(deleted.state, DiskState::Deleting);
}

#[test]
fn a_delayed_change_of_options_undoes_no_later_one() {
    let mut root = upgraded();
    let disk = root.disk(create(1, "db"));
    root.disk(protect(&disk, 0, false));
    root.disk(protect(&disk, 1, true));
    // A retry of the newest change is answered as the first attempt was.
    root.disk(protect(&disk, 1, true));
    let refusal = root.refused(protect(&disk, 0, false));
    assert_eq!(refusal, RootRefusal::OptionsChanged { revision: 2 });
}

#[test]
fn an_unknown_option_is_kept_unless_it_is_critical() {
    let mut root = upgraded();
    let disk = root.disk(create(1, "db")).disk;
    let with = |tag| {
        let mut options = DiskOptions::default();
        options.extensions.set(tag, vec![7]);
        RootCommand::SetDiskOptions {
            disk,
            revision: 0,
            options,
        }
    };
    let refusal = root.refused(with(CRITICAL_TAG | 9));
    assert!(refusal.to_string().contains("critical"), "{refusal}");
    root.disk(with(9));
    assert_eq!(entry(&root, "db").options.extensions.get(9), Some(&[7][..]));
}

#[test]
fn clients_of_a_deleted_disk_are_barred_from_its_successors_until_admitted() {
    let mut root = upgraded();
    let first = root.disk(create(1, "db"));
    root.disk(create(2, "db2"));
    root.run(report(&first, 1, 1, &["IQN.a"]));
    root.run(report(&first, 2, 1, &["iqn.b"]));
    let listed = entry(&root, "db");
    assert_eq!(
        listed.clients,
        [(NodeId(1), "iqn.a".into()), (NodeId(2), "iqn.b".into())]
    );
    assert!(listed.barred.is_empty());

    delete_and_drop(&mut root, &first);
    let second = root.disk(create(3, "db"));
    assert_eq!(entry(&root, "db").barred, ["iqn.a", "iqn.b"]);
    assert!(entry(&root, "db").clients.is_empty() && entry(&root, "db2").barred.is_empty());

    root.refused(admit(&second, Some("iqn.typo")));
    root.disk(admit(&second, Some("iqn.A")));
    root.disk(admit(&second, Some("iqn.a")));
    // The node's last report of the deleted disk comes after the admission.
    root.run(report(&first, 1, 2, &["iqn.a"]));
    assert_eq!(entry(&root, "db").barred, ["iqn.b"]);

    delete_and_drop(&mut root, &second);
    let third = root.disk(create(4, "db"));
    assert_eq!(entry(&root, "db").barred, ["iqn.b"]);
    root.disk(admit(&third, None));
    assert!(entry(&root, "db").barred.is_empty());

    delete_and_drop(&mut root, &third);
    let prefix = keys::clients_of("db");
    assert!(!root.state.0.keys().any(|key| key.starts_with(&prefix)));
}

#[test]
fn a_logout_counts_even_if_its_report_is_late_or_overtakes_the_login() {
    let mut root = upgraded();
    let first = root.disk(create(1, "db"));
    root.run(report(&first, 1, 2, &[]));
    root.run(report(&first, 1, 1, &["iqn.a"]));
    root.run(report(&first, 2, 1, &["iqn.b"]));
    delete_and_drop(&mut root, &first);
    root.run(report(&first, 2, 2, &[]));
    root.disk(create(2, "db"));
    assert!(entry(&root, "db").barred.is_empty());
}

fn renaming() -> (Root, DiskRecord) {
    let (mut root, feature_level) = (Root::ready(), FEATURE_LEVEL);
    root.run(RootCommand::Finalise { feature_level });
    let disk = root.disk(create(1, "db"));
    (root, disk)
}

#[test]
fn a_rename_can_be_repeated_and_undoes_no_later_one() {
    let (mut root, disk) = renaming();
    let identity = entry(&root, "db").options.identity;
    root.disk(rename(&disk, 0, "old"));
    root.disk(rename(&disk, 0, "old"));
    root.disk(rename(&disk, 1, "older"));
    root.refused(rename(&disk, 0, "old"));
    assert_eq!(entry(&root, "older").options.identity, identity);

    let other = root.disk(create(2, "db"));
    root.refused(rename(&other, 0, "older"));
    root.refused(rename(&other, 0, "Not A Name"));
    root.disk(protect(&other, 0, true));
    root.refused(rename(&other, 1, "free"));
    root.run(attach(&disk, session(1, 1), 1));
    assert!(
        root.refused(rename(&disk, 2, "free"))
            .to_string()
            .contains("in use")
    );
}

#[test]
fn hosts_that_a_renamed_disk_still_had_are_barred_from_its_former_name() {
    let (mut root, disk) = renaming();
    root.run(report(&disk, 1, 1, &["vm1"]));
    root.disk(rename(&disk, 0, "old"));
    assert!(entry(&root, "old").barred.is_empty());
    let restored = root.disk(create(2, "restored"));
    root.disk(rename(&restored, 0, "db"));
    assert_eq!(entry(&root, "db").barred, ["vm1"]);
    root.disk(rename(&restored, 1, "restored"));
    root.disk(rename(&disk, 1, "db"));
    assert_eq!(entry(&root, "db").barred, ["vm1"]);
}

#[test]
fn a_late_report_of_a_renamed_disk_undoes_no_admission() {
    let (mut root, disk) = renaming();
    root.run(report(&disk, 1, 1, &["vm1"]));
    root.disk(rename(&disk, 0, "old"));
    let successor = root.disk(create(2, "db"));
    root.disk(admit(&successor, None));
    root.run(report(&disk, 1, 2, &["vm1", "vm2"]));
    assert_eq!(entry(&root, "db").barred, ["vm2"]);
}
