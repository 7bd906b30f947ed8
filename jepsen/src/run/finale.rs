//! What a target must do once all faults have ended: serve the final reads, take the final writes,
//! and show no misdirected write.
//!
//! Invariants: the reads come first, so that no write hides a lost one; the scan comes last, so that
//! it covers every write; each step has the plan's whole recovery time.

use std::time::Duration;

use hedgerow_env::event;

use super::clients::{FINALE_PAUSE, Shared, Slot, each_once, with};
use super::plan::TestPlan;
use super::recorder::Phase;
use super::scan::Scan;
use super::target::{Completion, Incident, Operation};
use super::workload::block::{self, Request, Span};
use crate::history::Value;

/// The target did not recover.
pub(super) struct NotRecovered {
    /// What did not succeed.
    pub(super) why: String,
    /// What that shows of the target beyond that it does not serve.
    pub(super) defect: Option<Incident>,
}

/// Runs the three steps. Returns what the scan has covered, if there was one and it found nothing.
pub(super) async fn run(
    shared: &Shared,
    plan: &TestPlan,
    scan: Option<Scan>,
) -> Result<Option<String>, NotRecovered> {
    let mut slot = Slot::new(shared, plan, plan.clients.concurrency + 1);
    let limit = Duration::from_millis(plan.recovery_ms);
    shared.recorder.enter(Phase::FinalReads);
    let reads = with(&shared.generator, |generator| generator.finale());
    if !slot.all(reads.clone(), limit).await {
        return Err(NotRecovered {
            why: "the final reads did not succeed".to_owned(),
            defect: lost_data(shared, plan, reads).await,
        });
    }
    shared.recorder.enter(Phase::FinalWrites);
    if let Err(failure) = final_writes(shared, &mut slot, limit).await {
        return Err(not_recovered(shared, "the final writes", limit, &failure).await);
    }
    let Some(scan) = scan else {
        return Ok(None);
    };
    final_scan(shared, &mut slot, scan, limit).await
}

/// Tries each of the final reads once more: is it the cluster that does not serve, or some of its data?
async fn lost_data(shared: &Shared, plan: &TestPlan, reads: Vec<Operation>) -> Option<Incident> {
    let (failing, succeeded) = each_once(shared, plan, reads).await;
    let first = failing.first()?;
    let why = if succeeded >= failing.len() {
        "lost"
    } else if shared.target.says_it_is_whole().await {
        "and the cluster says that nothing is amiss"
    } else {
        return None;
    };
    Some(Incident {
        node: "the final reads".to_owned(),
        text: format!(
            "{} of {} are not answered though all faults ended more than {} s ago, such as {}: {why}",
            failing.len(),
            failing.len() + succeeded,
            plan.recovery_ms / 1000,
            in_words(first),
        ),
        defect: true,
    })
}

/// Such as `the read of blocks 8 to 11`.
fn in_words(operation: &Operation) -> String {
    match (Request::of(operation), operation.key) {
        (Some(Request::Read(Span { first, count })), _) => {
            format!("the read of blocks {first} to {}", first + count - 1)
        }
        (_, Some(key)) => format!("{} of key {key}", operation.function),
        _ => format!("{} {}", operation.function, operation.argument),
    }
}

/// The scan could not read `span` for as long as `limit`. That is a defect if one of its blocks fails
/// both before and after a read of `control`, which the final reads have read, succeeds.
async fn unreadable(
    shared: &Shared,
    slot: &mut Slot<'_>,
    (span, control): (Span, Option<Span>),
    (limit, failure): (Duration, &str),
) -> NotRecovered {
    let mut outcome = not_recovered(shared, "the scan", limit, failure).await;
    for first in span.first..span.first + span.count {
        let block = Span { first, count: 1 };
        if read_blocks(slot, block).await.is_ok() {
            continue;
        }
        if let Some(control) = control
            && read_blocks(slot, control).await.is_ok()
            && let Err(failure) = read_blocks(slot, block).await
        {
            let seconds = limit.as_secs();
            outcome.defect = Some(Incident {
                node: format!("block {first}"),
                text: format!(
                    "unreadable for {seconds} s, while other blocks can be read ({failure})"
                ),
                defect: true,
            });
        }
        break;
    }
    outcome
}

/// A `step` has failed for as long as `limit`: a defect if the cluster reports no problem.
async fn not_recovered(
    shared: &Shared,
    step: &str,
    limit: Duration,
    failure: &str,
) -> NotRecovered {
    let text = format!("did not succeed within {} s ({failure})", limit.as_secs());
    let is_whole = shared.target.says_it_is_whole().await;
    NotRecovered {
        why: format!("{step} {text}"),
        defect: is_whole.then(|| Incident {
            node: step.to_owned(),
            text: format!("{text}, and the cluster says that nothing is amiss"),
            defect: true,
        }),
    }
}

/// The answer, or the operation with its error.
fn answer(operation: &Operation, completion: Completion) -> Result<Value, String> {
    match completion {
        Completion::Ok(answer) => Ok(answer),
        Completion::Fail(why) | Completion::Unknown(why) => Err(format!(
            "{} {}: {why}",
            operation.function, operation.argument
        )),
    }
}

/// Performs new final writes until all of one attempt succeed, or returns the last failure.
async fn final_writes(shared: &Shared, slot: &mut Slot<'_>, limit: Duration) -> Result<(), String> {
    let give_up = shared.env.now() + limit;
    let timeout = Duration::from_millis(shared.plan.timeout_ms);
    'attempt: loop {
        for operation in with(&shared.generator, |generator| generator.final_writes()) {
            while let Err(failure) = answer(&operation, slot.perform(&operation, timeout).await) {
                if shared.env.now() >= give_up {
                    return Err(failure);
                }
                shared.env.sleep(FINALE_PAUSE).await;
                // A read can be repeated as it is. A write needs a new value.
                if !operation.function.starts_with("read") {
                    continue 'attempt;
                }
            }
        }
        return Ok(());
    }
}

/// What each block of `span` reads as. The history does not record the read: a scan has millions of
/// blocks, and the model does not know what they held before the test.
async fn read_blocks(slot: &mut Slot<'_>, span: Span) -> Result<Vec<Value>, String> {
    let operation = block::operation("read", span, None);
    let found = answer(&operation, slot.perform_unrecorded(&operation).await)?;
    let blocks = found.sequence().and_then(|found| found.last()?.sequence());
    let blocks = blocks.filter(|blocks| blocks.len() as u64 == span.count);
    let malformed = || format!("read {}: a malformed answer", operation.argument);
    blocks.map(<[Value]>::to_vec).ok_or_else(malformed)
}

/// Reads what the device holds before the first write. Blocks that cannot be read are left out.
pub(super) async fn take_baseline(shared: &Shared, slot: &mut Slot<'_>, scan: &mut Scan) {
    let (env, Some(time)) = (&shared.env, scan.baseline_time()) else {
        return;
    };
    event!(env, Info, "jepsen", "reading what the device holds");
    let end = env.now() + time;
    for span in scan.spans() {
        match read_blocks(slot, span).await {
            Ok(found) if scan.add_to_baseline(span, &found) => {}
            Ok(_) => break,
            Err(failure) => {
                event!(env, Warn, "jepsen", "left out of the scan: {failure}");
                env.sleep(FINALE_PAUSE).await;
            }
        }
        if env.now() >= end {
            break;
        }
    }
}

/// Reads the unused blocks, and records the first that has changed as a corrupt read. Returns what it
/// has covered if none has. It fails if a read does not succeed within `limit`.
async fn final_scan(
    shared: &Shared,
    slot: &mut Slot<'_>,
    mut scan: Scan,
    limit: Duration,
) -> Result<Option<String>, NotRecovered> {
    let env = &shared.env;
    event!(env, Info, "jepsen", "scanning for misdirected writes");
    let reads = with(&shared.generator, |generator| generator.finale());
    let volumes = scan.volumes(reads.iter().filter_map(Request::of));
    let control = reads.iter().find_map(|read| match Request::of(read)? {
        Request::Read(span) => Some(span),
        Request::Write(..) | Request::Zero(_) => None,
    });
    let (end, mut covered) = (env.now() + scan.final_time(), 0);
    for chunk in scan.take_chunks(&volumes) {
        let give_up = env.now() + limit;
        let found = loop {
            match read_blocks(slot, chunk.span).await {
                Ok(found) => break found,
                Err(failure) if env.now() >= give_up => {
                    let spans = (chunk.span, control);
                    return Err(unreadable(shared, slot, spans, (limit, &failure)).await);
                }
                Err(_) => env.sleep(FINALE_PAUSE).await,
            }
        };
        if let Some((first, found)) = scan.first_change(&chunk, &found) {
            // An answer describes only its first corrupt block, so this block is read by itself.
            let span = Span { first, count: 1 };
            let again = read_blocks(slot, span).await.unwrap_or_default().pop();
            let again = again.filter(|again| chunk.has_changed(first, again));
            let described = scan.describe(first, &again.unwrap_or(found));
            let read = block::operation("read", span, None);
            slot.record(&read, block::answer_of(span, vec![described]));
            return Ok(None);
        }
        covered += chunk.span.count;
        if env.now() >= end {
            break;
        }
    }
    if covered == 0 && scan.baseline_time().is_some() {
        let failure = "no unused block could be read before the test";
        return Err(not_recovered(shared, "the scan", limit, failure).await);
    }
    Ok(Some(scan.summary(covered, volumes.len())))
}
