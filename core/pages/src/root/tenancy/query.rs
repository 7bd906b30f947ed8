//! Questions on tenants and pages of disks.
//!
//! Invariant: a page without a search reads only its own rows, however many disks there are.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    DISK_PAGE_MAX, DiskEntries, DiskLabels, DiskRange, DiskRecord, DiskState, Extensions,
    TenancyAnswer, TenancyQuery, TenantRecord, TenantReport,
};

use super::{quota, tenants};
use crate::fields::after_prefix;
use crate::root::{keys, listing, query, snapshots, tables, usage};
use crate::state::{Pair, StateError, View};

pub(in crate::root) fn answer(
    view: &dyn View,
    question: &TenancyQuery,
) -> Result<TenancyAnswer, StateError> {
    match question {
        TenancyQuery::Tenants => reports(view, tenants::listed(view, keys::TENANT_NAME)?, true),
        TenancyQuery::TenantByName(name) => reports(view, tenants::named(view, name)?, true),
        // Every request of a tenant asks this, so it walks no disks.
        TenancyQuery::TenantById(tenant) => reports(view, tenants::read(view, *tenant)?, false),
        TenancyQuery::DiskById(disk) => {
            let record = tables::disk(view, *disk)?;
            let ready = record.filter(|record| record.state == DiskState::Ready);
            only_page(view, ready.into_iter().collect())
        }
        TenancyQuery::DisksOf(tenant) => {
            let rows = tables::rows(view, &keys::tenant_disk(*tenant, ""))?;
            Ok(TenancyAnswer::Disks(records(view, &rows)?))
        }
        TenancyQuery::Page { range, tenant } => page(view, range, *tenant),
        TenancyQuery::EntriesUnless(known) => entries_since(view, *known, false),
        TenancyQuery::ChangesSince(known) => entries_since(view, *known, true),
        TenancyQuery::Usage(query) => Ok(TenancyAnswer::Usage(usage::page(view, query)?.into())),
        TenancyQuery::LastUses(table) => {
            usage::last_uses(view, *table).map(TenancyAnswer::LastUses)
        }
    }
}

/// What a node needs that has the list of the revision `known`: nothing, the changes, or all of it.
fn entries_since(
    view: &dyn View,
    known: u64,
    takes_changes: bool,
) -> Result<TenancyAnswer, StateError> {
    if listing::summary(view)?.is_some_and(|summary| summary.revision == known) {
        return Ok(TenancyAnswer::Unchanged);
    }
    if takes_changes && let Some(names) = crate::root::list_changes::since(view, known)? {
        let mut records = Vec::new();
        for name in &names {
            records.extend(query::disk_by_name(view, name)?);
        }
        let (names, entries) = (
            Vec::from_iter(names),
            query::polled_entries_of(view, records)?,
        );
        return Ok(TenancyAnswer::Changes { names, entries });
    }
    let entries = query::polled_entries_of(view, query::disks(view)?)?;
    Ok(TenancyAnswer::Page {
        total: entries.entries.len() as u64,
        entries,
        has_more: false,
    })
}

fn reports(
    view: &dyn View,
    records: impl IntoIterator<Item = TenantRecord>,
    with_schedules: bool,
) -> Result<TenancyAnswer, StateError> {
    let mut reports = Vec::new();
    for record in records {
        let tenant = record.tenant;
        let usage = quota::usage(view, tenant)?;
        let mut report = TenantReport {
            record,
            disks: usage.disks,
            provisioned_bytes: usage.bytes,
            extensions: Extensions::default(),
        };
        if let Some(bytes) = snapshots::quota::total_bytes(view, tenant)? {
            report.set_snapshot_bytes(bytes);
            if with_schedules {
                report.set_refused_schedules(&snapshots::quota::refused_schedules(view, tenant)?);
            }
        }
        reports.push(report);
    }
    Ok(TenancyAnswer::Tenants {
        tenants: reports,
        newest: tenants::newest(view)?,
    })
}

/// The disks that the rows of an index by name point to.
fn records(view: &dyn View, rows: &[Pair]) -> Result<Vec<DiskRecord>, StateError> {
    let mut found = Vec::with_capacity(rows.len());
    for (_, value) in rows {
        found.extend(tables::disk(view, VirtualDiskId(tables::number(value)?))?);
    }
    Ok(found)
}

fn only_page(view: &dyn View, records: Vec<DiskRecord>) -> Result<TenancyAnswer, StateError> {
    Ok(TenancyAnswer::Page {
        total: records.len() as u64,
        entries: query::entries_of(view, records)?,
        has_more: false,
    })
}

fn page(
    view: &dyn View,
    range: &DiskRange,
    tenant: Option<TenantId>,
) -> Result<TenancyAnswer, StateError> {
    let prefix = tenant.map_or_else(|| keys::name(""), |tenant| keys::tenant_disk(tenant, ""));
    let from = [&prefix, range.after.as_bytes(), &[0]].concat();
    let limit = range.limit.min(DISK_PAGE_MAX) as usize;
    let known_total = match tenant {
        _ if !range.search.is_empty() => None,
        Some(tenant) => Some(quota::usage(view, tenant)?.disks),
        None => listing::summary(view)?.map(|summary| summary.disks),
    };
    let (total, mut rows) = if let Some(total) = known_total {
        (total, view.scan(&from, &after_prefix(&prefix), limit + 1)?)
    } else {
        let mut rows = tables::rows(view, &prefix)?;
        rows.retain(|(key, _)| {
            String::from_utf8_lossy(&key[prefix.len()..]).contains(&range.search)
        });
        let total = rows.len() as u64;
        rows.retain(|(key, _)| *key >= from);
        (total, rows)
    };
    let has_more = rows.len() > limit;
    rows.truncate(limit);
    Ok(TenancyAnswer::Page {
        entries: query::entries_of(view, records(view, &rows)?)?,
        total,
        has_more,
    })
}

/// Adds owners with their terms, classes, rules, dedicated proxies and the revision to a list.
pub(in crate::root) fn fill(view: &dyn View, list: &mut DiskEntries) -> Result<(), StateError> {
    let mut owners = BTreeMap::from([(TenantId(0), (None, None))]);
    for entry in &mut list.entries {
        let tenancy = super::read(view, &entry.record)?;
        let (name, terms) = match owners.entry(tenancy.tenant) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let owner = tenants::read(view, tenancy.tenant)?;
                let terms = owner.as_ref().and_then(TenantRecord::owner_terms);
                unknown.insert((owner.map(|record| record.name), terms))
            }
        };
        terms.iter().for_each(|terms| entry.set_owner_terms(terms));
        entry.set_access_rules(&tenancy.rules);
        entry.set_labels(&DiskLabels {
            tenant: name.clone(),
            class: tenancy.class,
            extensions: Extensions::default(),
        });
    }
    list.set_dedicated_proxies(&tenants::dedicated_proxies(view)?);
    if let Some(summary) = listing::summary(view)? {
        list.set_revision(summary.revision);
    }
    Ok(())
}
