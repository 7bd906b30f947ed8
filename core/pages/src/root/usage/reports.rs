//! The nodes' reports of traffic, and the gaps that a process leaves if it stops without a last one.

use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{NodeId, WallTime};
use hedgerow_protocol::{
    Reporter, Reporters, USAGE_REPORT_PERIOD, Uncounted, UsageGap, UsageReport, encode,
};

use super::{REPORTERS, months};
use crate::fields::{Put, Take};
use crate::root::{keys, tables};
use crate::state::{StateError, Update, View};

/// Processes that are kept for one node. No report is delayed for so many restarts.
const REPORTERS_MAX: usize = 32;
/// A process that has not reported for this long has missed a report.
const SILENCE_MAX: Duration = USAGE_REPORT_PERIOD.saturating_mul(2);

fn key(node: NodeId) -> Vec<u8> {
    Put::new(REPORTERS).u64(node.0).done()
}

fn all(view: &dyn View) -> Result<Vec<(NodeId, Reporters)>, StateError> {
    let rows = tables::rows(view, &keys::kind(REPORTERS))?.into_iter();
    rows.map(|(key, row)| {
        let node = NodeId(Take::new(&key[1..], "key of a node's reporters").u64()?);
        Ok((node, tables::read_value(&row)?))
    })
    .collect()
}

/// The end of the gap that `reporter` leaves, as it looks `now`.
fn gap_end(reporter: &Reporter, now: WallTime) -> Option<WallTime> {
    let is_silent = Duration::from_millis(now.0.saturating_sub(reporter.until.0)) > SILENCE_MAX;
    let end = reporter.missed.or(is_silent.then_some(now));
    end.filter(|_| !reporter.is_complete && !active(Mutant::UsageGapUnnamed))
}

/// Forgets the oldest process that left no gap, or else joins the two oldest gaps.
fn make_room(reporters: &mut Vec<Reporter>) {
    if reporters.len() < REPORTERS_MAX {
        return;
    }
    match reporters.iter().position(|one| one.is_complete) {
        Some(position) => drop(reporters.remove(position)),
        None => {
            let oldest = reporters.remove(0);
            reporters[0].until = reporters[0].until.min(oldest.until);
        }
    }
}

pub(super) fn add(state: &mut dyn Update, report: &UsageReport) -> Result<(), StateError> {
    let Reporters(mut reporters) = tables::read(state, &key(report.node))?.unwrap_or_default();
    let own = Reporter {
        process: report.process,
        sequence: report.sequence,
        until: report.until,
        is_complete: report.is_last,
        missed: None,
    };
    match reporters.iter_mut().find(|one| one.process == own.process) {
        Some(known) if known.sequence < own.sequence => *known = own,
        Some(_) if active(Mutant::UsageCountedTwice) => {}
        Some(_) => return Ok(()),
        None => {
            make_room(&mut reporters);
            reporters.push(own);
        }
    }
    // A node has one process at a time. If this report is a former one's, the next corrects it.
    for other in (reporters.iter_mut()).filter(|one| one.process != report.process) {
        other.missed.get_or_insert(report.until.max(other.until));
    }
    state.put(&key(report.node), &encode(&Reporters(reporters)))?;
    months::add_pending(state, Some(report.node), report.amounts.clone())
}

/// Ends the gaps of the processes that have fallen silent, and forgets the expired ones. A process
/// that was only cut off closes its gap with its next report.
pub(super) fn review(state: &mut dyn Update, now: WallTime) -> Result<(), StateError> {
    for (node, before) in all(state)? {
        let mut after = before.clone();
        for reporter in &mut after.0 {
            reporter.missed = reporter.missed.or(gap_end(reporter, now));
        }
        (after.0).retain(|one| !months::has_expired(one.missed.unwrap_or(one.until), now));
        if after.0.is_empty() {
            state.delete(&key(node))?;
        } else if after != before {
            state.put(&key(node), &encode(&after))?;
        }
    }
    Ok(())
}

/// The gaps, and the time up to which all other processes have reported.
pub(super) fn coverage(
    view: &dyn View,
    now: WallTime,
) -> Result<(Vec<UsageGap>, WallTime), StateError> {
    let (mut gaps, mut reported) = (Vec::new(), now);
    for (node, Reporters(reporters)) in all(view)? {
        for reporter in reporters.iter().filter(|one| !one.is_complete) {
            match gap_end(reporter, now) {
                Some(to) => gaps.push(UsageGap {
                    uncounted: Uncounted::Traffic(Some(node)),
                    from: reporter.until,
                    to,
                }),
                None => reported = reported.min(reporter.until),
            }
        }
    }
    Ok((gaps, reported))
}
