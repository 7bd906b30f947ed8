//! What a request does to a disk's rules beyond the fields that it gives: it may close the disk,
//! and it decides which exports demand a privileged source port.
//!
//! Invariants: a list without items admits no host; a disk that loses its last rule is closed; an
//! export that a request keeps takes the same ports as before, unless the request says otherwise.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    AccessRules, DiskEdit, DiskOptions, EffectiveExport, ExportRanges, LEVEL_SAFE_DEFAULTS,
    TAG_INSECURE_EXPORTS, TAG_SECURE_EXPORTS,
};

use super::Disks;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

/// The rules of a disk before a request, and its options. `None` for a new disk.
pub(super) type Before<'a> = Option<(&'a AccessRules, &'a DiskOptions)>;

/// Closes `rules`, which `edit` has made, if they would admit hosts that it does not name.
fn close(edit: &DiskEdit, had_rule: bool, rules: &mut AccessRules) -> Result<(), String> {
    let exports = edit.share().and_then(|share| share.exports);
    if exports.is_some_and(|exports| exports.is_empty()) {
        rules.set_closed(true);
        return Ok(());
    }
    if edit.opens_on_purpose() {
        return Ok(());
    }
    let lists = [
        ("initiators", edit.initiators.as_ref().map(Vec::len)),
        ("IP ranges", edit.ip_ranges.as_ref().map(Vec::len)),
    ];
    let empty = lists.into_iter().find(|(_, length)| *length == Some(0));
    match (empty, rules.names_hosts()) {
        (Some(_), true) if active(Mutant::EmptyListLiftsLimit) => {}
        (Some((key, _)), true) => {
            return Err(format!(
                "the list of {key} is empty, which admits no host, but other rules remain: name \
                 the hosts, or say `any` to let the other rules alone decide"
            ));
        }
        (_, false) if had_rule && active(Mutant::LastRuleOpens) => {}
        (_, false) if had_rule || empty.is_some() => rules.set_closed(true),
        _ => {}
    }
    Ok(())
}

/// The exports of `rules` that demand a privileged port. `former` are the exports before `edit`.
fn secure_exports(
    edit: &DiskEdit,
    former: &[EffectiveExport],
    rules: &AccessRules,
    is_secure_by_default: bool,
) -> Result<ExportRanges, AdminError> {
    let said = |tag| ExportRanges::read(&edit.extensions, tag).map_err(AdminError::invalid);
    let secure = said(TAG_SECURE_EXPORTS)?.unwrap_or_default().0;
    let insecure = said(TAG_INSECURE_EXPORTS)?.unwrap_or_default().0;
    let stored = rules.exports().map_err(AdminError::invalid)?.0;
    let all = EffectiveExport::all_of(&stored, &rules.extensions).map_err(AdminError::invalid)?;
    let ranges = all.into_iter().map(|export| export.rule.range);
    let ranges = ranges.filter(|range| {
        let kept = former.iter().find(|export| export.rule.range == *range);
        let unsaid = kept.map_or(is_secure_by_default, |export| export.is_secure);
        secure.contains(range) || (unsaid && !insecure.contains(range))
    });
    Ok(ExportRanges(ranges.collect()))
}

impl Disks {
    /// Completes the `rules` that `edit` has made of those `before` it.
    pub(super) async fn settle_rules(
        &self,
        edit: &DiskEdit,
        before: Before<'_>,
        rules: &mut AccessRules,
    ) -> Result<(), AdminError> {
        if before.is_some_and(|(_, options)| options.is_bucket()) {
            return Ok(());
        }
        let had_rule = before.is_some_and(|(former, _)| former.names_hosts());
        close(edit, had_rule, rules).map_err(AdminError::invalid)?;
        let gives_exports = edit.share().is_some_and(|share| share.exports.is_some());
        let has_new_exports = match before {
            None => edit.share().is_some(),
            Some((former, options)) => options.is_share() && (gives_exports || former.is_closed()),
        };
        if !has_new_exports {
            return Ok(());
        }
        // An older node would open closed rules that have IP ranges, at their next change.
        let is_closed_with_ranges = rules.is_closed() && rules.names_hosts();
        if is_closed_with_ranges || edit.extensions.get(TAG_SECURE_EXPORTS).is_some() {
            self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
        }
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        if view.state.feature_level >= LEVEL_SAFE_DEFAULTS {
            let former = before.map(|(former, _)| former.effective_exports());
            let former = former.transpose().map_err(AdminError::invalid)?;
            let is_secure_by_default = !view.state.settings.settings.new_exports_are_insecure();
            secure_exports(
                edit,
                &former.unwrap_or_default(),
                rules,
                is_secure_by_default,
            )?
            .write(&mut rules.extensions, TAG_SECURE_EXPORTS);
        }
        Ok(())
    }
}
