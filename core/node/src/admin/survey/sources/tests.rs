//! Whose faults count for which reader, and how they are named.

use hedgerow_env::{FamilyId, Generation, TenantId};
use hedgerow_protocol::{DiskState, Policy, SharedCopies};

use super::*;

/// The parent and the domain 0 are none.
fn disk(id: u64, parent: u64, domain: u64) -> DiskEntry {
    let mut entry = DiskEntry::from(DiskRecord {
        disk: VirtualDiskId(id),
        family: FamilyId(1),
        name: format!("d{id}"),
        size_bytes: 1 << 30,
        container_bytes: 1 << 30,
        policy: Policy::default(),
        layers: Vec::new(),
        generation: Generation(1),
        attachments: Vec::new(),
        state: DiskState::Ready,
        tenant: TenantId(1),
        qos_class: 0,
        description: String::new(),
    });
    if parent > 0 {
        entry.set_parent_disk(VirtualDiskId(parent));
    }
    if domain > 0 {
        entry.options.set_dedup_domain(domain);
    }
    entry
}

fn lacking(id: u64, under_replicated_bytes: u64) -> DiskReplication {
    DiskReplication {
        disk: VirtualDiskId(id),
        under_replicated_bytes,
        ..DiskReplication::default()
    }
}

/// `lent_bytes` of what it lacks are in containers with pins of domain 1.
fn sharing(mut copies: DiskReplication, lent_bytes: u64, has_references: bool) -> DiskReplication {
    let mut shared = SharedCopies {
        has_references,
        ..SharedCopies::default()
    };
    shared.lent.under_replicated_bytes = lent_bytes;
    copies.add_shared(shared);
    if lent_bytes > 0 {
        copies.set_lent_to(1);
    }
    copies
}

fn report(disks: Vec<DiskReplication>) -> ReplicationReport {
    ReplicationReport {
        disks,
        ..ReplicationReport::default()
    }
}

/// The bytes that a reader lacks, and the other disks at fault.
fn seen(sources: &Sources<'_>, id: u64) -> (u64, String) {
    let copies = sources.copies_of(VirtualDiskId(id), Audience::Owner);
    let labels = copies.faulty_sources().into_iter().map(|one| one.label);
    let labels = labels.collect::<Vec<_>>().join("; ");
    (copies.under_replicated_bytes, labels)
}

#[test]
fn a_clone_has_the_faults_of_its_whole_chain_and_of_no_sibling() {
    let mut entries = [disk(1, 0, 0), disk(2, 1, 0), disk(3, 2, 0), disk(4, 1, 0)];
    entries[0].record.state = DiskState::Deleting;
    let oldest = DiskReplication {
        in_flight_bytes: 8,
        misplaced_bytes: 5,
        unavailable_bytes: 7,
        stalled_containers: 1,
        blocked_containers: 1,
        blocked_reason: Some("why".into()),
        ..lacking(1, 108)
    };
    let report = report(vec![oldest, lacking(2, 20), lacking(4, 4000)]);
    let sources = Sources::new(&report, &entries);
    let label = "d1 (deleted, kept for its clones)";
    assert_eq!(seen(&sources, 3), (120, format!("{label}; d2")));
    assert_eq!(seen(&sources, 1), (108, String::new()));
    let copies = sources.copies_of(VirtualDiskId(3), Audience::Operator);
    assert_eq!(
        (copies.unavailable_bytes, copies.stalled_containers),
        (7, 0)
    );
    assert_eq!((copies.in_flight_bytes, copies.misplaced_bytes), (0, 0));
    assert_eq!(copies.blocked_reason, Some(format!("data of {label}: why")));
    assert_eq!(sources.misplaced_elsewhere(VirtualDiskId(3)), 5);
}

#[test]
fn shared_data_counts_once_for_each_disk_that_refers_to_its_domain() {
    // 2 refers to the domain and 3 does not; 4 reads 2 from another domain; 9 is dropped.
    let entries = [disk(1, 0, 1), disk(2, 0, 1), disk(3, 0, 1), disk(4, 2, 4)];
    let report = report(vec![
        sharing(lacking(1, 1100), 100, false),
        sharing(lacking(2, 20), 20, true),
        sharing(lacking(9, 3), 3, false),
    ]);
    let sources = Sources::new(&report, &entries);
    assert_eq!(seen(&sources, 1), (1100, String::new()));
    assert_eq!(seen(&sources, 2), (123, "d1; 9 (deleted, shared)".into()));
    assert_eq!(seen(&sources, 3), (0, String::new()));
    let all = "d1; d2; 9 (deleted, shared)";
    assert_eq!(seen(&sources, 4), (123, all.into()));
}

#[test]
fn a_tenant_does_not_learn_the_name_of_another_tenants_disk() {
    let mut entries = [disk(1, 0, 0), disk(2, 1, 0)];
    entries[0].record.tenant = TenantId(2);
    let report = report(vec![lacking(1, 1)]);
    let sources = Sources::new(&report, &entries);
    assert_eq!(seen(&sources, 2).1, "a disk of another owner");
    let copies = sources.copies_of(VirtualDiskId(2), Audience::Operator);
    assert_eq!(copies.faulty_sources()[0].label, "d1");

    let kept = KeptCopies {
        is_for_clones: true,
        replication_factor: 3,
        placement: PlacementRule::Agnostic,
        data_centres: Vec::new(),
        clone: Some(VirtualDiskId(2)),
    };
    let warning = kept_warning(&entries[0].record, &kept, Some(&entries[1].record));
    assert!(warning.starts_with("d1 keeps 3 copies") && !warning.contains("d2"));
}
