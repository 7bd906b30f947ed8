//! Combines a disk's present settings, its class and a request into its new settings.
//!
//! Invariants: what a request gives overrides the class; a tenant never raises a QoS limit.

use hedgerow_protocol::{
    AccessRules, ClassRecord, DiskEdit, Extensions, NodeRecord, Policy, PolicyChange, QosLimits,
    RefusalKind, Residence, ServicesEdit, TAG_EXPORTS, TAG_SECURE_EXPORTS, Topology,
};

use super::services;
use crate::control::AdminError;

/// The policy of a new disk.
pub(super) fn new_policy(edit: &DiskEdit, class: Option<&ClassRecord>) -> Policy {
    let base = class.map_or_else(Policy::of_new_disk, |class| class.policy.clone());
    Policy {
        clustered: edit.scsi().is_some_and(|scsi| scsi.is_clustered()),
        ..edit.services().applied_to(edit.policy.applied_to(base))
    }
}

/// The policy of a clone of a disk that has `parent`. A class changes neither its block size, nor
/// its deduplication, nor its cipher.
pub(super) fn clone_policy(
    edit: &DiskEdit,
    class: Option<&ClassRecord>,
    parent: &Policy,
) -> Result<Policy, AdminError> {
    let block_size = parent.block_size;
    if (edit.policy.block_size).is_some_and(|given| given != block_size) {
        return Err(AdminError::invalid(format!(
            "a clone has the block size of its parent, {block_size} bytes"
        )));
    }
    services::check_fixed(edit, class, parent)?;
    if asks_for_clustering(edit, parent) {
        return Err(AdminError::invalid(
            "a new clone is clustered only if its parent is: create the clone, and then run \
             `hedgerow disk set NAME --clustered`",
        ));
    }
    let base = Policy {
        block_size,
        deduplication: parent.deduplication,
        encryption: parent.encryption,
        clustered: parent.clustered,
        ..class.map_or(parent, |class| &class.policy).clone()
    };
    Ok(edit.services().applied_to(edit.policy.applied_to(base)))
}

/// A residence is only a preference, so a new disk may not get what its class promises.
pub(super) fn residence_warning(
    class: &ClassRecord,
    policy: &Policy,
    topology: &Topology,
) -> Option<String> {
    let keepers = topology.nodes.iter().filter(|node| node.keeps_data());
    let has_pool =
        |node: &&NodeRecord| (node.stores.iter()).any(|one| one.residence == policy.residence);
    let (nodes, copies) = (keepers.filter(has_pool).count(), policy.replication_factor);
    let residence = policy.residence.name();
    (nodes < usize::from(copies) && policy.residence != Residence::Auto).then(|| {
        format!(
            "this disk of class {} prefers {residence} pools, but {nodes} nodes have one for its \
             {copies} copies: the others go to the other kind of pool",
            class.name
        )
    })
}

/// What changes of the policy `present`. A class changes as little of it as of a clone's.
pub(super) fn policy_change(
    edit: &DiskEdit,
    class: Option<&ClassRecord>,
    present: &Policy,
) -> Result<PolicyChange, AdminError> {
    services::check_fixed(edit, class, present)?;
    let (given, class) = (&edit.policy, class.map(|class| &class.policy));
    if given.block_size.is_some() {
        return Err(AdminError::invalid(
            "the block size of a disk cannot change: create a new disk and copy the data",
        ));
    }
    let mut change = PolicyChange {
        replication_factor: (given.replication_factor).or(class.map(|c| c.replication_factor)),
        placement: given.placement.or(class.map(|c| c.placement)),
        residence: given.residence.or(class.map(|c| c.residence)),
        compression: given.compression.or(class.map(|c| c.compression)),
        description: edit.description.clone(),
        data_centres: edit.data_centres.clone(),
        protected: edit.protected,
        extensions: Extensions::default(),
    };
    let cache = edit.services().client_cache;
    let cache = cache.or(class.map(|class| class.client_cache));
    change.set_services(&ServicesEdit {
        client_cache: cache.filter(|cache| *cache != present.client_cache),
        ..ServicesEdit::default()
    });
    if asks_for_clustering(edit, present) {
        change.make_clustered();
    }
    Ok(change)
}

/// Whether `edit` asks for a clustered disk, and `present` is the policy of an ordinary one.
fn asks_for_clustering(edit: &DiskEdit, present: &Policy) -> bool {
    edit.scsi().is_some_and(|scsi| scsi.clustered) && !present.clustered
}

/// The rules of a disk that has `present`. For a tenant, the QoS limits must stay within the present
/// ones and those of the class.
pub(super) fn rules(
    edit: &DiskEdit,
    class: Option<&ClassRecord>,
    present: AccessRules,
    is_tenant: bool,
) -> Result<AccessRules, AdminError> {
    let ceilings: [QosLimits; 2] = [present.qos, class.map_or(present.qos, |class| class.qos)];
    let rules = edit.applied_to(AccessRules {
        qos: ceilings[1],
        ..present
    });
    // The root knows whether the disk is a share, and refuses what only the other kind may have.
    let has = |tag| rules.extensions.get(tag).is_some();
    let checked = match edit.share().is_some() || has(TAG_EXPORTS) || has(TAG_SECURE_EXPORTS) {
        true => rules.check_for_share(),
        false => rules.check(),
    };
    checked.map_err(AdminError::invalid)?;
    if is_tenant && !ceilings.iter().all(|ceiling| rules.qos.is_within(ceiling)) {
        let text = "a tenant cannot raise or remove the QoS limits of a disk or of its class";
        return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text.into()));
    }
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::{DiskChap, Edit, PlacementRule};

    use super::*;

    fn limits(iops: Option<u64>) -> QosLimits {
        QosLimits {
            iops,
            bytes_per_second: None,
        }
    }

    /// The IOPS limit of a disk that has `present` after a request with a class and a limit.
    fn iops(
        present: Option<u64>,
        class: Option<Option<u64>>,
        given: Edit<u64>,
        is_tenant: bool,
    ) -> Result<Option<u64>, RefusalKind> {
        let mut edit = DiskEdit::default();
        edit.qos.iops = given;
        let class = class.map(|iops| ClassRecord {
            qos: limits(iops),
            ..ClassRecord::default()
        });
        let present = AccessRules {
            qos: limits(present),
            ..AccessRules::default()
        };
        match rules(&edit, class.as_ref(), present, is_tenant) {
            Ok(rules) => Ok(rules.qos.iops),
            Err(AdminError::Refused(kind, _)) => Err(kind),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_tenant_lowers_a_limit_but_never_raises_it() {
        for (present, class, given, raised) in [
            (Some(100), None, Edit::Set(101), Some(101)),
            (Some(100), None, Edit::Clear, None),
            (Some(100), Some(None), Edit::Keep, None),
            (None, Some(Some(100)), Edit::Clear, None),
            (None, Some(Some(100)), Edit::Set(200), Some(200)),
        ] {
            assert_eq!(iops(present, class, given.clone(), false), Ok(raised));
            let refused = Err(RefusalKind::FORBIDDEN);
            assert_eq!(iops(present, class, given, true), refused);
        }
        assert_eq!(iops(Some(100), None, Edit::Set(50), true), Ok(Some(50)));
        assert_eq!(iops(Some(100), None, Edit::Keep, true), Ok(Some(100)));
        assert_eq!(iops(None, Some(Some(70)), Edit::Keep, true), Ok(Some(70)));
    }

    #[test]
    fn what_is_given_overrides_the_class() {
        let silver = ClassRecord::built_in_named("silver");
        let mut edit = DiskEdit::default();
        edit.policy.replication_factor = Some(2);
        let policy = new_policy(&edit, silver.as_ref());
        assert_eq!((policy.replication_factor, policy.compression), (2, true));
        let change = policy_change(&edit, silver.as_ref(), &Policy::default()).unwrap();
        assert_eq!(change.services().client_cache, Some(true));
        assert_eq!(change.services().deduplication, None);
        assert_eq!(change.replication_factor, Some(2));
        assert_eq!(change.placement, Some(PlacementRule::RackAware));
        assert_eq!(policy_change(&edit, None, &policy).unwrap().placement, None);
    }

    #[test]
    fn turning_chap_off_turns_mutual_chap_off() {
        let chap = |secret: &str| {
            let (user, secret) = ("user".into(), secret.into());
            Some(DiskChap { user, secret })
        };
        let present = AccessRules {
            chap: chap("first-secret"),
            mutual_chap: chap("second-secret"),
            ..AccessRules::default()
        };
        let edit = DiskEdit {
            chap: Edit::Clear,
            ..DiskEdit::default()
        };
        let after = rules(&edit, None, present, true).unwrap();
        assert_eq!(after, AccessRules::default());
    }
}
