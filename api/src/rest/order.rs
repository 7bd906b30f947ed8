//! Lists that are filtered by health or sorted by more than names.
//!
//! The root pages by name and knows no health, so such a list reads every disk for each page.
//! A node makes one of them at a time, which bounds their memory.

use hedgerow_admin::{AdminClient, AdminError, DiskDetails, DiskFilter, Health};
use hedgerow_protocol::DISK_PAGE_MAX;
use serde::Deserialize;
use utoipa::ToSchema;

/// The order of a list.
#[derive(Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Sort {
    #[default]
    Name,
    /// The worst first.
    Health,
    /// The most data first.
    Used,
}

/// Which health an item must have.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum HealthFilter {
    Ok,
    Degraded,
    Critical,
    /// Anything but `ok`, also where it is not known.
    Unhealthy,
}

impl Sort {
    /// The key of an item, for a cursor.
    pub(super) fn key(self, name: &str, health: Option<Health>, used_bytes: u64) -> String {
        match self {
            Self::Name => name.into(),
            Self::Health => {
                let order = [Some(Health::Critical), Some(Health::Degraded), None];
                format!(
                    "{}{name}",
                    order
                        .iter()
                        .position(|it| *it == health)
                        .unwrap_or(order.len())
                )
            }
            Self::Used => format!("{:016x}{name}", !used_bytes),
        }
    }
}

impl HealthFilter {
    pub(super) fn admits(self, health: Option<Health>) -> bool {
        match self {
            Self::Ok => health == Some(Health::Ok),
            Self::Degraded => health == Some(Health::Degraded),
            Self::Critical => health == Some(Health::Critical),
            Self::Unhealthy => health != Some(Health::Ok),
        }
    }
}

pub(super) async fn all_disks(
    client: &AdminClient,
    search: Option<String>,
    tenant: Option<String>,
) -> Result<Vec<DiskDetails>, AdminError> {
    let mut filter = DiskFilter {
        after: None,
        limit: Some(DISK_PAGE_MAX),
        search,
        tenant,
    };
    let mut disks = Vec::new();
    loop {
        let page = client.page_disks(filter.clone()).await?;
        disks.extend(page.disks);
        filter.after = page.next;
        if filter.after.is_none() {
            return Ok(disks);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_and_the_largest_come_first() {
        let items = [
            ("a", Some(Health::Ok), 16),
            ("b", None, 1 << 40),
            ("c", Some(Health::Critical), 9),
        ];
        let order = |sort: Sort| {
            let mut items = items;
            items.sort_by_key(|(name, health, used)| sort.key(name, *health, *used));
            items.map(|(name, ..)| name).concat()
        };
        assert_eq!(
            [Sort::Name, Sort::Health, Sort::Used].map(order),
            ["abc", "cba", "bac"]
        );
    }
}
