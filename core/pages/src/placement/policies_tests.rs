//! The rules of inherited and shared data, for families of disks.

use hedgerow_env::{FamilyId, Generation, TenantId};
use hedgerow_protocol::PlacementRule::{self, Agnostic, DataCentreAware, RackAware};
use hedgerow_protocol::{DiskRecord, Policy, Residence};

use super::*;

/// A live disk; the parent 0 is none.
fn disk(id: u64, parent: u64, replication_factor: u8) -> DiskEntry {
    let mut entry = DiskEntry::from(DiskRecord {
        disk: VirtualDiskId(id),
        family: FamilyId(1),
        name: format!("d{id}"),
        size_bytes: 1 << 30,
        container_bytes: 1 << 30,
        policy: Policy {
            replication_factor,
            placement: Agnostic,
            ..Policy::default()
        },
        layers: Vec::new(),
        generation: Generation(1),
        attachments: Vec::new(),
        state: DiskState::Ready,
        tenant: TenantId(0),
        qos_class: 0,
        description: String::new(),
    });
    if parent > 0 {
        entry.set_parent_disk(VirtualDiskId(parent));
    }
    entry
}

fn deleted(mut entry: DiskEntry) -> DiskEntry {
    entry.record.state = DiskState::Deleting;
    entry
}

fn spread(mut entry: DiskEntry, placement: PlacementRule, sites: &str) -> DiskEntry {
    entry.record.policy.placement = placement;
    let sites: Vec<String> = sites.split_whitespace().map(String::from).collect();
    entry.options.set_data_centres(&sites);
    entry
}

fn in_domain(mut entry: DiskEntry, domain: u64) -> DiskEntry {
    entry.options.set_dedup_domain(domain);
    entry
}

fn policies(entries: &[DiskEntry]) -> Policies {
    Policies::new(&ClusterState::default(), entries)
}

/// Of the containers of disks 1 to 3; 0 where nothing is asked.
fn factors(entries: &[DiskEntry]) -> [u8; 3] {
    let policies = policies(entries);
    [1, 2, 3].map(|id| {
        let rules = policies.rules(VirtualDiskId(id), None);
        rules.map_or(0, |rules| rules.policy.replication_factor)
    })
}

#[test]
fn each_ancestor_has_the_copies_of_its_most_demanding_live_reader() {
    let chain = |a, b, c| [disk(1, 0, a), disk(2, 1, b), disk(3, 2, c)];
    assert_eq!(factors(&chain(1, 2, 3)), [3, 3, 3]);
    assert_eq!(factors(&chain(5, 1, 2)), [5, 2, 2]);
    assert_eq!(factors(&chain(1, 3, 1)), [3, 3, 1]);
    let siblings = [disk(1, 0, 1), disk(2, 1, 3), disk(3, 1, 2)];
    assert_eq!(factors(&siblings), [3, 3, 2]);

    let [a, b, c] = chain(5, 4, 2);
    let (a, b) = (deleted(a), deleted(b));
    assert_eq!(factors(&[c, a.clone(), b.clone()]), [2, 2, 2]);
    assert_eq!(factors(&[a, b]), [0, 0, 0], "nobody reads them");
}

#[test]
fn only_a_reader_that_asks_for_more_widens_the_data_centres() {
    let check = |parent: DiskEntry, clone: DiskEntry, expected: (u8, PlacementRule, &str)| {
        let policies = policies(&[clone, parent]);
        let rules = policies.rules(VirtualDiskId(1), None).unwrap();
        let (policy, sites) = (&rules.policy, rules.data_centres.join(" "));
        let found = (policy.replication_factor, policy.placement, &*sites);
        assert_eq!(found, expected);
    };
    let parent = |rule, sites| spread(disk(1, 0, 3), rule, sites);
    let clone = |copies, rule, sites| spread(disk(2, 1, copies), rule, sites);
    let (rack, site) = (RackAware, DataCentreAware);
    check(parent(rack, "a"), clone(3, Agnostic, ""), (3, rack, "a"));
    check(parent(rack, "a"), clone(3, rack, "b"), (3, rack, "a"));
    check(parent(rack, "a"), clone(5, rack, "b"), (5, rack, "a b"));
    check(parent(rack, "a"), clone(2, site, ""), (3, site, ""));
    check(parent(Agnostic, ""), clone(2, rack, "b"), (3, rack, ""));
    check(parent(site, "a"), clone(3, site, "b c"), (3, site, "a b c"));
    let gone = deleted(parent(site, "a c"));
    check(gone, clone(2, rack, "b"), (2, rack, "b"));
}

#[test]
fn a_parent_keeps_its_residence_until_it_is_deleted() {
    let mut parent = disk(1, 0, 1);
    parent.record.policy.residence = Residence::Flash;
    let residence = |parent| {
        let policies = policies(&[disk(2, 1, 3), parent]);
        let rules = policies.rules(VirtualDiskId(1), None).unwrap();
        rules.policy.residence
    };
    assert_eq!(residence(parent.clone()), Residence::Flash);
    assert_eq!(residence(deleted(parent)), Residence::Hdd);
}

#[test]
fn a_clone_in_another_domain_protects_what_its_parent_refers_to() {
    let (lender, domain) = (VirtualDiskId(1), Some(DomainId(1)));
    let policies = policies(&[
        in_domain(disk(1, 0, 2), 1),
        in_domain(disk(2, 0, 2), 1),
        in_domain(disk(3, 2, 4), 3),
    ]);
    let factor = |pinned| {
        let rules = policies.rules(lender, pinned).unwrap();
        rules.policy.replication_factor
    };
    assert_eq!((factor(None), factor(domain)), (2, 4));
    assert_eq!(policies.kept(lender, None), None);
    assert!(!policies.kept(lender, domain).unwrap().is_for_clones);
}

#[test]
fn the_most_demanding_of_ten_thousand_clones_is_named() {
    let mut entries = vec![disk(1, 0, 1)];
    entries.extend((2..10_002).map(|id| disk(id, 1, if id == 77 { 3 } else { 2 })));
    let policies = policies(&entries);
    let kept = policies.kept(VirtualDiskId(1), None).unwrap();
    assert_eq!(
        (kept.replication_factor, kept.clone),
        (3, Some(VirtualDiskId(77)))
    );
    assert_eq!(policies.kept(VirtualDiskId(2), None), None);
}

#[test]
fn a_disk_in_the_trash_keeps_its_copies_and_those_of_what_it_inherits() {
    let mut clone = disk(2, 1, 3);
    clone.record.state = DiskState::Trashed;
    assert_eq!(factors(&[disk(1, 0, 1), clone]), [3, 3, 0]);
}
