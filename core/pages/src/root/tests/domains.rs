//! Deduplication, encryption and caching in a disk's life, and which disks share a domain.

use hedgerow_env::TenantId;
use hedgerow_protocol::{
    DiskEntry, DiskOptions, DiskTenancy, Encryption, LEVEL_SERVICES, NewDisk, PlacementRule,
    PolicyChange, ServicesEdit, SnapshotOutcome, TenancyCommand, TenantRecord,
};

use super::*;

fn cluster(feature_level: u16) -> Root {
    let mut root = Root::ready();
    root.run(RootCommand::Finalise { feature_level });
    let tenant = TenantRecord {
        tenant: TenantId(1),
        name: "acme".into(),
        ..TenantRecord::default()
    };
    let put = TenancyCommand::PutTenant(Box::new(tenant));
    assert_eq!(root.run(RootCommand::Tenancy(put)), RootOutcome::Done);
    root
}

fn owned_by(tenant: u32) -> Box<DiskTenancy> {
    Box::new(DiskTenancy {
        tenant: TenantId(tenant),
        ..DiskTenancy::default()
    })
}

/// A deduplicating disk whose name is one letter.
fn creation(name: &str, tenant: u32, edit: impl FnOnce(&mut Policy)) -> RootCommand {
    let mut policy = Policy {
        deduplication: true,
        ..Policy::default()
    };
    edit(&mut policy);
    let disk = Box::new(NewDisk {
        nonce: name.as_bytes()[0].into(),
        name: name.into(),
        size_bytes: 1 << 30,
        container_bytes: DEFAULT_CONTAINER_BYTES,
        policy,
        description: String::new(),
        options: DiskOptions::default(),
    });
    let tenancy = owned_by(tenant);
    RootCommand::Tenancy(TenancyCommand::CreateDisk { disk, tenancy })
}

fn entry(root: &Root, name: &str) -> DiskEntry {
    let name = Some(name.into());
    match root.ask(&RootQuery::Entries { name }) {
        RootAnswer::Entries(mut found) => found.entries.remove(0),
        other => panic!("expected entries, got {other:?}"),
    }
}

fn domain(root: &Root, name: &str) -> Option<u64> {
    entry(root, name).options.dedup_domain()
}

/// Creates a disk, and returns its domain.
fn made(root: &mut Root, name: &str, tenant: u32, edit: impl FnOnce(&mut Policy)) -> Option<u64> {
    root.disk(creation(name, tenant, edit));
    domain(root, name)
}

fn change(root: &Root, name: &str, tenant: u32, edit: fn(&mut PolicyChange)) -> RootCommand {
    let (entry, mut policy) = (entry(root, name), Box::<PolicyChange>::default());
    edit(&mut policy);
    RootCommand::Tenancy(TenancyCommand::ChangeDisk {
        disk: entry.record.disk,
        revision: entry.revision,
        policy,
        tenancy: owned_by(tenant),
    })
}

fn caching(change: &mut PolicyChange) {
    change.set_services(&ServicesEdit {
        client_cache: Some(true),
        ..ServicesEdit::default()
    });
}

#[track_caller]
fn check_refused(root: &mut Root, command: RootCommand, expected: &str) {
    let refusal = root.refused(command).to_string();
    assert!(refusal.contains(expected), "{refusal}");
}

#[test]
fn below_level_8_the_refusal_says_to_upgrade() {
    let mut root = cluster(LEVEL_SERVICES - 1);
    let command = creation("a", 0, |_| {});
    assert_eq!(command.level(), LEVEL_SERVICES);
    check_refused(&mut root, command, "level 8");
    assert_eq!(made(&mut root, "b", 0, |p| p.deduplication = false), None);
    let command = change(&root, "b", 0, caching);
    check_refused(&mut root, command, "level 8");
}

#[test]
fn only_disks_of_one_tenant_cipher_and_protection_share_a_domain() {
    let mut root = cluster(LEVEL_SERVICES);
    let first = made(&mut root, "a", 0, |_| {});
    assert_eq!(made(&mut root, "b", 0, |p| p.compression = true), first);
    let mut all = vec![
        first,
        made(&mut root, "c", 1, |_| {}),
        made(&mut root, "d", 0, |p| p.replication_factor = 2),
        made(&mut root, "e", 0, |p| p.residence = Residence::Flash),
        made(&mut root, "f", 0, |p| p.encryption = Encryption::Aes256Gcm),
        made(&mut root, "g", 0, |p| {
            p.placement = PlacementRule::RackAware
        }),
    ];
    all.sort();
    all.dedup();
    assert_eq!(all.iter().flatten().count(), 6);

    let disk = root.named("b");
    let RootOutcome::Snapshots(SnapshotOutcome::Granted(_, lineage)) =
        root.run(attach(&disk, session(1, 1), 1))
    else {
        panic!("the grant names no domain");
    };
    assert_eq!(lineage.dedup_domain(), first);
}

#[test]
fn a_disk_takes_its_domain_to_another_tenant_only_if_it_is_alone_there() {
    let mut root = cluster(LEVEL_SERVICES);
    let first = made(&mut root, "a", 0, |_| {});
    made(&mut root, "b", 0, |_| {});
    let command = change(&root, "a", 1, |_| {});
    check_refused(&mut root, command, "its tenant cannot change");
    let command = change(&root, "a", 0, |change| {
        change.placement = Some(PlacementRule::DataCentreAware);
    });
    check_refused(&mut root, command, "its placement cannot change");

    let disk = root.named("b").disk;
    root.disk(RootCommand::DeleteDisk { disk });
    root.disk(change(&root, "a", 1, |change| {
        change.placement = Some(PlacementRule::DataCentreAware);
    }));
    assert_eq!(domain(&root, "a"), first);
    assert_ne!(made(&mut root, "c", 0, |_| {}), first);
    let spread = |p: &mut Policy| p.placement = PlacementRule::DataCentreAware;
    assert_ne!(made(&mut root, "d", 0, spread), first);
}

#[test]
fn copies_and_the_cache_change_within_the_domain_and_the_rest_is_fixed() {
    let mut root = cluster(LEVEL_SERVICES);
    let first = made(&mut root, "a", 0, |_| {});
    made(&mut root, "b", 0, |_| {});
    root.disk(change(&root, "a", 0, |c| c.replication_factor = Some(2)));
    let changed = root.disk(change(&root, "a", 0, caching));
    assert!(changed.policy.client_cache);
    assert_eq!(made(&mut root, "c", 0, |p| p.replication_factor = 2), first);

    let (disk, revision) = (changed.disk, entry(&root, "a").revision);
    root.disk(RootCommand::SetDiskOptions {
        disk,
        revision,
        options: DiskOptions::default(),
    });
    assert_eq!(domain(&root, "a"), first);
    let command = change(&root, "a", 0, |change| {
        change.set_services(&ServicesEdit {
            deduplication: Some(false),
            ..ServicesEdit::default()
        });
    });
    check_refused(&mut root, command, "deduplication is fixed");
}

#[test]
fn a_disk_in_the_trash_keeps_the_others_in_its_domain_until_it_is_purged() {
    use hedgerow_protocol::{LEVEL_SAFE_DEFAULTS, RefusalKind, TrashCommand, TrashId};
    let mut root = cluster(LEVEL_SAFE_DEFAULTS);
    assert_eq!(
        made(&mut root, "a", 0, |_| {}),
        made(&mut root, "b", 0, |_| {})
    );
    let used = root.named("b");
    root.run(attach(&used, session(1, 1), 1));
    let disk = used.disk;
    let generation = root.disk(RootCommand::DeleteDisk { disk }).generation;
    let refusal = root.refused(change(&root, "a", 1, |_| {}));
    assert_eq!(RefusalKind::from(&refusal), RefusalKind::BLOCKED_BY_TRASH);
    root.run(RootCommand::Trash(TrashCommand::Purge(TrashId {
        disk,
        generation,
    })));
    root.disk(change(&root, "a", 1, |_| {}));
}
