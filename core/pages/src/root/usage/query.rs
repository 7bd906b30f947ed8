//! Answers a question on usage, from the records and from what is pending.

use hedgerow_env::TenantId;
use hedgerow_protocol::{TenantUsage, USAGE_PAGE_MAX, UsagePage, UsageQuery};

use super::{months, reports, samples};
use crate::root::tenancy::all_tenants;
use crate::state::{StateError, View};

/// The present and the deleted tenants that `query` asks for, by id and without their days.
fn tenants(view: &dyn View, query: &UsageQuery) -> Result<Vec<TenantUsage>, StateError> {
    let blank = |tenant: TenantId, name: String, is_deleted: bool| TenantUsage {
        tenant,
        name,
        is_deleted,
        days: Vec::new(),
    };
    let present = all_tenants(view)?.into_iter();
    let former = months::former_tenants(view)?.into_iter();
    let mut all = Vec::from_iter(present.map(|one| blank(one.tenant, one.name, false)));
    all.extend(former.map(|one| blank(one.tenant, one.name, true)));
    all.retain(|one| {
        one.tenant > query.after
            && query.owner.is_none_or(|owner| owner == one.tenant)
            && query.name.as_ref().is_none_or(|name| *name == one.name)
    });
    all.sort_by_key(|one| one.tenant);
    Ok(all)
}

pub(in crate::root) fn page(view: &dyn View, query: &UsageQuery) -> Result<UsagePage, StateError> {
    let (mut page, pending) = (UsagePage::default(), months::pending(view)?);
    let mut tenants = tenants(view, query)?;
    if tenants.len() > USAGE_PAGE_MAX {
        tenants.truncate(USAGE_PAGE_MAX);
        page.next = tenants.last().map(|last| last.tenant);
    }
    for mut usage in tenants {
        usage.days = months::read(view, (usage.tenant, query.first.month()), &pending)?.days;
        (usage.days).retain(|(day, _)| (query.first..=query.last).contains(day));
        if query.is_summed && !usage.days.is_empty() {
            let sum = usage.days.iter().map(|(_, amounts)| *amounts).sum();
            usage.days = vec![(query.first, sum)];
        }
        if !usage.is_deleted || !usage.days.is_empty() || query.name.is_some() {
            page.tenants.push(usage);
        }
    }
    (page.gaps, page.reported) = reports::coverage(view, query.now)?;
    if let Some(samples) = samples::read(view)? {
        page.gaps.extend(samples::gaps(&samples, query.now));
        page.sampled = (samples.first.0 > 0).then_some((samples.first, samples.newest));
    }
    (page.gaps).retain(|gap| gap.from < query.last.end() && gap.to >= query.first.start());
    page.gaps.sort_by_key(|gap| gap.from);
    Ok(page)
}
