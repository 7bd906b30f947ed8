//! The alerts of mirrors. Pure.
//!
//! Invariant: each message names the command to run next.

use hedgerow_env::ByteCount;
use hedgerow_protocol::{MirrorFault, MirrorState};

use super::mirror::{GRACE_SECONDS, Mirror, failure, own_failure};
use crate::{Alert, AlertKind, Severity};

/// One absent peer can make a thousand mirrors late, and all alerts go into one mail.
const ALERTS_OF_KIND_MAX: usize = 32;

/// The alerts that these mirrors raise, the most urgent first.
#[must_use]
pub fn mirror_alerts(mirrors: &[Mirror]) -> Vec<Alert> {
    let rules: [fn(&Mirror) -> Option<Alert>; 6] =
        [stopped, silent, failing, late, partial, holding];
    let raised = mirrors.iter().flat_map(|it| rules.map(|rule| rule(it)));
    let mut all: Vec<Alert> = raised.flatten().collect();
    all.sort_by(|a, b| (a.kind, a.severity, &a.id).cmp(&(b.kind, b.severity, &b.id)));
    all.dedup_by(|a, b| a.id == b.id);
    let mut alerts = Vec::new();
    for group in all.chunk_by(|a, b| a.kind == b.kind) {
        alerts.extend(group.iter().take(ALERTS_OF_KIND_MAX).cloned());
        if let Some(next) = group.get(ALERTS_OF_KIND_MAX) {
            let more = group.len() - ALERTS_OF_KIND_MAX;
            let text = format!("likewise {more} more: see `hedgerow mirror list`");
            alerts.push(Alert::new(next.kind, next.severity, "", text));
        }
    }
    alerts.sort_by_key(|alert| alert.severity);
    alerts
}

fn warning(mirror: &Mirror, kind: AlertKind, text: &str) -> Alert {
    let message = format!("mirror {}: {text}", mirror.name);
    Alert::new(kind, Severity::Warning, &mirror.name, message)
}

fn has_lasted(mirror: &Mirror, fault: &MirrorFault) -> bool {
    mirror.now.0.abs_diff(fault.since.0) >= GRACE_SECONDS * 1000
}

fn stopped(mirror: &Mirror) -> Option<Alert> {
    let is_recent = mirror.lag_seconds.is_some_and(|lag| lag <= GRACE_SECONDS);
    let (kind, is_critical) = match mirror.record.state() {
        // These are steps of a planned failover.
        MirrorState::Demoting => return None,
        MirrorState::ReadyToPromote if is_recent => return None,
        // A silent peer may be switched off, as it should be after a forced promotion.
        MirrorState::SplitBrain => (
            AlertKind::MirrorSplitBrain,
            mirror.peer_silent_since.is_none(),
        ),
        state => (AlertKind::MirrorStopped, state == MirrorState::NoPrimary),
    };
    let mut alert = warning(mirror, kind, mirror.advice.as_ref()?);
    if is_critical {
        alert.severity = Severity::Critical;
    }
    Some(alert)
}

fn silent(mirror: &Mirror) -> Option<Alert> {
    let (peer, fault) = (&mirror.peer, mirror.record.observed.link_fault.as_ref()?);
    let text = format!(
        "peer {peer} has not answered since {}: {}; check the link to the addresses in `hedgerow \
         peer list`",
        fault.since, fault.message
    );
    has_lasted(mirror, fault)
        .then(|| Alert::new(AlertKind::PeerSilent, Severity::Warning, peer, text))
}

fn failing(mirror: &Mirror) -> Option<Alert> {
    let (name, cause) = (&mirror.name, failure(&mirror.record)?);
    let is_lasting = match own_failure(&mirror.record) {
        Some(fault) => has_lasted(mirror, fault),
        // The peer does not say since when it fails, so the alert waits until a point is late.
        None => (mirror.lag_seconds).is_none_or(|lag| lag > mirror.every_seconds + GRACE_SECONDS),
    };
    let text =
        format!("{cause}; fix that, and follow the retries with `hedgerow mirror show {name}`");
    is_lasting.then(|| warning(mirror, AlertKind::MirrorFailing, &text))
}

fn late(mirror: &Mirror) -> Option<Alert> {
    // A secondary with the final point lacks nothing, however old that point is.
    if !mirror.overdue || mirror.record.state() == MirrorState::ReadyToPromote {
        return None;
    }
    let (name, every) = (&mirror.name, mirror.every_seconds);
    let (kind, text) = match (&mirror.point, mirror.lag_seconds) {
        (None, _) => (
            AlertKind::MirrorUnprotected,
            "there is no finished point to fail over to".into(),
        ),
        (Some(_), None) => (
            AlertKind::MirrorLagging,
            "the lag is unknown, because the clock was set back".into(),
        ),
        (Some(_), Some(lag)) => (
            AlertKind::MirrorLagging,
            format!("the copy is {lag} s behind, with an interval of {every} s"),
        ),
    };
    let text = format!("{text}; `hedgerow mirror show {name}` has the progress or the cause");
    Some(warning(mirror, kind, &text))
}

fn partial(mirror: &Mirror) -> Option<Alert> {
    let names = mirror.left_out_disks.join(", ");
    let left_out = (!names.is_empty()).then(|| format!("the copy lacks {names}"));
    let causes = left_out.into_iter().chain(mirror.warning.clone());
    let (name, cause) = (
        &mirror.name,
        causes.reduce(|one, other| format!("{one}; {other}"))?,
    );
    let text = format!("{cause}; see `hedgerow mirror show {name}`");
    Some(warning(mirror, AlertKind::MirrorUnprotected, &text))
}

fn holding(mirror: &Mirror) -> Option<Alert> {
    let amount = match mirror.held_bytes {
        _ if !mirror.holds_space() => return None,
        Some(0) => return None,
        Some(bytes) => format!("up to {}", ByteCount(bytes)),
        None => "an unmeasured amount".into(),
    };
    let (peer, deletion) = (&mirror.peer, mirror.record.deletion_advice());
    let text = format!(
        "{amount} of overwritten data is kept until {peer} catches up; if {peer} is gone for good, \
         run {deletion}"
    );
    Some(warning(mirror, AlertKind::MirrorHoldsSpace, &text))
}
