//! Which holds and protections a tenant has set itself, and so may lift. Feature level 25.
//!
//! Invariants: a guard without a mark is the provider's; a mark names its tenant, so it gives the
//! next owner nothing; setting a guard again never turns the provider's into the tenant's.

use hedgerow_env::TenantId;

use crate::{Extensions, HOLDS_MAX, SnapshotRecord};

/// The field of a [`SnapshotRecord`] that says which holds a tenant has set: 8 bytes, little-endian.
/// The upper half is the tenant, and bit `n` of the lower half stands for hold `n`.
pub const TAG_TENANT_HOLDS: u16 = 375;
/// The field of a disk's options, report and policy change that names the tenant that has protected
/// it: 8 bytes, little-endian.
pub const TAG_PROTECTED_BY: u16 = 376;

const _: () = assert!(HOLDS_MAX <= u32::BITS as usize, "each hold has a bit");

impl SnapshotRecord {
    /// The tenant that has set `hold`; `None` if the provider has, or if there is no such hold.
    #[must_use]
    pub fn hold_set_by(&self, hold: &str) -> Option<TenantId> {
        let mark = self.extensions.number(TAG_TENANT_HOLDS)?;
        let position = (self.holds.iter().take(HOLDS_MAX)).position(|known| known == hold)?;
        let tenant = TenantId(u32::try_from(mark >> u32::BITS).ok()?);
        (mark & (1 << position) != 0).then_some(tenant)
    }

    /// The holds that `tenant` has not set, and so may neither release nor force.
    pub fn provider_holds(&self, tenant: TenantId) -> impl Iterator<Item = &str> {
        let holds = self.holds.iter().map(String::as_str);
        holds.filter(move |hold| self.hold_set_by(hold) != Some(tenant))
    }

    /// Adds or removes `hold` for `tenant`, or for the provider. The caller checks that it may, and
    /// that there is room.
    pub fn set_hold(&mut self, hold: &str, is_held: bool, tenant: Option<TenantId>) {
        let is_known = self.holds.iter().any(|known| known == hold);
        let setter = tenant.filter(|_| !is_known || self.hold_set_by(hold) == tenant);
        let others = self.holds.iter().filter(|known| *known != hold);
        let mut holds = Vec::from_iter(others.map(|one| (one.clone(), self.hold_set_by(one))));
        if is_held {
            holds.push((hold.to_owned(), setter));
        }
        holds.sort();
        // The marks of a former owner give way to those of the present one.
        let marked = tenant.or_else(|| holds.iter().find_map(|(_, setter)| *setter));
        let bits = (holds.iter().zip(0..u32::BITS))
            .filter(|((_, setter), _)| setter.is_some() && *setter == marked)
            .fold(0_u64, |bits, (_, position)| bits | (1 << position));
        match marked.filter(|_| bits != 0) {
            Some(TenantId(tenant)) => {
                let mark = (u64::from(tenant) << u32::BITS) | bits;
                self.extensions.set_number(TAG_TENANT_HOLDS, mark);
            }
            None => self.extensions.remove(TAG_TENANT_HOLDS),
        }
        self.holds = holds.into_iter().map(|(hold, _)| hold).collect();
    }
}

impl Extensions {
    /// The tenant that has protected the disk; `None` if the provider has, or nobody.
    #[must_use]
    pub fn protected_by(&self) -> Option<TenantId> {
        let tenant = self.number(TAG_PROTECTED_BY)?;
        u32::try_from(tenant).ok().map(TenantId)
    }

    /// Sets [`Extensions::protected_by`].
    pub fn set_protected_by(&mut self, tenant: Option<TenantId>) {
        match tenant {
            Some(tenant) => self.set_number(TAG_PROTECTED_BY, tenant.0.into()),
            None => self.remove(TAG_PROTECTED_BY),
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{VirtualDiskId, WallTime, WriterId};

    use super::*;
    use crate::SnapshotId;

    const ACME: TenantId = TenantId(1);
    const BETA: TenantId = TenantId(u32::MAX);

    fn held(holds: &[(&str, Option<TenantId>)]) -> SnapshotRecord {
        let mut snapshot = SnapshotRecord {
            id: SnapshotId {
                disk: VirtualDiskId(1),
                watermark: WriterId(1),
            },
            name: "daily".into(),
            nonce: 1,
            size_bytes: 512,
            created: WallTime(0),
            expires: None,
            is_scheduled: false,
            description: String::new(),
            holds: Vec::new(),
            clones: 0,
            is_deleted: false,
            extensions: Extensions::default(),
        };
        for (hold, tenant) in holds {
            snapshot.set_hold(hold, true, *tenant);
        }
        snapshot
    }

    fn providers(snapshot: &SnapshotRecord, tenant: TenantId) -> Vec<&str> {
        snapshot.provider_holds(tenant).collect()
    }

    #[test]
    fn a_mark_stays_with_its_hold_while_others_come_and_go() {
        let mut snapshot = held(&[("m", Some(ACME)), ("a", None), ("z", None)]);
        assert_eq!(providers(&snapshot, ACME), ["a", "z"]);
        snapshot.set_hold("a", false, None);
        assert_eq!(providers(&snapshot, ACME), ["z"]);
        snapshot.set_hold("m", false, Some(ACME));
        assert_eq!(snapshot, held(&[("z", None)]));
    }

    #[test]
    fn a_hold_that_both_have_set_is_the_providers() {
        for order in [[None, Some(ACME)], [Some(ACME), None]] {
            let snapshot = held(&order.map(|tenant| ("legal", tenant)));
            assert_eq!(providers(&snapshot, ACME), ["legal"]);
        }
        let twice = held(&[("own", Some(ACME)), ("own", Some(ACME))]);
        assert_eq!(twice.hold_set_by("own"), Some(ACME));
    }

    #[test]
    fn the_next_owner_gets_no_hold_of_the_former() {
        let snapshot = held(&[("a", Some(ACME)), ("a", Some(BETA)), ("b", Some(BETA))]);
        assert_eq!(providers(&snapshot, BETA), ["a"]);
    }
}
