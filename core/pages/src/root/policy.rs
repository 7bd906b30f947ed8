//! `SetPolicy`, and the data centres of new disks.
//!
//! Invariants: nothing here has an effect below feature level 3; a change raises the policy index,
//! which tells shards and proxies to read the policy again; only a change that asks more of the
//! cluster is checked against it, so a degraded cluster still accepts the others.
//! Does not: move data, or raise the disk's generation. Clients stay attached.

use hedgerow_env::Scheme;
use hedgerow_protocol::{
    DiskOptions, DiskRecord, DiskState, Erasure, LEVEL_CORRUPTION, LEVEL_ERASURE,
    LEVEL_SAFE_DEFAULTS, LEVEL_SERVICES, LEVEL_SOLE_HOLDER, NewDisk, NodeRecord, OptionsRow,
    PlacementRule, PolicyChange, RefusalKind, RootOutcome, RootRefusal, ServicesEdit, SetPolicy,
    TAG_ERASURE_EDIT, TAG_MAKE_CLUSTERED, TAG_SERVICES, check_data_centre_names, encode,
};

use super::sites::{self, Sites};
use super::tables::{self, Stop, invalid};
use super::tenancy::quota;
use super::{disks, domains, keys, listing, options, sole_holder, status};
use crate::state::{StateError, Update, View};

/// Checks what can be checked of a change without the disk and the cluster.
///
/// # Errors
/// [`RootRefusal::Invalid`].
pub fn check_policy_change(change: &PolicyChange) -> Result<(), RootRefusal> {
    if *change == PolicyChange::default() {
        return Err(invalid("nothing to change: give at least one setting"));
    }
    // Below their level, `change` refuses these fields, as every older replica does here.
    let mut others = change.extensions.clone();
    if change.makes_clustered() {
        others.remove(TAG_MAKE_CLUSTERED);
    }
    let checked = ServicesEdit::check(&others);
    checked.map_err(|error| invalid(format!("policy change: {error}")))?;
    disks::check_description(change.description.as_deref().unwrap_or_default())?;
    check_data_centre_names(change.data_centres.as_deref().unwrap_or_default()).map_err(invalid)
}

/// `SetPolicy`.
pub(super) fn set(
    state: &mut dyn Update,
    index: u64,
    request: &SetPolicy,
) -> Result<RootOutcome, Stop> {
    check_policy_change(&request.change)?;
    change(state, index, request).map(RootOutcome::Disk)
}

/// Applies a change that is checked or empty, and raises the revision of the disk's options.
pub(super) fn change(
    state: &mut dyn Update,
    index: u64,
    request: &SetPolicy,
) -> Result<DiskRecord, Stop> {
    let change = &request.change;
    let before = disks::ready(state, request.disk)?;
    check_services(state, change, &before)?;
    let present = options::read(state, before.disk)?;
    let record = changed(&before, change);
    let former = present.options.data_centres();
    let protected = change.protected.unwrap_or(present.options.protected);
    let mut extensions = present.options.extensions.clone();
    extensions.apply_options(&change.extensions);
    if change.protected.is_some() && tables::feature_level(state)? >= LEVEL_SAFE_DEFAULTS {
        extensions.set_protected_by(change.extensions.protected_by());
    }
    let erasure = change.erasure().applied_to(present.options.erasure());
    let keeps_form = erasure == present.options.erasure()
        && extensions.has_options_of(&present.options.extensions);
    let revision = request.revision.saturating_add(1);
    if present.revision != request.revision {
        let named = change.data_centres.as_deref();
        let is_retry = present.revision == revision
            && record == before
            && keeps_form
            && protected == present.options.protected
            && extensions.protected_by() == present.options.extensions.protected_by()
            && named.is_none_or(|named| sorted(named) == former);
        if is_retry {
            return Ok(record);
        }
        let revision = present.revision;
        return Err(RootRefusal::OptionsChanged { revision }.into());
    }
    record.policy.check().map_err(invalid)?;
    let becomes_clustered = check_clustering(&before, &present.options, change)?;
    let (old, new) = ((&before, &present.options), (&record, erasure));
    let data_centres = decide(&read_sites(state)?, old, new, change).map_err(invalid)?;
    if record.policy.placement != before.policy.placement || data_centres != former {
        domains::check_alone(state, &before, "placement")?;
    }
    if text_bytes(&record, &data_centres) > text_bytes(&before, &former) {
        listing::check_room(state, 0)?;
        quota::check_share(state, record.tenant, 0)?;
    }

    if tables::feature_level(state)? >= LEVEL_CORRUPTION {
        Erasure::keep_delay(&mut extensions, present.options.erasure(), erasure);
    }
    let mut options = DiskOptions {
        protected,
        extensions,
        ..present.options
    };
    options.set_erasure(erasure);
    if data_centres != former {
        options.set_data_centres(&data_centres);
        options::check_accepted(&options)?;
    }
    let row = OptionsRow { revision, options };
    let is_changed = record.policy != before.policy || data_centres != former || !keeps_form;
    if is_changed {
        domains::remove(state, index, &before)?;
    }
    state.put(&keys::options(record.disk), &encode(&row))?;
    tables::write_disk(state, &record)?;
    quota::count_rows(state, &record)?;
    if becomes_clustered {
        sole_holder::adopt(state, &record)?;
    }
    if is_changed {
        domains::add(state, index, &record)?;
        status::touch_policies(state, index)?;
    }
    Ok(record)
}

/// The bytes that the description and the data centres take in the list of disks.
fn text_bytes(record: &DiskRecord, data_centres: &[String]) -> usize {
    record.description.len() + data_centres.iter().map(String::len).sum::<usize>()
}

/// Whether `change` makes the ordinary disk `before` clustered, or why that is refused.
fn check_clustering(
    before: &DiskRecord,
    options: &DiskOptions,
    change: &PolicyChange,
) -> Result<bool, RootRefusal> {
    if !change.makes_clustered() || before.policy.clustered {
        return Ok(false);
    }
    let name = &before.name;
    if !options.is_block() {
        return Err(invalid(format!(
            "{name} is not a block disk, so it cannot be clustered"
        )));
    }
    // The copy in the other cluster would stay ordinary, and serve only one node after a failover.
    if options.mirrored().is_some() {
        return Err(invalid(format!(
            "disk {name} cannot become clustered while it is a member of a mirror: take it out of \
             the mirror first"
        )));
    }
    Ok(true)
}

fn check_services(view: &dyn View, change: &PolicyChange, before: &DiskRecord) -> Result<(), Stop> {
    let level_of = |tag, level| change.extensions.get(tag).map(|_| level);
    let levels = [
        level_of(TAG_ERASURE_EDIT, LEVEL_ERASURE),
        level_of(TAG_SERVICES, LEVEL_SERVICES),
        level_of(TAG_MAKE_CLUSTERED, LEVEL_SOLE_HOLDER),
        change.extensions.asked_options_level(),
    ];
    let Some(needed) = levels.into_iter().flatten().max() else {
        return Ok(());
    };
    let committed = tables::feature_level(view)?;
    if committed < needed {
        return Err(RootRefusal::FeatureLevel { needed, committed }.into());
    }
    let kept = change.services().check_keeps(&before.policy);
    Ok(kept.map_err(invalid)?)
}

fn changed(before: &DiskRecord, change: &PolicyChange) -> DiskRecord {
    let mut record = before.clone();
    let policy = &mut record.policy;
    let copies = change.replication_factor;
    policy.replication_factor = copies.unwrap_or(policy.replication_factor);
    policy.placement = change.placement.unwrap_or(policy.placement);
    policy.residence = change.residence.unwrap_or(policy.residence);
    policy.compression = change.compression.unwrap_or(policy.compression);
    let cache = change.services().client_cache;
    policy.client_cache = cache.unwrap_or(policy.client_cache);
    policy.clustered |= change.makes_clustered();
    if let Some(description) = &change.description {
        record.description.clone_from(description);
    }
    record
}

/// The disk's data centres after the change, or why the cluster cannot satisfy it.
fn decide(
    sites: &Sites,
    (before, options): (&DiskRecord, &DiskOptions),
    (after, erasure): (&DiskRecord, Option<Erasure>),
    change: &PolicyChange,
) -> Result<Vec<String>, String> {
    let (old, new) = (&before.policy, &after.policy);
    change.erasure().check(options.erasure())?;
    erasure.map_or(Ok(()), |it| it.check(new))?;
    let (former, scheme) = (options.data_centres(), scheme_of(erasure));
    let keeps_rule = old.placement == new.placement;
    let data_centres = match &change.data_centres {
        Some(named) => sorted(named),
        None if keeps_rule && !former.is_empty() => former.clone(),
        None if change.placement == Some(PlacementRule::RackAware) => {
            sites.best_for(new, scheme, &former).into_iter().collect()
        }
        None => Vec::new(),
    };
    sites::check_rule(new.placement, &data_centres)?;
    let is_restricted_anew = data_centres != former && !data_centres.is_empty();
    if is_restricted_anew {
        sites.check_known(&data_centres)?;
    }
    if is_restricted_anew || new.replication_factor > old.replication_factor {
        sites.check_copies(new.replication_factor, &data_centres)?;
    }
    if new.residence != old.residence {
        sites.check_residence(new, &data_centres)?;
    }
    let is_placed_anew =
        scheme != scheme_of(options.erasure()) || !keeps_rule || data_centres != former;
    if let Some(scheme) = scheme.filter(|_| is_placed_anew) {
        sites.check_scheme(scheme, new.placement, &data_centres)?;
    }
    Ok(data_centres)
}

fn scheme_of(erasure: Option<Erasure>) -> Option<Scheme> {
    erasure.map(|it| it.scheme)
}

/// The options of a new disk: its data centres checked, or one chosen if it is rack-aware.
pub(super) fn options_of_new(view: &dyn View, new: &NewDisk) -> Result<DiskOptions, Stop> {
    let mut options = new.options.clone();
    let mut data_centres = sorted(&options.data_centres());
    let policy = &new.policy;
    let is_unrestricted = data_centres.is_empty() && policy.placement != PlacementRule::RackAware;
    if is_unrestricted || !status::is_enabled(view)? {
        return Ok(options);
    }
    let sites = read_sites(view)?;
    if data_centres.is_empty() {
        data_centres.extend(sites.best_for(policy, scheme_of(options.erasure()), &[]));
    } else {
        check_data_centre_names(&data_centres).map_err(invalid)?;
        sites::check_rule(policy.placement, &data_centres)
            .and_then(|()| sites.check_known(&data_centres))
            .and_then(|()| sites.check_copies(policy.replication_factor, &data_centres))
            .map_err(|reason| tables::invalid_case(view, RefusalKind::CANNOT_PLACE, reason))?;
    }
    if !data_centres.is_empty() {
        options.set_data_centres(&data_centres);
        options::check_accepted(&options)?;
    }
    Ok(options)
}

/// Refuses to drain `node` if that leaves a disk too few nodes in its data centres.
pub(super) fn check_data_centres_suffice(
    view: &dyn View,
    node: &NodeRecord,
    disks: &[DiskRecord],
) -> Result<(), Stop> {
    if !node.keeps_data() || !status::is_enabled(view)? {
        return Ok(());
    }
    let mut others = tables::nodes(view)?;
    others.retain(|other| other.node != node.node);
    let sites = Sites::new(others, &status::read(view)?);
    for disk in disks {
        let data_centres = options::read(view, disk.disk)?.options.data_centres();
        let (copies, left) = (disk.policy.replication_factor, sites.count(&data_centres));
        if data_centres.contains(&node.location.data_centre) && left < usize::from(copies) {
            let name = disk.label();
            let remedy = match disk.state {
                DiskState::Ready => {
                    format!(
                        "move the disk to other data centres (CLI: `hedgerow disk set {name} \
                         --data-centres`)"
                    )
                }
                DiskState::Trashed => "purge it".into(),
                DiskState::Deleting => "flatten or delete its clones".into(),
            };
            return Err(invalid(format!(
                "{} cannot drain: the {copies} copies of disk {name} stay within {}, which would \
                 keep {left} of {copies} nodes: add a node there first, or {remedy}",
                node.name,
                sites::place(&data_centres),
            ))
            .into());
        }
    }
    Ok(())
}

pub(super) fn read_sites(view: &dyn View) -> Result<Sites, StateError> {
    Ok(Sites::new(tables::nodes(view)?, &status::read(view)?))
}

fn sorted(names: &[String]) -> Vec<String> {
    let mut names = names.to_vec();
    names.sort();
    names.dedup();
    names
}
