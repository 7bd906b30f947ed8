//! The story of a mirror's failure: the operations that it names, and the points and rounds since.
//!
//! The class logs each client's operation and each change of the mirror's records. What a round was
//! told to copy comes from the calls between the clusters.

use std::collections::BTreeMap;

use hedgerow_protocol::{
    ChangedRange, MirrorPull, MirrorPulled, PeerAction, PeerAnswer, PeerCall, SERVICE_PEERS, decode,
};

use super::steps::{Kind, Steps, Weight};
use super::surroundings::log;
use crate::run::Report;
use crate::words::listed;
use crate::workloads::mirror::{OPERATION_LOG, RECORD_LOG, blocks_at};
use crate::world::Call;

/// Ranges that a step lists.
const RANGES_MAX: usize = 6;

/// Adds the steps. Returns when the operation in the first line of `text` began, if any.
pub(super) fn tell(report: &Report, text: &str, calls: &[Call], steps: &mut Steps) -> Option<u64> {
    let (mut first_ns, headline) = (None, text.lines().next().unwrap_or_default());
    for (event, _, line) in log(report) {
        let (component, line) = line.split_once(": ").unwrap_or_default();
        if component == RECORD_LOG {
            steps.add(event.at_ns, (Kind::Shard, Weight::Essential), None, line);
        } else if component == OPERATION_LOG
            && let Some((operation, step)) = line.split_once(": ")
            && text.contains(operation)
        {
            let mut weight = Weight::Detail;
            if headline.contains(operation) {
                (first_ns, weight) = (first_ns.or(Some(event.at_ns)), Weight::Decisive);
            }
            steps.add(event.at_ns, (Kind::Client, weight), None, step);
        }
    }
    let from_ns = first_ns?;
    tell_changes(calls, headline, steps);
    Some(from_ns)
}

/// Tells what each round was told of the changes of the disks that `text` names.
fn tell_changes(calls: &[Call], text: &str, steps: &mut Steps) {
    let mut names = BTreeMap::new();
    for call in calls {
        let Some((at_ns, pull, pulled)) = pull_of(call) else {
            continue;
        };
        match (pull, pulled) {
            (MirrorPull::Describe(_, point), MirrorPulled::Point(described)) => {
                for (position, member) in described.members.into_iter().enumerate() {
                    names.insert((point, member.identity(position).number), member.name);
                }
            }
            (MirrorPull::Changes(source, base, _), MirrorPulled::Changes(ranges, _)) => {
                let name = names.get(&(source.point, source.member));
                if let Some(name) = name.filter(|name| text.contains(name.as_str())) {
                    let what = base.map_or("data", |_| "changes");
                    let ranges = ranges_in_words(name, &ranges);
                    let text = format!("asked the primary for the {what} of {name}: {ranges}");
                    let essential = (Kind::Member, Weight::Essential);
                    steps.add(at_ns, essential, Some(call.node), text);
                }
            }
            _ => {}
        }
    }
}

/// Decodes the caller's side of a mirror's pull: when the reply arrived, the request and the reply.
/// Returns `None` for any other call, and for a pull that failed.
fn pull_of(call: &Call) -> Option<(u64, MirrorPull, MirrorPulled)> {
    (call.service.0 == SERVICE_PEERS && !call.is_served).then_some(())?;
    let (at_ns, reply) = call.end.as_ref()?;
    let asked: PeerCall = decode(&call.request.head).ok()?;
    match (asked.action, decode(&reply.as_ref().ok()?.head).ok()?) {
        (PeerAction::Pull(pull), PeerAnswer::Pulled(pulled)) => Some((*at_ns, pull, pulled)),
        _ => None,
    }
}

fn ranges_in_words(member: &str, ranges: &[ChangedRange]) -> String {
    let words = |range: &ChangedRange| {
        let what = if range.is_zero { "zeroed" } else { "written" };
        format!("{} {what}", blocks_at(member, range.offset, range.length))
    };
    let more = ranges.len().saturating_sub(RANGES_MAX);
    let more = (more > 0).then(|| format!("{more} more ranges"));
    match ranges {
        [] => "none".to_owned(),
        _ => listed(ranges.iter().take(RANGES_MAX).map(words).chain(more)),
    }
}
