//! Tenants, quotas, access rules, pages of disks and the summary of their list.

use hedgerow_env::TenantId;
use hedgerow_net::RpcConfig;
use hedgerow_protocol::{
    DiskEntries, DiskOptions, DiskRange, DiskTenancy, GroupReply, NewDisk, PolicyChange,
    RefusalKind, RootReply, SetPolicy, TenancyAnswer, TenancyCommand, TenancyQuery, TenantRecord,
};

use super::*;
use crate::root::listing::{self, LIST_BYTES_MAX, SUMMARY_FROM_DISKS};
use crate::root::tenancy::quota::TENANT_ROW_BYTES_MAX;

const GIB: u64 = 1 << 30;
const NOBODY: TenantId = TenantId(0);
const ACME: TenantId = TenantId(1);
const OTHER: TenantId = TenantId(2);

fn tenant(tenant: TenantId, revision: u64, quota_gib: Option<u64>) -> TenantRecord {
    TenantRecord {
        tenant,
        revision,
        name: format!("tenant{}", tenant.0),
        quota_bytes: quota_gib.map(|gib| gib * GIB),
        ..TenantRecord::default()
    }
}

fn put(record: TenantRecord) -> RootCommand {
    RootCommand::Tenancy(TenancyCommand::PutTenant(Box::new(record)))
}

fn delete_tenant(tenant: TenantId) -> RootCommand {
    RootCommand::Tenancy(TenancyCommand::DeleteTenant(tenant))
}

/// A root at level 4 with [`ACME`], whose quota is 10 GiB, and [`OTHER`], which has none.
fn cluster() -> Root {
    let mut root = Root::ready();
    root.run(RootCommand::Finalise { feature_level: 4 });
    assert_eq!(root.run(put(tenant(ACME, 0, Some(10)))), RootOutcome::Done);
    assert_eq!(root.run(put(tenant(OTHER, 0, None))), RootOutcome::Done);
    root
}

fn owned_by(tenant: TenantId) -> DiskTenancy {
    DiskTenancy {
        tenant,
        ..DiskTenancy::default()
    }
}

/// Creates the disk `dNNN` with the nonce `number`.
fn new_disk(number: u64, gib: u64, tenancy: DiskTenancy) -> RootCommand {
    let disk = Box::new(NewDisk {
        nonce: number,
        name: format!("d{number:03}"),
        size_bytes: gib * GIB,
        container_bytes: DEFAULT_CONTAINER_BYTES,
        policy: Policy::default(),
        description: String::new(),
        options: DiskOptions::default(),
    });
    let tenancy = Box::new(tenancy);
    RootCommand::Tenancy(TenancyCommand::CreateDisk { disk, tenancy })
}

fn change(disk: &DiskRecord, revision: u64, tenancy: DiskTenancy) -> RootCommand {
    RootCommand::Tenancy(TenancyCommand::ChangeDisk {
        disk: disk.disk,
        revision,
        policy: Box::default(),
        tenancy: Box::new(tenancy),
    })
}

/// The three commands that resize a disk.
fn resizes(disk: &DiskRecord, gib: u64) -> [RootCommand; 3] {
    let (owner, from_bytes, generation) = (disk.tenant, disk.size_bytes, disk.generation);
    let (disk, size_bytes) = (disk.disk, gib * GIB);
    [
        RootCommand::ResizeDisk { disk, size_bytes },
        RootCommand::Resize {
            disk,
            from_bytes,
            generation,
            size_bytes,
        },
        RootCommand::Tenancy(TenancyCommand::ResizeDisk {
            owner,
            disk,
            from_bytes,
            generation,
            size_bytes,
        }),
    ]
}

fn delete_if(disk: &DiskRecord, owner: Option<TenantId>, unless_attached: bool) -> RootCommand {
    let disk = disk.disk;
    RootCommand::Tenancy(TenancyCommand::DeleteDisk {
        disk,
        owner,
        unless_attached,
    })
}

impl Root {
    fn refused_as(&mut self, command: RootCommand) -> RefusalKind {
        RefusalKind::from(&self.refused(command))
    }

    fn tenancy(&self, query: TenancyQuery) -> TenancyAnswer {
        match self.ask(&RootQuery::Tenancy(query)) {
            RootAnswer::Tenancy(answer) => answer,
            other => panic!("{other:?}"),
        }
    }

    /// A tenant's disks and GiB.
    fn usage(&self, tenant: TenantId) -> (u64, u64) {
        match self.tenancy(TenancyQuery::TenantById(tenant)) {
            TenancyAnswer::Tenants { tenants, .. } => {
                (tenants[0].disks, tenants[0].provisioned_bytes / GIB)
            }
            other => panic!("{other:?}"),
        }
    }

    fn whole_list(&self) -> DiskEntries {
        match self.ask(&RootQuery::Entries { name: None }) {
            RootAnswer::Entries(entries) => entries,
            other => panic!("{other:?}"),
        }
    }

    /// A page of two, such as `d001 d002 ... of 5`.
    fn page(&self, after: &str, search: &str, tenant: Option<TenantId>) -> String {
        let range = DiskRange {
            after: after.into(),
            limit: 2,
            search: search.into(),
        };
        let TenancyAnswer::Page {
            entries,
            total,
            has_more,
        } = self.tenancy(TenancyQuery::Page { range, tenant })
        else {
            panic!("a page was asked for");
        };
        let mut words: Vec<&str> = entries
            .entries
            .iter()
            .map(|one| &*one.record.name)
            .collect();
        words.extend(has_more.then_some("..."));
        format!("{} of {total}", words.join(" "))
    }
}

#[test]
fn a_quota_counts_each_creation_once_and_each_deletion_once() {
    let mut root = cluster();
    let first = root.disk(new_disk(1, 6, owned_by(ACME)));
    assert_eq!(root.disk(new_disk(1, 6, owned_by(ACME))), first, "a retry");
    let too_much = new_disk(2, 5, owned_by(ACME));
    assert_eq!(
        root.refused_as(too_much.clone()),
        RefusalKind::QUOTA_EXCEEDED
    );
    root.disk(new_disk(3, 4, owned_by(ACME)));
    assert_eq!(root.usage(ACME), (2, 10));
    for _ in 0..2 {
        root.disk(RootCommand::DeleteDisk { disk: first.disk });
        assert_eq!(root.usage(ACME), (1, 4));
    }
    root.disk(too_much);
}

#[test]
fn every_form_of_resize_obeys_the_quota() {
    for form in 0..3 {
        let mut root = cluster();
        let disk = root.disk(new_disk(1, 6, owned_by(ACME)));
        let too_much = resizes(&disk, 11)[form].clone();
        assert_eq!(root.refused_as(too_much), RefusalKind::QUOTA_EXCEEDED);
        for _ in 0..2 {
            root.run(resizes(&disk, 10)[form].clone());
            assert_eq!(root.usage(ACME), (1, 10));
        }
        // A tenant above its quota can still shrink its disks.
        root.run(put(tenant(ACME, 1, Some(1))));
        root.run(resizes(&root.named("d001"), 3)[form].clone());
        assert_eq!(root.usage(ACME), (1, 3));
    }
}

#[test]
fn usage_without_a_quota_does_not_overflow() {
    let mut root = cluster();
    for number in 0..15 {
        root.disk(new_disk(number, GIB, owned_by(OTHER)));
    }
    let last = new_disk(15, GIB, owned_by(OTHER));
    assert_eq!(root.refused_as(last), RefusalKind::QUOTA_EXCEEDED);
}

#[test]
fn a_new_owner_takes_over_the_usage_and_the_former_one_is_locked_out() {
    let mut root = cluster();
    let large = root.disk(new_disk(1, 11, owned_by(OTHER)));
    let refusal = root.refused_as(change(&large, 0, owned_by(ACME)));
    assert_eq!(refusal, RefusalKind::QUOTA_EXCEEDED);
    let disk = root.disk(new_disk(2, 10, owned_by(OTHER)));
    for _ in 0..2 {
        assert_eq!(root.disk(change(&disk, 0, owned_by(ACME))).tenant, ACME);
        assert_eq!((root.usage(ACME), root.usage(OTHER)), ((1, 10), (1, 11)));
    }
    let [_, _, shrink] = resizes(&disk, 1);
    for delayed in [shrink, delete_if(&disk, Some(OTHER), false)] {
        assert_eq!(root.refused_as(delayed), RefusalKind::NOT_FOUND);
    }
    let stale = root.refused(change(&disk, 0, owned_by(OTHER)));
    assert_eq!(stale, RootRefusal::OptionsChanged { revision: 1 });
    // Nor does the nonce of the creation reveal the disk.
    let again = new_disk(2, 10, owned_by(OTHER));
    assert_eq!(root.refused_as(again), RefusalKind::INVALID);
}

#[test]
fn a_tenant_is_deleted_only_without_disks_and_never_comes_back() {
    let mut root = cluster();
    let disk = root.disk(new_disk(1, 1, owned_by(OTHER)));
    assert_eq!(root.refused_as(delete_tenant(OTHER)), RefusalKind::IN_USE);
    root.disk(change(&disk, 0, owned_by(NOBODY)));
    for _ in 0..2 {
        assert_eq!(root.run(delete_tenant(OTHER)), RootOutcome::Done);
    }
    for (delayed, kind) in [
        (put(tenant(OTHER, 0, None)), RefusalKind::CHANGED),
        (put(tenant(OTHER, 1, None)), RefusalKind::NOT_FOUND),
        (new_disk(2, 1, owned_by(OTHER)), RefusalKind::NOT_FOUND),
        (change(&disk, 1, owned_by(OTHER)), RefusalKind::NOT_FOUND),
    ] {
        assert_eq!(root.refused_as(delayed), kind);
    }
}

#[test]
fn a_delayed_change_of_a_tenant_undoes_no_later_one() {
    let mut root = cluster();
    for (revision, gib) in [(1, 20), (1, 20), (2, 30)] {
        let outcome = root.run(put(tenant(ACME, revision, Some(gib))));
        assert_eq!(outcome, RootOutcome::Done);
    }
    let delayed = put(tenant(ACME, 1, Some(20)));
    assert_eq!(root.refused_as(delayed), RefusalKind::CHANGED);
    let twin = TenantRecord {
        tenant: TenantId(3),
        ..tenant(ACME, 0, None)
    };
    assert_eq!(root.refused_as(put(twin)), RefusalKind::EXISTS);
}

#[test]
fn an_attached_disk_is_deleted_only_without_the_condition() {
    let mut root = cluster();
    let disk = root.disk(new_disk(1, 1, owned_by(ACME)));
    root.granted(attach(&disk, session(1, 1), 1));
    let refusal = root.refused_as(delete_if(&disk, Some(ACME), true));
    assert_eq!(refusal, RefusalKind::IN_USE);
    root.disk(delete_if(&disk, Some(ACME), false));
}

#[test]
fn the_first_list_with_a_disk_has_its_rules_and_its_proxies() {
    let mut root = cluster();
    let dedicated = |name: &str| {
        put(TenantRecord {
            proxies: vec![name.into()],
            ..tenant(ACME, 1, None)
        })
    };
    assert_eq!(root.refused_as(dedicated("node9")), RefusalKind::INVALID);
    root.run(dedicated("node2"));
    let mut tenancy = owned_by(ACME);
    tenancy.class = Some("gold".into());
    tenancy.rules.qos.iops = Some(1);
    let refusal = root.refused_as(new_disk(1, 1, tenancy.clone()));
    assert_eq!(refusal, RefusalKind::INVALID);
    tenancy.rules.qos.iops = Some(100);
    root.disk(new_disk(1, 1, tenancy.clone()));

    let list = root.whole_list();
    assert_eq!(list.entries[0].access_rules().unwrap(), tenancy.rules);
    let labels = list.entries[0].labels();
    assert_eq!(
        (labels.tenant.unwrap(), labels.class),
        ("tenant1".into(), tenancy.class)
    );
    assert_eq!(
        list.dedicated_proxies().unwrap().0,
        [(ACME, vec![NodeId(2)])]
    );
}

#[test]
fn pages_are_the_same_with_and_without_the_summary() {
    for disks in [12, SUMMARY_FROM_DISKS + 1] {
        let mut root = cluster();
        for number in 1..=disks {
            let owner = if number <= 3 { ACME } else { NOBODY };
            root.disk(new_disk(number, 1, owned_by(owner)));
        }
        root.disk(delete_if(&root.named("d004"), None, false));
        let left = disks - 1;
        assert_eq!(root.page("", "", None), format!("d001 d002 ... of {left}"));
        assert_eq!(
            root.page("d002", "", None),
            format!("d003 d005 ... of {left}")
        );
        assert_eq!(root.page("e", "", None), format!(" of {left}"));
        assert_eq!(root.page("d001", "", Some(ACME)), "d002 d003 of 3");
        assert_eq!(root.page("d007", "d00", None), "d008 d009 of 8");
        assert_eq!(root.page("", "2", Some(ACME)), "d002 of 1");
    }
}

#[test]
fn the_revision_of_a_long_list_changes_exactly_when_the_list_may_have() {
    let mut root = cluster();
    for number in 1..=SUMMARY_FROM_DISKS {
        assert_eq!(root.whole_list().revision(), None);
        root.disk(new_disk(number, 1, owned_by(OTHER)));
    }
    let (disk, doomed) = (root.named("d001"), root.named("d002"));
    let mut limited = owned_by(OTHER);
    limited.rules.qos.iops = Some(100);
    let dedicated = TenantRecord {
        proxies: vec!["node1".into()],
        ..tenant(OTHER, 1, None)
    };
    for (command, changes) in [
        (change(&disk, 0, limited.clone()), true),
        (change(&disk, 0, limited), false),
        (attach(&disk, session(1, 1), 1), true),
        (RootCommand::Renew(session(1, 1)), false),
        (put(dedicated), true),
        (joining(node(4)), true),
        (delete_if(&doomed, None, false), true),
    ] {
        let known = root.whole_list().revision().unwrap();
        root.run(command.clone());
        let answer = root.tenancy(TenancyQuery::EntriesUnless(known));
        assert_eq!(answer != TenancyAnswer::Unchanged, changes, "{command:?}");
        let kept = listing::summary(&root.state).unwrap().unwrap();
        let counted = listing::counted(&root.state).unwrap();
        assert_eq!((kept.disks, kept.bytes), (counted.disks, counted.bytes));
    }
}

impl Root {
    /// Creates disks with long rules for `tenant` until one is refused; returns the next number.
    fn fill_list(&mut self, tenant: TenantId, mut number: u64) -> u64 {
        let mut tenancy = owned_by(tenant);
        tenancy.rules.initiators = (0..9).map(|host| format!("iqn.{host:0>219}")).collect();
        while let RootOutcome::Disk(_) = self.run(new_disk(number, 1, tenancy.clone())) {
            number += 1;
        }
        let refusal = self.refused_as(new_disk(number, 1, owned_by(tenant)));
        assert_eq!(refusal, RefusalKind::QUOTA_EXCEEDED);
        number
    }
}

#[test]
fn one_tenant_takes_only_its_share_of_the_list() {
    let mut root = cluster();
    let next = root.fill_list(OTHER, 0);
    assert!(
        (2000..2200).contains(&(TENANT_ROW_BYTES_MAX / next)),
        "{next}"
    );
    let longer = RootCommand::SetPolicy(SetPolicy {
        disk: root.named("d005").disk,
        revision: 0,
        change: PolicyChange {
            description: Some("longer".into()),
            ..PolicyChange::default()
        },
    });
    assert_eq!(root.refused_as(longer.clone()), RefusalKind::QUOTA_EXCEEDED);
    let theirs = root.disk(new_disk(next, 1, owned_by(ACME)));
    let gift = change(&theirs, 0, owned_by(OTHER));
    assert_eq!(root.refused_as(gift), RefusalKind::QUOTA_EXCEEDED);
    // Deleting, shortening and giving away each make room for one more.
    root.disk(delete_if(&root.named("d000"), None, false));
    root.disk(change(&root.named("d001"), 0, owned_by(OTHER)));
    root.disk(change(&root.named("d002"), 0, owned_by(NOBODY)));
    root.disk(longer);
    let made = root.fill_list(OTHER, next + 1) - (next + 1);
    assert!((2..=3).contains(&made), "{made}");
}

#[test]
fn a_tenant_has_room_for_5000_plain_disks() {
    let mut root = cluster();
    for number in 0..5000 {
        root.disk(new_disk(number, 1, owned_by(OTHER)));
    }
}

#[test]
fn a_full_list_refuses_to_grow_and_still_fits_one_message() {
    let mut root = cluster();
    assert!(root.fill_list(NOBODY, 0) * 2200 > LIST_BYTES_MAX);
    let refusal = root.refused_as(create(u64::MAX, "plain"));
    assert_eq!(refusal, RefusalKind::QUOTA_EXCEEDED);
    let reply = GroupReply::Root(RootReply::Answer(RootAnswer::Entries(root.whole_list())));
    let bytes = encode(&reply);
    assert!(decode::<GroupReply>(&bytes).is_ok());
    // There is room for the most disks to have the longest name of an owner, and a client each.
    let spare = listing::DISKS_MAX * (96 + 128);
    assert!(bytes.len() as u64 + spare < RpcConfig::default().maximum_message_bytes);
    for name in ["d000", "d001"] {
        root.disk(change(&root.named(name), 0, owned_by(NOBODY)));
    }
    root.disk(create(u64::MAX, "plain"));
}

#[test]
fn a_host_nqn_is_stored_only_once_every_replica_accepts_it() {
    let (mut root, mut tenancy) = (cluster(), owned_by(NOBODY));
    tenancy.rules.initiators = vec!["nqn.2014-08.org.example:host".into()];
    let (needed, committed) = (hedgerow_protocol::LEVEL_NVME, 4);
    let refusal = root.refused(new_disk(1, 1, tenancy.clone()));
    assert_eq!(refusal, RootRefusal::FeatureLevel { needed, committed });
    root.run(RootCommand::Finalise {
        feature_level: needed,
    });
    root.disk(new_disk(2, 1, tenancy));
}

#[test]
fn a_renamed_disk_is_listed_for_its_tenant_under_its_new_name() {
    let (mut root, feature_level) = (cluster(), FEATURE_LEVEL);
    root.run(RootCommand::Finalise { feature_level });
    let first = root.disk(new_disk(1, 1, owned_by(ACME)));
    root.disk(new_disk(2, 1, owned_by(ACME)));
    root.disk(rename(&first, 0, "last"));
    assert_eq!(root.page("", "", Some(ACME)), "d002 last of 2");
    assert_eq!(root.usage(ACME), (2, 2));
}

impl Root {
    /// The names that `commands` change in the list; `None` if a proxy gets all of it.
    fn changed_by(&mut self, commands: impl IntoIterator<Item = RootCommand>) -> Option<String> {
        let known = self.whole_list().revision().unwrap();
        commands.into_iter().for_each(|it| drop(self.run(it)));
        match self.tenancy(TenancyQuery::ChangesSince(known)) {
            TenancyAnswer::Changes { names, entries } => {
                let mut listed = self.whole_list().entries;
                listed.retain(|entry| names.contains(&entry.record.name));
                assert_eq!(entries.entries, listed);
                Some(names.join(" "))
            }
            TenancyAnswer::Unchanged => Some(String::new()),
            _ => None,
        }
    }
}

fn with_three_disks() -> Root {
    let mut root = cluster();
    let feature_level = hedgerow_protocol::LEVEL_SAFE_DEFAULTS;
    root.run(RootCommand::Finalise { feature_level });
    for number in 1..=3 {
        root.disk(new_disk(number, 1, owned_by(OTHER)));
    }
    root
}

#[test]
fn a_proxy_gets_only_the_entries_that_have_changed() {
    let mut root = with_three_disks();
    let [first, second, third] = ["d001", "d002", "d003"].map(|name| root.named(name));
    let mut limited = owned_by(OTHER);
    limited.rules.qos.iops = Some(100);
    let dedicated = TenantRecord {
        proxies: vec!["node1".into()],
        ..tenant(OTHER, 1, None)
    };
    for (command, names) in [
        (change(&first, 0, limited), Some("d001")),
        (rename(&second, 0, "other"), Some("d002 other")),
        (attach(&first, session(1, 1), 1), Some("d001")),
        (new_disk(4, 1, owned_by(ACME)), Some("d004")),
        (delete_if(&third, None, false), Some("d003")),
        (put(tenant(ACME, 1, Some(20))), Some("")),
        (put(dedicated), None),
    ] {
        let changed = root.changed_by([command.clone()]);
        assert_eq!(changed.as_deref(), names, "{command:?}");
    }
}

#[test]
fn a_proxy_that_has_missed_too_many_changes_gets_the_whole_list() {
    let mut root = with_three_disks();
    let disks = |numbers: std::ops::Range<u64>| numbers.map(|it| new_disk(it, 1, owned_by(OTHER)));
    assert_eq!(root.changed_by(disks(4..4204)), None);
    assert_eq!(root.changed_by(disks(5000..5001)).unwrap(), "d5000");
}
