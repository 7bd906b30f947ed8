//! Checks the erasure coding of new disks, clones and drains against the cluster.
//!
//! Invariant: below feature level 19 the option is refused, as every older replica refuses it.
//! Does not: know how much is coded. The admin handler checks that copies would fit.

use hedgerow_protocol::{
    DiskOptions, DiskRecord, LEVEL_ERASURE, NewDisk, NodeRecord, Policy, RefusalKind, RootRefusal,
};

use super::sites::Sites;
use super::tables::{self, Stop, invalid};
use super::{options, policy, status};
use crate::state::View;

/// Checks a new disk's option against the feature level and the disk's policy.
pub(super) fn check_new(new: &NewDisk, committed: u16) -> Result<(), RootRefusal> {
    let needed = LEVEL_ERASURE;
    match new.options.erasure() {
        Some(_) if committed < needed => Err(RootRefusal::FeatureLevel { needed, committed }),
        Some(erasure) => erasure.check(&new.policy).map_err(invalid),
        None => Ok(()),
    }
}

/// Checks that the cluster can place the scheme of a disk with these settings.
pub(super) fn check_placeable(
    view: &dyn View,
    policy: &Policy,
    options: &DiskOptions,
) -> Result<(), Stop> {
    let Some(erasure) = options.erasure() else {
        return Ok(());
    };
    let sites = policy::read_sites(view)?;
    let checked = sites.check_scheme(erasure.scheme, policy.placement, &options.data_centres());
    checked.map_err(|reason| tables::invalid_case(view, RefusalKind::CANNOT_PLACE, reason))
}

/// A clone that is placed like its parent is not checked, so that a degraded cluster still makes it.
pub(super) fn check_clone(view: &dyn View, parent: &DiskRecord, new: &NewDisk) -> Result<(), Stop> {
    if new.options.erasure().is_none() {
        return Ok(());
    }
    let layout = |policy: &Policy, options: &DiskOptions| {
        let scheme = options.erasure().map(|it| it.scheme);
        (scheme, policy.placement, options.data_centres())
    };
    let inherited = layout(&parent.policy, &options::read(view, parent.disk)?.options);
    let options = policy::options_of_new(view, new)?;
    match layout(&new.policy, &options) == inherited {
        true => Ok(()),
        false => check_placeable(view, &new.policy, &options),
    }
}

/// Refuses to drain `node` if its fragments of some disk have nowhere to go.
pub(super) fn check_drain(
    view: &dyn View,
    node: &NodeRecord,
    disks: &[DiskRecord],
) -> Result<(), Stop> {
    if !node.keeps_data() || tables::feature_level(view)? < LEVEL_ERASURE {
        return Ok(());
    }
    let mut others = tables::nodes(view)?;
    others.retain(|other| other.node != node.node);
    let (before, after) = (
        policy::read_sites(view)?,
        Sites::new(others, &status::read(view)?),
    );
    for disk in disks {
        let options = options::read(view, disk.disk)?.options;
        let Some(scheme) = options.erasure().map(|it| it.scheme) else {
            continue;
        };
        let (rule, data_centres) = (disk.policy.placement, options.data_centres());
        let places = |sites: &Sites| sites.fragment_places(scheme, rule, &data_centres);
        if places(&after) < places(&before)
            && let Some(lack) = after.lack_for(scheme, rule, &data_centres)
        {
            let (node, disk) = (&node.name, &disk.name);
            let reason = format!(
                "{node} cannot drain, because of disk {disk}: without it, {lack}. Add a node \
                 first, or change the disk's scheme (CLI: `hedgerow disk set {disk} --erasure`)"
            );
            return Err(invalid(reason).into());
        }
    }
    Ok(())
}
