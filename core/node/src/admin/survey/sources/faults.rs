//! [`Sources`]: the state of all the data that a disk reads, from the shards' reports on the disks
//! that wrote it. Pure.
//!
//! Invariants: a container counts once for each reader; a reader's `in_flight_bytes` and
//! `misplaced_bytes` stay its own, since clients sum them over all disks; one reader costs its
//! chain, however many disks share its parent or domain.
//! Does not: count an ancestor's stalled containers. A clone writes only to its own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_pages::ReadGraph;
use hedgerow_protocol::{
    CodedUsage, DiskEntry, DiskRecord, DiskReplication, DiskState, FaultySource, ReplicationReport,
    Shortfall,
};

/// Sources that a disk's report names. Its figures include the others.
const SOURCES_MAX: usize = 4;

/// Who gets a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    /// Reads the status of all disks, which has room for only the worst source of each.
    Operator,
    /// May be the disk's tenant, who must not learn the names of other tenants' disks.
    Owner,
}

/// What the shards say of one disk's own containers.
#[derive(Debug, Clone, Copy, Default)]
struct Written {
    all: Shortfall,
    /// Of those that have pins, and their domain.
    lent: Option<(u64, Shortfall)>,
    has_references: bool,
}

/// The containers with pins of one domain.
#[derive(Debug, Default)]
struct Lent {
    sum: Shortfall,
    /// By disk, worst first.
    faulty: Vec<(VirtualDiskId, Shortfall)>,
}

pub(super) struct Sources<'a> {
    report: &'a ReplicationReport,
    graph: ReadGraph,
    entries: BTreeMap<VirtualDiskId, &'a DiskEntry>,
    written: BTreeMap<VirtualDiskId, Written>,
    domains: BTreeMap<u64, Lent>,
    /// The disks that have pins on data without a live copy. If they are not known, every disk that
    /// refers to a domain lacks such data.
    pub(super) borrowers: Option<BTreeSet<VirtualDiskId>>,
}

/// The shortfall of a disk's own containers, without the copies that are in flight.
pub(super) fn shortfall(copies: &DiskReplication) -> Shortfall {
    Shortfall {
        under_replicated_bytes: (copies.under_replicated_bytes)
            .saturating_sub(copies.in_flight_bytes),
        misplaced_bytes: copies.misplaced_bytes,
        unavailable_bytes: copies.unavailable_bytes,
        blocked_containers: copies.blocked_containers,
    }
}

fn worst_first(shortfall: &Shortfall) -> Reverse<(u64, u64)> {
    Reverse((
        shortfall.unavailable_bytes,
        shortfall.under_replicated_bytes,
    ))
}

/// Whether the tenant of `reader` may learn the name of `other`. Only operators see a disk that has
/// no tenant.
pub(super) fn may_name(reader: &DiskRecord, other: &DiskRecord) -> bool {
    reader.tenant == TenantId(0) || reader.tenant == other.tenant
}

impl<'a> Sources<'a> {
    /// `entries` has the disks that will be asked about, and their ancestors.
    pub(super) fn new(
        report: &'a ReplicationReport,
        entries: impl IntoIterator<Item = &'a DiskEntry> + Clone,
    ) -> Self {
        let (mut written, mut domains) = (BTreeMap::new(), BTreeMap::<u64, Lent>::new());
        for copies in &report.disks {
            let (all, shared) = (shortfall(copies), copies.shared());
            // The shards do not say which of the copies in flight have pins.
            let lent = shared.lent.combine(all, u64::min);
            if let Some(domain) = copies.lent_to() {
                let domain = domains.entry(domain).or_default();
                domain.sum = domain.sum.combine(lent, u64::saturating_add);
                (domain.faulty).extend(lent.is_fault().then_some((copies.disk, lent)));
            }
            let one = Written {
                all,
                lent: copies.lent_to().map(|domain| (domain, lent)),
                has_references: shared.has_references,
            };
            written.insert(copies.disk, one);
        }
        for domain in domains.values_mut() {
            domain.faulty.sort_by_key(|(_, lent)| worst_first(lent));
        }
        let known = entries.clone().into_iter();
        Self {
            report,
            entries: known.map(|entry| (entry.record.disk, entry)).collect(),
            graph: ReadGraph::new(entries),
            written,
            domains,
            borrowers: None,
        }
    }

    /// The copies of everything that `disk` reads.
    pub(super) fn copies_of(&self, disk: VirtualDiskId, audience: Audience) -> DiskReplication {
        let mut copies = self.report.disk(disk);
        let (sum, mut faulty) = self.of_others(disk);
        if !sum.is_fault() || active(Mutant::InheritedFaultsHidden) {
            return copies;
        }
        copies.under_replicated_bytes += sum.under_replicated_bytes;
        copies.unavailable_bytes += sum.unavailable_bytes;
        copies.blocked_containers += sum.blocked_containers;
        for (source, ..) in faulty.iter().filter(|(_, is_ancestor, _)| *is_ancestor) {
            copies.add_corrupt_bytes(self.report.disk(*source).corrupt_bytes());
        }
        faulty.sort_by_key(|(.., shortfall)| worst_first(shortfall));
        let mut blocked = faulty.iter().filter(|one| one.2.blocked_containers > 0);
        copies.blocked_reason = copies.blocked_reason.or_else(|| {
            let (source, ..) = *blocked.next()?;
            let label = self.label(disk, source, audience);
            let reason = self.report.disk(source).blocked_reason?;
            Some(format!("data of {label}: {reason}"))
        });
        faulty.truncate(match audience {
            Audience::Operator => 1,
            Audience::Owner => SOURCES_MAX,
        });
        let named = |(source, is_ancestor, shortfall)| FaultySource {
            label: self.label(disk, source, audience),
            is_ancestor,
            shortfall,
        };
        copies.set_faulty_sources(faulty.into_iter().map(named).collect());
        copies
    }

    /// [`Self::copies_of`] for the owner of `disk`. Inherited data also counts as waiting if the disk's
    /// policy decides its form: that of a deleted ancestor, and fragments that survive too few losses.
    pub(super) fn copies_and_conversions(&self, disk: VirtualDiskId) -> DiskReplication {
        let mut copies = self.copies_of(disk, Audience::Owner);
        let chain = self.graph.chain(disk);
        let mut chain = chain.filter_map(|(member, _)| self.entries.get(&member));
        let Some(own) = chain.next() else {
            return copies;
        };
        let losses = own.record.policy.losses_to_survive(own.options.erasure());
        for ancestor in chain {
            let theirs = self.report.disk(ancestor.record.disk);
            let (usage, mut part) = (theirs.coded().unwrap_or_default(), CodedUsage::default());
            if ancestor.record.state == DiskState::Deleting {
                (part.waiting_bytes, part.obstacle) = (usage.waiting_bytes, usage.obstacle);
            } else if (ancestor.options.erasure()).is_some_and(|it| it.scheme.parity() < losses) {
                part.waiting_bytes = usage.coded_bytes;
            }
            if part.waiting_bytes > 0 {
                copies.add_coded(part);
                copies.add_leftover_bytes(theirs.leftover_bytes());
            }
        }
        copies
    }

    /// The bytes that are to move of what `disk` reads and other disks wrote.
    pub(super) fn misplaced_elsewhere(&self, disk: VirtualDiskId) -> u64 {
        self.of_others(disk).0.misplaced_bytes
    }

    /// The shortfall of what other disks wrote, and the worst of those disks, each with whether it
    /// is an ancestor.
    fn of_others(&self, disk: VirtualDiskId) -> (Shortfall, Vec<(VirtualDiskId, bool, Shortfall)>) {
        let (mut sum, mut faulty) = (Shortfall::default(), Vec::new());
        let (mut chain, mut referred_to) = (BTreeMap::new(), BTreeSet::new());
        for (member, domain) in self.graph.chain(disk) {
            let written = self.written.get(&member).copied().unwrap_or_default();
            if member != disk {
                sum = sum.combine(written.all, u64::saturating_add);
                faulty.extend((written.all.is_fault()).then_some((member, true, written.all)));
            }
            let refers = written.has_references;
            referred_to.extend(domain.filter(|_| refers).map(|domain| domain.0));
            chain.insert(member, written.lent);
        }
        let borrows = |disks: &BTreeSet<VirtualDiskId>| chain.keys().any(|it| disks.contains(it));
        let is_borrower = self.borrowers.as_ref().is_none_or(borrows);
        let as_read = |lent: Shortfall| Shortfall {
            unavailable_bytes: lent.unavailable_bytes * u64::from(is_borrower),
            ..lent
        };
        for id in referred_to {
            let Some(domain) = self.domains.get(&id) else {
                continue;
            };
            let counted = chain.values().flatten().filter(|lent| lent.0 == id);
            let others = counted.fold(domain.sum, |left, (_, lent)| {
                left.combine(*lent, u64::saturating_sub)
            });
            sum = sum.combine(as_read(others), u64::saturating_add);
            let lenders = domain.faulty.iter();
            let lenders = lenders.filter(|(lender, _)| !chain.contains_key(lender));
            let lenders = lenders.map(|(lender, lent)| (*lender, false, as_read(*lent)));
            faulty.extend(lenders.filter(|one| one.2.is_fault()).take(SOURCES_MAX));
        }
        (sum, faulty)
    }

    fn label(&self, reader: VirtualDiskId, source: VirtualDiskId, audience: Audience) -> String {
        let Some(DiskEntry { record, .. }) = self.entries.get(&source).copied() else {
            return orphan_label(source);
        };
        let reader = self.entries.get(&reader).map(|entry| &entry.record);
        match audience == Audience::Operator || reader.is_some_and(|one| may_name(one, record)) {
            true => record.label(),
            false => "a disk of another owner".into(),
        }
    }
}

/// How messages name a dropped disk whose data deduplicated disks still use.
pub(in crate::admin) fn orphan_label(disk: VirtualDiskId) -> String {
    format!("{} (deleted, shared)", disk.0)
}
