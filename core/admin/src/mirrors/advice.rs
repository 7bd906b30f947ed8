//! What the operator of a mirror should run next, and in which cluster. Pure.
//!
//! Invariant: given the peer's last answer, each command is accepted in the cluster that the text
//! names. `core/node/src/tests/mirror_advice.rs` runs them all.

use hedgerow_protocol::MirrorRole::{Demoted, Primary, Promoting, Secondary};
use hedgerow_protocol::{MirrorRecord, MirrorState, MirrorSummary, UNPROTECT_FIRST};

/// One cluster of a mirror.
struct Side<'a> {
    mirror: &'a str,
    summary: MirrorSummary,
    /// `here`, or `at` and the peer's name.
    place: String,
}

impl<'a> Side<'a> {
    fn own(record: &'a MirrorRecord) -> Self {
        Self {
            mirror: &record.name,
            summary: record.summary(),
            place: "here".into(),
        }
    }

    fn peer(record: &'a MirrorRecord) -> Option<Self> {
        Some(Self {
            mirror: &record.name,
            summary: record.observed.peer.clone()?,
            place: format!("at {}", record.peer),
        })
    }

    fn is_serving(&self) -> bool {
        self.summary.role == Primary && !self.summary.is_recovered
    }

    /// Whether a recovered primary resumes by itself when it gets this answer.
    fn confirms_primary(&self) -> bool {
        self.summary.role == Secondary(None) && !self.summary.is_recovered
    }

    const fn is_secondary(&self) -> bool {
        matches!(self.summary.role, Secondary(_))
    }

    fn command(&self, verb: &str, flag: &str) -> String {
        format!("`hedgerow mirror {verb} {}{flag}`", self.mirror)
    }

    fn at_place(&self, verb: &str, flag: &str) -> String {
        format!("{} {}", self.command(verb, flag), self.place)
    }

    /// `None` for a secondary that has no finished point.
    fn force(&self) -> Option<String> {
        let has_data = !(self.is_secondary() && self.summary.points.is_empty());
        has_data.then(|| self.at_place("promote", " --force"))
    }

    /// Makes this cluster serve when no failover is under way; by force only if that is needed.
    fn promotion(&self, other: &Self) -> Option<String> {
        match (self.summary.role, other.summary.role) {
            (Demoted(_), Secondary(Some(_))) if self.summary.is_recovered => self.force(),
            (Demoted(_), Secondary(_)) | (Primary, Secondary(None)) => {
                Some(self.at_place("promote", ""))
            }
            _ => self.force(),
        }
    }

    /// Makes this cluster follow a primary that serves.
    fn resync(&self) -> String {
        let resync = self.at_place("resync", "");
        match self.summary.role {
            Primary | Promoting => format!("{} and {resync}", self.command("demote", "")),
            Demoted(_) | Secondary(_) => resync,
        }
    }
}

/// How a secondary that needs no operator becomes the primary.
pub(super) fn failover(record: &MirrorRecord) -> Option<String> {
    let (own, name) = (Side::own(record), &record.peer);
    if record.role != Secondary(None) || record.is_recovered {
        return None;
    }
    let Some(force) = own.force() else {
        return Some("possible when the first copy has finished".into());
    };
    let peer = Side::peer(record).filter(Side::is_serving)?;
    let (demote, promote) = (peer.at_place("demote", ""), own.at_place("promote", ""));
    let run = match record.left_out_names().join(", ") {
        names if names.is_empty() => run_with_peer(record),
        names => format!("when this cluster has a copy of {names}, run"),
    };
    Some(format!(
        "{run} {demote} and then {promote}; if {name} is lost, run {force}"
    ))
}

/// How the secondary's data is replaced by a full copy.
pub(super) fn full_resync(record: &MirrorRecord) -> String {
    let own = Side::own(record);
    let steps = Side::peer(record).and_then(|peer| {
        let (source, follower) = match own.is_secondary() {
            true => (&peer, &own),
            false => (&own, &peer),
        };
        let resync = follower.at_place("resync", " --full");
        match source.summary.role {
            _ if !follower.is_secondary() || source.summary.is_recovered => None,
            Primary => Some(resync),
            // Only a primary that serves can be followed.
            Demoted(_) => Some(format!("{} and then {resync}", source.promotion(follower)?)),
            Secondary(_) | Promoting => None,
        }
    });
    match steps {
        Some(steps) => format!("{} {steps}", run_with_peer(record)),
        None => format!(
            "verify again when {} has one primary and one secondary",
            own.command("show", "")
        ),
    }
}

/// Introduces commands that need the peer. Only a demotion, a forced promotion and a deletion work
/// without it.
fn run_with_peer(record: &MirrorRecord) -> String {
    match record.observed.link_fault {
        Some(_) => format!("when {} answers, run", record.peer),
        None => "run".into(),
    }
}

/// What the state means and what to run; `None` if the mirror needs no operator.
pub(super) fn advice(record: &MirrorRecord) -> Option<String> {
    let (own, name) = (Side::own(record), &record.peer);
    let is_silent = record.observed.link_fault.is_some();
    let (run, deletion) = (run_with_peer(record), record.deletion_advice());
    let mut text = match (record.state(), Side::peer(record)) {
        (MirrorState::SplitBrain, _) => return Some(split_brain(&own, record)),
        (MirrorState::Orphaned, _) => return Some(orphaned(&own, name, &deletion)),
        (MirrorState::NeedsResync, Some(peer)) => needs_resync(&own, &peer, &run),
        (MirrorState::Demoting | MirrorState::ReadyToPromote, Some(peer)) => {
            let (secondary, demoted) = if own.is_secondary() {
                (&own, &peer)
            } else {
                (&peer, &own)
            };
            let promote = secondary.at_place("promote", "");
            let text = format!("the primary is demoted: {run} {promote} to finish the failover");
            match super::mirror::failure(record) {
                Some(_) => format!(
                    "{text} once the error is fixed, or {} to call it off",
                    demoted.at_place("promote", "")
                ),
                None => text,
            }
        }
        (MirrorState::NoPrimary, Some(peer)) => no_primary(&own, &peer, &run, &deletion),
        (MirrorState::Unconfirmed, peer) => {
            let next = match peer {
                Some(peer) if peer.is_serving() => {
                    format!("{name} is the primary: {run} {}", own.resync())
                }
                Some(peer) if record.role != Primary || !peer.confirms_primary() => {
                    no_primary(&own, &peer, &run, &deletion)
                }
                None if !is_silent => format!("{name} lacks the mirror: run {deletion}"),
                _ if record.role != Primary => {
                    format!("its role may be outdated until {name} answers")
                }
                _ => format!("it serves again once {name} answers as a secondary"),
            };
            format!("this cluster was recovered, and {next}")
        }
        _ => return None,
    };
    if let Some(force) = own.force().filter(|_| is_silent && !own.is_serving()) {
        text = format!("{text}; if {name} is lost, run {force}");
    }
    if record.is_recovered && record.role != Primary {
        text += ". The disks may hold part of a round, so check them before use";
    }
    Some(text)
}

fn split_brain(own: &Side<'_>, record: &MirrorRecord) -> String {
    let (peer, is_silent) = (&record.peer, record.observed.link_fault.is_some());
    let (demote, resync) = (own.command("demote", ""), own.command("resync", ""));
    let cause = match is_silent {
        true => format!(
            "this cluster is a primary, and {peer} was a primary when last seen. Keep hosts away \
             from {peer}; when {peer} answers,"
        ),
        false => format!("this cluster and {peer} are both primaries, and nothing is copied:"),
    };
    let ending = match is_silent {
        true => format!(
            "; if {peer} is lost for good, run {}",
            record.deletion_advice()
        ),
        false => String::new(),
    };
    format!(
        "{cause} run {demote} and {resync} in the cluster whose changes are to be set aside{ending}"
    )
}

fn orphaned(own: &Side<'_>, peer: &str, deletion: &str) -> String {
    let text = format!("{peer} has deleted the mirror: run {deletion}");
    // A demoted cluster may have the only copy of some writes, so the root refuses this there.
    match own.is_secondary() && own.force().is_some() {
        true => format!(
            "{text}, or {} ({UNPROTECT_FIRST})",
            own.command("delete", " --with-disks")
        ),
        false => text,
    }
}

fn needs_resync(own: &Side<'_>, peer: &Side<'_>, run: &str) -> String {
    let is_source = own.is_serving() || !peer.is_serving() && peer.is_secondary();
    let (source, follower) = if is_source { (own, peer) } else { (peer, own) };
    let mut steps = follower.resync();
    // Only a primary that serves can be followed.
    if let Some(promote) = source.promotion(follower).filter(|_| !source.is_serving()) {
        steps = format!("{promote} and then {steps}");
    }
    let text = format!("the copies may have diverged, and nothing is copied: {run} {steps}");
    match follower.force() {
        Some(force) => format!("{text}, or {force} if the primary has lost data"),
        None => text,
    }
}

fn no_primary(own: &Side<'_>, peer: &Side<'_>, run: &str, deletion: &str) -> String {
    let choices = [own.promotion(peer), peer.promotion(own)];
    let choices = Vec::from_iter(choices.into_iter().flatten()).join(", or ");
    if choices.is_empty() {
        return format!("neither cluster has a finished point: run {deletion}");
    }
    let risk = match choices.contains("--force") {
        true => ". A forced promotion does without the writes that only the other cluster has",
        false => "",
    };
    format!("neither cluster is the primary: {run} {choices}{risk}")
}
