//! What clients got from the target under load, with and without faults. Pure.
//!
//! A history can be linearizable although nearly every operation failed, or none met a fault.
//!
//! Invariant: a target is not blamed for a failure during a fault or the recovery time after it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::faults::{Fault, FaultRecord};
use super::plan::TestPlan;
use super::workload::WorkloadPlan;

/// The functions that a sound target never refuses. A `cas` or a `lock` may be refused.
const ALWAYS_SERVED: [&str; 3] = ["read", "write", "zero"];
/// An outage lasts at least so long, which an election or a busy machine does not explain.
const OUTAGE_NS: u64 = 10_000_000_000;
/// Fewer operations than this show no trend.
const SAMPLE_MIN: usize = 10;
/// In an outage, fewer than one operation in so many succeed. More failures than one in so many
/// deserve a warning.
const ONE_IN: usize = 10;
/// An operation that takes so long has noticed a fault.
const SLOW_NS: u64 = 500_000_000;

/// An operation that ended under load. Times are on the history's clock.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    pub(super) function: &'static str,
    pub(super) began_ns: u64,
    pub(super) ended_ns: u64,
    /// `None` if it succeeded.
    pub(super) error: Option<Arc<str>>,
    /// Its client stopped waiting for the answer.
    pub(super) is_given_up: bool,
}

impl Attempt {
    fn overlaps(&self, record: &FaultRecord) -> bool {
        record.at_ns <= self.ended_ns && record.until_ns.is_some_and(|end| self.began_ns <= end)
    }

    /// A client that crashes on purpose gives up early, whatever the target does.
    fn is_disturbed(&self) -> bool {
        let is_refused = self.error.is_some() && !self.is_given_up;
        self.ended_ns - self.began_ns >= SLOW_NS
            || is_refused && ALWAYS_SERVED.contains(&self.function)
    }
}

/// What the attempts show.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Findings {
    /// Why the test cannot be *valid*.
    pub(super) missing: Vec<String>,
    /// Why a *valid* test shows less than it seems to.
    pub(super) warnings: Vec<String>,
}

/// Judges `attempts`, which are in the order of their ends. `records` are those of the plan's faults.
pub(super) fn judge(
    plan: &TestPlan,
    records: &[FaultRecord],
    attempts: &[Attempt],
    are_faults_verified: bool,
) -> Findings {
    let mut findings = Findings::default();
    // There a write deletes or resizes a disk that another client may have deleted.
    let refuses_writes = matches!(plan.workload, WorkloadPlan::DiskLifecycle(_));
    let is_judged = |function: &&str| *function != "write" || !refuses_writes;
    for function in ALWAYS_SERVED.into_iter().filter(is_judged) {
        let own = attempts.iter().filter(|it| it.function == function);
        let stretches = fault_free(own, records, plan.recovery_ms * 1_000_000);
        let all = stretches.concat();
        if let Some(outage) = stretches.iter().find_map(|stretch| outage(stretch)) {
            findings.missing.push(failures_in_words(outage));
        } else if failures(&all) >= SAMPLE_MIN.max(all.len() / ONE_IN) {
            findings.warnings.push(failures_in_words(&all));
        }
    }
    let struck = Vec::from_iter(records.iter().filter(|record| record.struck));
    let tried = || (attempts.iter()).filter(|it| struck.iter().any(|record| it.overlaps(record)));
    let succeeded_within = |it: &Attempt| {
        let during =
            |record: &&FaultRecord| it.overlaps(record) && record.until_ns >= Some(it.ended_ns);
        it.error.is_none() && struck.iter().any(during)
    };
    if !struck.is_empty() && tried().next().is_none() {
        let text = "no operation was tried while a fault was in force";
        findings.missing.push(text.to_owned());
    } else if !struck.is_empty() && !tried().any(succeeded_within) {
        let text = "no operation succeeded while a fault was in force, so the test shows only that \
                    the target recovers";
        findings.warnings.push(text.to_owned());
    }
    if !are_faults_verified {
        findings.warnings.extend(unnoticed(plan, records, attempts));
    }
    findings
}

/// The attempts that ended outside every fault and its recovery time, split at the faults.
fn fault_free<'a>(
    attempts: impl Iterator<Item = &'a Attempt>,
    records: &[FaultRecord],
    recovery_ns: u64,
) -> Vec<Vec<&'a Attempt>> {
    let excused = |it: &FaultRecord| it.at_ns..it.until_ns.unwrap_or(it.at_ns) + recovery_ns;
    let mut excused: Vec<Range<u64>> = records.iter().map(excused).collect();
    excused.sort_by_key(|range| range.start);
    let mut excused = excused.into_iter().peekable();
    let (mut stretches, mut stretch, mut from_ns) = (Vec::new(), Vec::new(), 0);
    for attempt in attempts {
        while let Some(range) = excused.next_if(|range| range.start <= attempt.ended_ns) {
            from_ns = range.end.max(from_ns);
            stretches.push(std::mem::take(&mut stretch));
        }
        if attempt.began_ns >= from_ns {
            stretch.push(attempt);
        }
    }
    stretches.push(stretch);
    stretches
}

/// The first outage among `attempts`, from its first failure to its last.
fn outage<'a, 'b>(attempts: &'a [&'b Attempt]) -> Option<&'a [&'b Attempt]> {
    let mut successes = vec![0];
    for attempt in attempts {
        successes.push(successes[successes.len() - 1] + usize::from(attempt.error.is_none()));
    }
    // The shortest window from `first` that is long and large enough, if it is an outage.
    let window_end = |first: usize| {
        let until_ns = attempts[first].ended_ns + OUTAGE_NS;
        let last = attempts.partition_point(|it| it.ended_ns < until_ns);
        let end = (last + 1).max(first + SAMPLE_MIN);
        ((successes.get(end)? - successes[first]) * ONE_IN < end - first).then_some(end)
    };
    let mut failed = (0..attempts.len()).filter(|at| attempts[*at].error.is_some());
    let (first, mut end) = failed.find_map(|first| Some((first, window_end(first)?)))?;
    for next in failed {
        if next > end {
            break;
        }
        end = window_end(next).unwrap_or(next + 1).max(end);
    }
    let last = attempts[..end].iter().rposition(|it| it.error.is_some())?;
    Some(&attempts[first..=last])
}

fn failures(attempts: &[&Attempt]) -> usize {
    attempts.iter().filter(|it| it.error.is_some()).count()
}

/// `attempts` are of one function, and some have failed.
fn failures_in_words(attempts: &[&Attempt]) -> String {
    let mut errors = BTreeMap::<&str, usize>::new();
    for error in attempts.iter().filter_map(|it| it.error.as_deref()) {
        *errors.entry(error).or_default() += 1;
    }
    let commonest = errors.into_iter().max_by_key(|(_, count)| *count);
    let (first, last) = (attempts[0], attempts[attempts.len() - 1]);
    let [from, until] = [first.began_ns, last.ended_ns].map(|at_ns| at_ns as f64 / 1e9);
    format!(
        "with no fault in force, {} of {} {}s failed between {from:.1} and {until:.1} s, most \
         often with: {}",
        failures(attempts),
        attempts.len(),
        first.function,
        commonest.unwrap_or_default().0,
    )
}

/// A warning for each nemesis that has stopped processes without disturbing any operation.
fn unnoticed(plan: &TestPlan, records: &[FaultRecord], attempts: &[Attempt]) -> Vec<String> {
    let disturbed = Vec::from_iter(attempts.iter().filter(|it| it.is_disturbed()));
    let mut noticed = BTreeMap::<&str, bool>::new();
    for (timed, record) in plan.faults.iter().zip(records) {
        if record.struck && stops_processes(&timed.fault) {
            *noticed.entry(&record.kind).or_default() |=
                disturbed.iter().any(|it| it.overlaps(record));
        }
    }
    let warning = |(kind, _)| {
        format!(
            "no operation failed or slowed during any fault of {kind}: check that its commands \
             work, and that they strike nodes that the clients need"
        )
    };
    let unnoticed = noticed.into_iter().filter(|(_, is_noticed)| !is_noticed);
    unnoticed.map(warning).collect()
}

/// Whether the fault is a signal to processes, which has struck as soon as it is sent.
pub(super) fn stops_processes(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Kill { .. } | Fault::Restart { .. } | Fault::Pause { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::workload::RegisterPlan;
    use crate::run::{ClientPlan, TimedFault};

    const MILLISECOND_NS: u64 = 1_000_000;

    /// Judges ten writes a second for a minute, of which those fail whose time `fails` accepts.
    fn judged(kills_ms: &[Range<u64>], is_verified: bool, fails: fn(u64) -> bool) -> Findings {
        let clients = ClientPlan {
            concurrency: 1,
            rate: 10,
            crash_ppm: 0,
            timeout_ms: 1_000,
        };
        let workload = WorkloadPlan::CasRegister(RegisterPlan {
            keys: 1,
            reads_percent: 50,
            skew: 0,
        });
        let mut plan = TestPlan::draw(1, (1, 60), workload, clients, (&[], 0)).unwrap();
        let mut records = Vec::new();
        for kill in kills_ms {
            plan.faults.push(TimedFault {
                kind: "kill".to_owned(),
                at_ms: kill.start,
                until_ms: kill.end,
                fault: Fault::Kill { nodes: vec![0] },
                aim: None,
            });
            records.push(FaultRecord {
                at_ns: kill.start * MILLISECOND_NS,
                until_ns: Some(kill.end * MILLISECOND_NS),
                kind: "kill".to_owned(),
                nodes: Vec::new(),
                text: String::new(),
                struck: true,
                unverified: false,
            });
        }
        let attempts = Vec::from_iter((0..60_000).step_by(100).map(|at_ms| Attempt {
            function: "write",
            began_ns: at_ms * MILLISECOND_NS,
            ended_ns: (at_ms + 1) * MILLISECOND_NS,
            error: fails(at_ms).then(|| "EPERM".into()),
            is_given_up: false,
        }));
        judge(&plan, &records, &attempts, is_verified)
    }

    #[test]
    fn a_quick_failure_disturbs_unless_its_client_gave_up() {
        let failed = |is_given_up| Attempt {
            function: "write",
            began_ns: 0,
            ended_ns: MILLISECOND_NS,
            error: Some("no answer after all".into()),
            is_given_up,
        };
        assert!(failed(false).is_disturbed() && !failed(true).is_disturbed());
    }

    #[test]
    fn a_target_must_work_while_no_fault_is_in_force() {
        assert_eq!(judged(&[], true, |_| false), Findings::default());
        let said = "with no fault in force, 390 of 390 writes failed between 1.0 and 39.9 s, most \
                    often with: EPERM";
        let read_only = judged(&[], true, |at_ms| (1_000..40_000).contains(&at_ms));
        assert_eq!(read_only.missing, [said]);
        let flapping = judged(&[], true, |at_ms| !at_ms.is_multiple_of(5_000));
        assert_eq!(flapping.missing.len(), 1);
        let brief = judged(&[], true, |at_ms| (1_000..8_000).contains(&at_ms));
        assert!(brief.missing.is_empty() && brief.warnings[0].contains("70 of 600 writes"));
    }

    #[test]
    fn a_fault_excuses_failures_until_the_recovery_time_is_over() {
        let kills = [2_000..4_000, 8_000..9_000];
        let slow_to_recover = judged(&kills, false, |at_ms| at_ms > 3_000);
        assert_eq!(slow_to_recover, Findings::default());
    }

    #[test]
    fn faults_that_clients_never_met_or_noticed_prove_little() {
        let idle = judged(&[2_010..2_090, 3_010..3_090], true, |_| false);
        assert!(idle.missing[0].starts_with("no operation was tried"));
        let kills = [2_000..4_000, 5_000..6_000];
        let down = judged(&kills, false, |at_ms| (2_000..=6_000).contains(&at_ms));
        assert!(down.missing.is_empty() && down.warnings.len() == 1);
        assert!(down.warnings[0].starts_with("no operation succeeded while"));
        let unmoved = judged(&kills, false, |_| false);
        assert!(unmoved.warnings[0].starts_with("no operation failed or slowed"));
        assert_eq!(judged(&kills, true, |_| false), Findings::default());
    }
}
