//! The record of each tenant and month, the amounts that wait for it, and deleted tenants' names.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{NodeId, TenantId, WallTime};
use hedgerow_protocol::{Amounts, Day, PendingUsage, USAGE_MONTHS_KEPT, UsageMonth, encode};

use super::{FORMER_TENANT, MONTH, PENDING, WRITTEN};
use crate::fields::{Put, Take};
use crate::root::{keys, tables};
use crate::state::{StateError, Update, View};

/// Records that one command deletes. The rest follow an hour later.
const EXPIRED_MAX: usize = 4096;

/// Amounts by tenant and day.
pub(super) type Sums = BTreeMap<(TenantId, Day), Amounts>;

fn month_key(month: u64, tenant: TenantId) -> Vec<u8> {
    Put::new(MONTH).u64(month).u32(tenant.0).done()
}

fn former_key(tenant: TenantId) -> Vec<u8> {
    Put::new(FORMER_TENANT).u32(tenant.0).done()
}

fn add_to(sums: &mut Sums, parts: impl IntoIterator<Item = (TenantId, Day, Amounts)>) {
    for (tenant, day, amounts) in parts {
        *sums.entry((tenant, day)).or_default() += amounts;
    }
}

/// Whether what happened at `time` is no longer kept `now`.
pub(super) fn has_expired(time: WallTime, now: WallTime) -> bool {
    time.months() + USAGE_MONTHS_KEPT < now.months()
}

/// Adds to the row of `node`, or to that of storage.
pub(super) fn add_pending(
    state: &mut dyn Update,
    node: Option<NodeId>,
    amounts: Vec<(TenantId, Day, Amounts)>,
) -> Result<(), StateError> {
    if amounts.is_empty() {
        return Ok(());
    }
    let key = node.map_or(Put::new(PENDING), |node| Put::new(PENDING).u64(node.0));
    let (key, mut sums) = (key.done(), Sums::new());
    let PendingUsage(before) = tables::read(state, &key)?.unwrap_or_default();
    add_to(&mut sums, before.into_iter().chain(amounts));
    let row = (sums.into_iter()).map(|((tenant, day), amounts)| (tenant, day, amounts));
    state.put(&key, &encode(&PendingUsage(row.collect())))
}

/// All that is not in the records yet.
pub(super) fn pending(view: &dyn View) -> Result<Sums, StateError> {
    let mut sums = Sums::new();
    for (_, row) in tables::rows(view, &keys::kind(PENDING))? {
        add_to(&mut sums, tables::read_value::<PendingUsage>(&row)?.0);
    }
    Ok(sums)
}

/// The record of `tenant` for `month`, with what `pending` has for it.
pub(super) fn read(
    view: &dyn View,
    (tenant, month): (TenantId, u64),
    pending: &Sums,
) -> Result<UsageMonth, StateError> {
    let mut record: UsageMonth = tables::read(view, &month_key(month, tenant))?.unwrap_or_default();
    let mut days = BTreeMap::from_iter(record.days);
    for ((_, day), amounts) in pending.range((tenant, Day(0))..=(tenant, Day(u32::MAX))) {
        if day.month() == month {
            *days.entry(*day).or_default() += *amounts;
        }
    }
    record.days = days.into_iter().collect();
    Ok(record)
}

/// Moves what is pending into the records, if they were written more than `period` from `now`.
/// Returns whether it has.
pub(super) fn write_if_due(
    state: &mut dyn Update,
    now: WallTime,
    period: Duration,
) -> Result<bool, StateError> {
    let written = tables::read_number(state, &keys::kind(WRITTEN))?;
    if written.is_some_and(|written| Duration::from_millis(written.abs_diff(now.0)) < period) {
        return Ok(false);
    }
    let pending = pending(state)?;
    let mut months = Vec::from_iter(pending.keys().map(|(tenant, day)| (*tenant, day.month())));
    months.dedup();
    for (tenant, month) in months {
        let record = read(state, (tenant, month), &pending)?;
        state.put(&month_key(month, tenant), &encode(&record))?;
    }
    for (key, _) in tables::rows(state, &keys::kind(PENDING))? {
        state.delete(&key)?;
    }
    tables::write_number(state, &keys::kind(WRITTEN), now.0)?;
    Ok(true)
}

/// A deleted tenant.
pub(super) struct FormerTenant {
    pub(super) tenant: TenantId,
    pub(super) name: String,
    /// The month of its deletion; 0 until a sample has told the time.
    month: u64,
}

impl FormerTenant {
    fn write(&self, state: &mut dyn Update) -> Result<(), StateError> {
        let row = Put::value().u64(self.month).bytes(self.name.as_bytes());
        state.put(&former_key(self.tenant), &row.done())
    }
}

/// Keeps the name of a tenant that is being deleted for as long as its usage.
pub(in crate::root) fn remember_tenant(
    state: &mut dyn Update,
    tenant: TenantId,
    name: String,
) -> Result<(), StateError> {
    let month = 0;
    FormerTenant {
        tenant,
        name,
        month,
    }
    .write(state)
}

pub(super) fn former_tenants(view: &dyn View) -> Result<Vec<FormerTenant>, StateError> {
    let rows = tables::rows(view, &keys::kind(FORMER_TENANT))?.into_iter();
    rows.map(|(key, row)| {
        let month = Take::new(&row, "former tenant").u64()?;
        Ok(FormerTenant {
            tenant: TenantId(Take::new(&key[1..], "key of a former tenant").u32()?),
            name: String::from_utf8_lossy(&row[size_of::<u64>()..]).into_owned(),
            month,
        })
    })
    .collect()
}

/// The months that have records, in order.
fn recorded(view: &dyn View) -> Result<Vec<u64>, StateError> {
    let (mut months, mut next) = (Vec::new(), 0);
    let end = keys::kind(MONTH + 1);
    while let Some((key, _)) = view.scan(&month_key(next, TenantId(0)), &end, 1)?.pop() {
        let month = Take::new(&key[1..], "key of a month's usage").u64()?;
        months.push(month);
        next = month + 1;
    }
    Ok(months)
}

/// Deletes the records and the names that are no longer kept. A month goes only once enough later
/// ones have records, so that a clock that is far ahead deletes none.
pub(super) fn expire(state: &mut dyn Update, now: WallTime) -> Result<(), StateError> {
    let newest = recorded(state)?
        .into_iter()
        .rev()
        .zip(0..=USAGE_MONTHS_KEPT);
    let kept = newest.map(|(month, _)| month);
    let oldest = kept.fold(now.months().saturating_sub(USAGE_MONTHS_KEPT), u64::min);
    let (from, to) = (keys::kind(MONTH), month_key(oldest, TenantId(0)));
    for (key, _) in state.scan(&from, &to, EXPIRED_MAX)? {
        state.delete(&key)?;
    }
    for mut former in former_tenants(state)? {
        if former.month == 0 {
            former.month = now.months();
            former.write(state)?;
        } else if former.month < oldest {
            state.delete(&former_key(former.tenant))?;
        }
    }
    Ok(())
}
