//! Compares every block and object with its history, and each difference with what the operator was told.
//!
//! Invariants: no read shows what was never written to its place; a disk's block is lost if and only if
//! the report says so, unless it warns that a write log may restore the block; an older value needs the verdict *possibly stale*, and is
//! never read where a survivor has a header of the last write; survivors that had caught up
//! lose nothing that they have a copy or enough fragments of.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_admin::ErrorCode;
use hedgerow_protocol::{DamagedBytes, RecoveredDisk, RecoveryReport};

use super::Site;
use super::outdated::Place;
use super::volume::{LOST, NOTHING, Volume};
use super::workload::History;
use crate::failure::Failure;

/// What the simulator knows to have survived, whatever the report can prove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// The survivors have missed operations.
    Nothing,
    /// They have every blob that was placed on them.
    Data,
    /// And an up-to-date replica of each group.
    Everything,
}

impl Proof {
    /// A survivor may have a replica of a group that it has left, so the report's sources do not tell
    /// whether the disaster `loses_group`.
    pub(super) fn of(loses_group: bool, is_isolated: bool) -> Self {
        match loses_group {
            _ if is_isolated => Self::Nothing,
            true => Self::Data,
            false => Self::Everything,
        }
    }
}

#[derive(Debug, Clone, Default)]
struct Claim {
    lost: Vec<DamagedBytes>,
    is_possibly_stale: bool,
    has_damaged_snapshots: bool,
    may_be_restored_by_log: bool,
    /// The replay of its write log may mark further ranges.
    has_uncounted_loss: bool,
}

/// What the operator was told, by disk or snapshot. Of one that is not named, nothing has changed.
pub(super) struct Claims {
    by_label: BTreeMap<String, Claim>,
    proof: Proof,
    /// The cells whose last write is in a survivor's header.
    pub(super) proven: BTreeSet<Place>,
    /// The cells with an acknowledged write in a survivor's write log, and what they may show.
    pub(super) logged: BTreeMap<Place, BTreeSet<u64>>,
}

impl Claims {
    pub(super) fn exact() -> Self {
        Self {
            by_label: BTreeMap::new(),
            proof: Proof::Everything,
            proven: BTreeSet::new(),
            logged: BTreeMap::new(),
        }
    }

    pub(super) fn add_ranges(&mut self, label: &str, lost: Vec<DamagedBytes>) {
        self.by_label.entry(label.to_owned()).or_default().lost = lost;
    }

    pub(super) fn of_report(report: &RecoveryReport, proof: Proof) -> Self {
        let claims = report.disks.iter().map(|disk| {
            let warning = RecoveredDisk::log_warning(&disk.name);
            let claim = Claim {
                may_be_restored_by_log: report.warnings.contains(&warning),
                has_uncounted_loss: report.has_uncounted_loss(disk),
                lost: disk.lost.clone(),
                is_possibly_stale: disk.is_possibly_stale,
                has_damaged_snapshots: disk.has_damaged_snapshots,
            };
            (disk.name.clone(), claim)
        });
        Self {
            by_label: claims.collect(),
            proof,
            proven: BTreeSet::new(),
            logged: BTreeMap::new(),
        }
    }

    fn may_be_stale(&self, volume: &Volume) -> bool {
        let is_told = (self.by_label.get(&volume.name)).is_some_and(|it| it.is_possibly_stale);
        is_told
            && match self.proof {
                Proof::Nothing | Proof::Data => true,
                Proof::Everything => volume.is_busy,
            }
    }

    /// Whether the last write to `cell` has left a blob on a survivor. A zeroing leaves none.
    fn has_survived(&self, volume: &Volume, cell: usize) -> bool {
        let is_data = !volume.cells[cell].possible.contains(&NOTHING);
        self.proof == Proof::Data && volume.is_everywhere && volume.snapshot.is_none() && is_data
    }

    /// Why `cell` of `volume` must not show `tag`, after so many `victims` were lost.
    fn objection(
        &self,
        volume: &Volume,
        cell: usize,
        tag: u64,
        victims: usize,
    ) -> Option<&'static str> {
        let (span, claim) = (volume.span(cell), self.by_label.get(&volume.label()));
        let lost = claim.map_or(&[][..], |claim| &claim.lost);
        let is_listed = DamagedBytes::around(lost, span.clone()).first() != Some(&span);
        let is_possible = volume.cells[cell].possible.contains(&tag);
        let is_told = match (&volume.snapshot, claim) {
            // Its rows may name bytes that its map no longer has.
            _ if volume.has_names() => !lost.is_empty() || self.may_be_stale(volume),
            (Some(_), None) => {
                (self.by_label.get(&volume.name)).is_some_and(|it| it.has_damaged_snapshots)
            }
            _ => is_listed || claim.is_some_and(|it| it.has_uncounted_loss),
        };
        let logged = self.logged.get(&(volume.label(), cell));
        let may_be_back = volume.has_names() || claim.is_some_and(|it| it.may_be_restored_by_log);
        match tag {
            _ if tag != LOST && is_listed && !may_be_back => Some("it is listed as lost"),
            _ if logged.is_some_and(|it| !it.contains(&tag)) => {
                Some("a survivor's write log has an acknowledged write that is missing")
            }
            _ if is_possible => None,
            _ if self.has_survived(volume, cell) => {
                Some("a survivor has the blob of its last write")
            }
            LOST if !is_told => Some("its loss was not reported"),
            LOST if victims <= volume.tolerated_losses && self.proof == Proof::Everything => {
                Some("the survivors had a copy, or enough fragments")
            }
            LOST => None,
            _ if !volume.is_busy && self.proven.contains(&(volume.label(), cell)) => {
                Some("a survivor's header proves a newer write")
            }
            _ if self.may_be_stale(volume) => None,
            _ => Some("it has gone back, unreported or although the survivors were up to date"),
        }
    }
}

/// How the contents after a disaster differ from the acknowledged history.
#[derive(Debug, Clone, Copy)]
pub(super) struct Differences {
    /// Cells that read as lost.
    pub(super) lost: u32,
    /// Cells that show an older value.
    pub(super) stale: u32,
    /// Snapshots that no longer exist.
    gone: u32,
}

impl std::fmt::Display for Differences {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { lost, stale, gone } = self;
        write!(out, "{lost} lost, {stale} stale, {gone} snapshots gone")
    }
}

fn words(tag: Option<u64>) -> String {
    match tag {
        None => "unknown data".to_owned(),
        Some(NOTHING) => "zeros".to_owned(),
        Some(LOST) => "an error".to_owned(),
        Some(tag) => format!("write {tag}"),
    }
}

/// Reads everything, and makes what it finds the history's truth. Returns how much has differed.
pub(super) async fn judge(
    site: &Site,
    history: &mut History,
    claims: &Claims,
) -> Result<Differences, Failure> {
    let (client, node) = (site.client(&site.members), site.members[0]);
    let (mut lost, mut stale, mut gone) = (0, 0, 0);
    for mut volume in std::mem::take(&mut history.volumes) {
        let label = volume.label();
        if let Some(name) = &volume.snapshot {
            let exists = async || match client.find_snapshot(&volume.name, name).await {
                Err(error) if error.code == ErrorCode::NotFound => Ok(false),
                found => found.map(|_| true),
            };
            if !site.until("finding a snapshot", exists).await? {
                if !volume.is_in_doubt && !claims.may_be_stale(&volume) {
                    return Err(Failure::correctness("report", format!("{label} is gone")));
                }
                gone += 1;
                continue;
            }
        }
        for cell in 0..volume.cells.len() {
            let what = format!("reading {}", volume.place(cell));
            let found = site.until(&what, || volume.read(site, node, cell)).await?;
            let known = &volume.cells[cell];
            let wrong = |found, cause| {
                let (place, expected) = (volume.place(cell), &known.possible);
                let expected = Vec::from_iter(expected.iter().map(|tag| words(Some(*tag))));
                let (found, expected) = (words(found), expected.join(" or "));
                let text = format!("{place} read {found}, and should hold {expected}: {cause}");
                Failure::correctness("report", text)
            };
            let tags = found.ok_or_else(|| wrong(None, "that was never written there"))?;
            for tag in tags.iter().copied() {
                let objection = claims.objection(&volume, cell, tag, site.disaster.victims);
                objection.map_or(Ok(()), |cause| Err(wrong(Some(tag), cause)))?;
            }
            lost += u32::from(tags.contains(&LOST));
            stale += u32::from(!tags.contains(&LOST) && !tags.is_subset(&known.possible));
            volume.cells[cell].possible = tags;
        }
        site.check_listed(&volume).await?;
        history.volumes.push(volume);
    }
    Ok(Differences { lost, stale, gone })
}
