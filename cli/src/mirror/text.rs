//! Mirrors as text.
//!
//! Invariant: a lag is printed to the second, never rounded down to a larger unit.

use std::collections::BTreeSet;

use hedgerow_admin::{DiskMirror, Mirror, MirrorDrill, MirrorTransfer, MirrorVerification};
use hedgerow_env::ByteCount;

use crate::duration;
use crate::render::{self, Column};

/// Most mirrors that `status` and `disk list` name.
const NAMED_MAX: usize = 20;

fn time(seconds: Option<u64>) -> String {
    seconds.map_or_else(
        || "unknown".into(),
        |it| duration::text(it.saturating_mul(1000)),
    )
}

fn lag(mirror: &Mirror) -> String {
    match (&mirror.point, mirror.overdue) {
        (None, _) => "no finished point".into(),
        (Some(_), true) => format!("{} (overdue)", time(mirror.lag_seconds)),
        (Some(_), false) => time(mirror.lag_seconds),
    }
}

fn state(mirror: &Mirror) -> String {
    match (&mirror.peer_silent_since, mirror.failing) {
        (Some(_), _) => format!("{} (peer silent)", mirror.state),
        (None, true) => format!("{} (failing)", mirror.state),
        (None, false) => mirror.state.into(),
    }
}

fn transfer(round: MirrorTransfer) -> String {
    let (copied, received) = (
        ByteCount(round.copied_bytes),
        ByteCount(round.received_bytes),
    );
    let time = duration::text(round.duration_ms);
    format!("{copied} copied, {received} over the link, in {time}")
}

pub(super) fn progress(mirror: &Mirror) -> String {
    let detail = mirror.error.clone().or(mirror.round.map(transfer));
    let detail = detail.unwrap_or_else(|| "waiting".into());
    format!("{}, {}: {detail}", mirror.name, mirror.state)
}

pub(super) fn details(mirror: &Mirror) -> String {
    details_with(mirror, [])
}

/// For `mirror show`, to which a standby's refusals refer.
pub(super) fn details_and_choices(mirror: &Mirror) -> String {
    let choices = [
        ("failover", mirror.failover_advice()),
        ("drill", mirror.drill_advice()),
    ];
    details_with(mirror, choices)
}

fn details_with(
    mirror: &Mirror,
    more: impl IntoIterator<Item = (&'static str, Option<String>)>,
) -> String {
    let seen = mirror.peer_role.zip(mirror.peer_epoch);
    let seen = seen.map(|(role, epoch)| format!(", last seen as {role} (epoch {epoch})"));
    let diverged = (mirror.diverged.as_ref())
        .map(|snapshot| format!("DISK@{snapshot} of each disk that the mirror had then"));
    let always = [
        ("mirror", mirror.name.clone()),
        ("role", format!("{} (epoch {})", mirror.role, mirror.epoch)),
        ("peer", mirror.peer.clone() + &seen.unwrap_or_default()),
        ("state", state(mirror)),
        ("disks", mirror.disks.join(", ")),
        ("every", time(Some(mirror.every_seconds))),
        ("lag", lag(mirror)),
    ];
    let known = [
        ("left out", listed(&mirror.left_out_disks)),
        ("not copied yet", uncopied(mirror)),
        ("point", mirror.point.clone()),
        ("round", mirror.round.map(transfer)),
        ("last round", mirror.last_round.map(transfer)),
        (
            "space held",
            mirror.held_bytes.map(|it| ByteCount(it).to_string()),
        ),
        ("diverged data", diverged),
        ("peer silent since", mirror.peer_silent_since.clone()),
        ("error", mirror.error.clone()),
        ("warning", mirror.warning.clone()),
        ("next", mirror.advice.clone()),
    ];
    let known = known
        .into_iter()
        .chain(more)
        .filter_map(|(label, value)| Some((label, value?)));
    render::fields(always.into_iter().chain(known))
}

pub(super) fn table(mirrors: &[Mirror]) -> String {
    let columns = ["MIRROR", "PEER", "ROLE", "STATE", "EVERY", "LAG", "DISKS"];
    let row = |mirror: &Mirror| {
        [
            mirror.name.clone(),
            mirror.peer.clone(),
            mirror.role.into(),
            state(mirror),
            time(Some(mirror.every_seconds)),
            lag(mirror),
            mirror.disks.join(","),
        ]
    };
    render::table(
        columns.map(|name| Column::Left(name, 7)),
        mirrors.iter().map(row),
    )
}

pub(super) fn warnings(mirrors: &[Mirror]) -> String {
    let mut lines = Vec::new();
    for mirror in mirrors {
        let texts = (mirror.error.iter().chain(&mirror.warning)).chain(&mirror.advice);
        lines.extend(texts.map(|text| format!("{}: {text}", mirror.name)));
    }
    render::warnings(&lines)
}

/// The section of `status`, after an empty line. Those that need attention come first.
pub(crate) fn summary(mut mirrors: Vec<Mirror>) -> String {
    mirrors.sort_by_key(|it| {
        !it.overdue
            && it.left_out_disks.is_empty()
            && it.error.is_none()
            && it.warning.is_none()
            && it.advice.is_none()
    });
    match mirrors.len() {
        0 => String::new(),
        1..=NAMED_MAX => format!("\n\n{}", table(&mirrors)),
        all => {
            let (first, more) = (table(&mirrors[..NAMED_MAX]), all - NAMED_MAX);
            format!("\n\n{first}\nand {more} more: see `hedgerow mirror list`")
        }
    }
}

/// The notes of `disk list` on the mirrors of the `listed` disks.
pub(crate) fn notes(mirrors: &[Mirror], listed: &BTreeSet<&str>) -> Vec<String> {
    let is_listed = |it: &&Mirror| it.disks.iter().any(|disk| listed.contains(disk.as_str()));
    let note = |it: &Mirror| {
        let side = if it.serving {
            "primary"
        } else {
            "standby, not served"
        };
        format!("mirror {} ({side}): {}", it.name, it.disks.join(", "))
    };
    let mut notes = Vec::from_iter(mirrors.iter().filter(is_listed).map(note));
    if notes.len() > NAMED_MAX {
        notes.truncate(NAMED_MAX);
        notes.push("more are mirrored: see `hedgerow mirror list`".into());
    }
    notes
}

/// The field `mirror` of `disk show` and `bucket show`.
pub(crate) fn field(mirror: &DiskMirror) -> (&'static str, String) {
    let name = &mirror.name;
    let side = match mirror.standby {
        true => "a standby copy, which is not served",
        false => mirror.no_copy.as_deref().unwrap_or("the primary copy"),
    };
    (
        "mirror",
        format!("{name}: {side}; see `hedgerow mirror show {name}`"),
    )
}

/// Whether the disks hold a point of the peer, and not this cluster's own writes.
pub(super) fn is_copy(mirror: &Mirror) -> bool {
    matches!(mirror.role, "secondary" | "promoting")
}

fn listed(names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| names.join(", "))
}

/// The members without a finished copy, except for those that are shown as left out.
fn uncopied(mirror: &Mirror) -> Option<String> {
    let mut names = mirror.uncopied_disks.clone();
    names.retain(|name| !mirror.left_out_disks.contains(name));
    listed(&names)
}

/// Names the members that a forced promotion of `mirror` does without.
pub(super) fn lacking_warnings(mirror: &Mirror) -> Vec<String> {
    let unfinished = listed(&mirror.uncopied_disks)
        .map(|names| format!("the unfinished first copy of {names} is deleted"));
    let left_out =
        listed(&mirror.left_out_disks).map(|names| format!("this cluster has no copy of {names}"));
    let all = unfinished.into_iter().chain(left_out);
    all.filter(|_| is_copy(mirror)).collect()
}

/// What a forced promotion of `mirror` serves.
pub(super) fn starting_point(mirror: &Mirror) -> String {
    let (peer, age) = (&mirror.peer, time(mirror.lag_seconds));
    match &mirror.point {
        _ if !is_copy(mirror) => "The disks keep the data that they have in this cluster.".into(),
        None => "This cluster has no finished point to serve.".into(),
        Some(point) => format!(
            "The disks start from the point {point}, whose age is {age}. They lack what {peer} \
             has written since."
        ),
    }
}

pub(super) fn compared(sum: &MirrorVerification) -> String {
    let (bytes, rows) = (ByteCount(sum.bytes), render::count(sum.rows, "row"));
    let differences = render::count(sum.differences.len() as u64, "difference");
    format!("compared {bytes} and {rows}: {differences}")
}

pub(super) fn drill(drill: &MirrorDrill) -> String {
    let fields = render::fields([
        ("point", drill.point.clone()),
        ("age", time(Some(drill.age_seconds))),
        ("clones", drill.disks.join(", ")),
    ]);
    let lacking = listed(&drill.left_out_disks)
        .map(|names| format!("the drill lacks {names}, which the mirror has left out"));
    let warnings = render::warnings(lacking.as_slice());
    format!(
        "{fields}\n\nThe clones are closed until access is set, with `hedgerow disk set NAME \
         --allow-ip RANGE`, or --export for a share. Delete them after the drill.{warnings}"
    )
}
