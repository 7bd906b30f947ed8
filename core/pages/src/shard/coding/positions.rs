//! What PLACE demands of a companion beyond what it demands of copies.
//!
//! Invariants: each position has one writable member; a member keeps its position; one that is not lost
//! leaves only when its successor holds all its fragments; only an empty companion has no members.

use hedgerow_env::Scheme;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::MemberState;

use crate::shard::place::Proposal;
use crate::shard::rows::{BlobRow, ContainerRow, PlacementRow};
use crate::shard::{keys, tables};
use crate::state::{StateError, View};

/// Returns the rule that the proposed positions break.
pub(in crate::shard) fn check(
    scheme: Scheme,
    proposal: &Proposal<'_>,
    current: Option<&PlacementRow>,
) -> Result<(), String> {
    if proposal.write_quorum != scheme.width() {
        return Err(format!("{scheme} needs every fragment acknowledged"));
    }
    let mut writable = Vec::new();
    for (index, member) in proposal.members.iter().enumerate() {
        let position = proposal.layout.position(index);
        let known = current.and_then(|placement| placement.member(member.store));
        if known.is_some_and(|it| it.position != position) && !active(Mutant::MemberChangesPosition)
        {
            return Err(format!("{} cannot change its position", member.store));
        }
        writable.extend((member.state != MemberState::Resting).then_some(position));
    }
    writable.sort_unstable();
    match proposal.members.is_empty() || writable.into_iter().eq(0..scheme.width()) {
        true => Ok(()),
        false => Err(format!(
            "each position of {scheme} needs one writable member"
        )),
    }
}

/// Why a member of `row` cannot leave for `next`, if one cannot.
pub(in crate::shard) fn why_kept(
    view: &dyn View,
    proposal: &Proposal<'_>,
    row: &ContainerRow,
    next: &PlacementRow,
) -> Result<Option<String>, StateError> {
    let members = row.placement.iter().flat_map(|it| &it.members);
    for leaver in members.filter(|it| row.live_blobs > 0 && next.member(it.store).is_none()) {
        let mut successors = next.members.iter().filter(|it| it.is_writable());
        let Some(successor) = successors.find(|it| it.position == leaver.position) else {
            return Ok(Some("a companion with data needs its members".to_owned()));
        };
        if successor.missing == 0 || proposal.lost.contains(&leaver.store) {
            continue;
        }
        let mut is_covered = true;
        tables::walk(
            view,
            &keys::blobs_of(proposal.container),
            None,
            |(_, value)| {
                let blob = BlobRow::decode_head(value)?;
                is_covered = blob.is_held_by(successor.slot) || !blob.is_held_by(leaver.slot);
                Ok(is_covered)
            },
        )?;
        if !is_covered && !active(Mutant::FragmentRetiredEarly) {
            let (leaver, successor) = (leaver.store, successor.store);
            return Ok(Some(format!(
                "{leaver} cannot leave: {successor} lacks some of its fragments"
            )));
        }
    }
    Ok(None)
}
