//! The rules that faults set for links and disks: which of them break anything, and making them plain.

use serde_json::Value;

use crate::plan::Script;
use crate::world::{DiskArea, DiskFaults, FaultAction, LinkRules};

/// Takes every chance from an action; what it does for certain stays. True if it had any.
pub(super) fn without_rates(action: &mut FaultAction) -> bool {
    let action = action.innermost_mut();
    let rates = match action {
        FaultAction::Link(_, _, rules) => vec![
            &mut rules.loss_ppm,
            &mut rules.duplicate_ppm,
            &mut rules.reorder_ppm,
            &mut rules.corrupt_ppm,
        ],
        FaultAction::Disk(_, faults) => vec![
            &mut faults.read_error_ppm,
            &mut faults.write_error_ppm,
            &mut faults.sync_error_ppm,
            &mut faults.phantom_write_ppm,
            &mut faults.misdirected_write_ppm,
            &mut faults.misplaced_write_ppm,
            &mut faults.stale_read_ppm,
            &mut faults.misdirected_read_ppm,
            &mut faults.flip_on_read_ppm,
        ],
        _ => Vec::new(),
    };
    let mut had_some = false;
    for rate in rates {
        had_some |= *rate > 0;
        *rate = 0;
    }
    if let FaultAction::Link(_, _, rules) = action {
        // By how much messages were held back says nothing without any that are.
        rules.reorder_ns = 0;
        rules.duplicate_ns = 0;
    }
    if let FaultAction::Disk(_, faults) = action {
        // Nor does where calls would be struck.
        faults.area = DiskArea::default();
    }
    had_some
}

/// Whether any fault leaves something to chance.
pub(super) fn has_rates(script: &Script) -> bool {
    let plan = &script.plan;
    let mut faults = plan.formation.iter().chain(&plan.faults);
    faults.any(|fault| without_rates(&mut fault.action.clone()))
}

/// Where an action's rules stand in its serialised form, and what they are when nothing is wrong.
fn rules(action: &FaultAction) -> Option<(String, Value)> {
    let (place, plain) = match action {
        FaultAction::Begin(_, begun) => {
            let (place, plain) = rules(begun)?;
            return Some((format!("/Begin/1{place}"), plain));
        }
        FaultAction::OnDisk(_, op) => {
            let (place, plain) = rules(op)?;
            return Some((format!("/OnDisk/1{place}"), plain));
        }
        FaultAction::Link(..) => ("/Link/2", serde_json::to_value(LinkRules::default())),
        FaultAction::Disk(..) => ("/Disk/1", serde_json::to_value(DiskFaults::default())),
        _ => return None,
    };
    Some((place.to_owned(), plain.expect("rules are plain data")))
}

/// The fields of an action's rules that break something.
pub(super) fn broken_fields(action: &FaultAction) -> Vec<String> {
    let Some((place, plain)) = rules(action) else {
        return Vec::new();
    };
    let whole = serde_json::to_value(action).expect("actions are plain data");
    let fields = whole.pointer(&place).and_then(Value::as_object);
    let broken = fields
        .into_iter()
        .flatten()
        .filter(|(name, value)| plain.get(name.as_str()) != Some(value));
    broken.map(|(name, _)| name.clone()).collect()
}

/// Gives one field of an action's rules the value that breaks nothing: that of a field which is not there.
pub(super) fn make_plain(action: &mut FaultAction, field: &str) {
    let Some((place, _)) = rules(action) else {
        return;
    };
    let mut whole = serde_json::to_value(&*action).expect("actions are plain data");
    let fields = whole.pointer_mut(&place).and_then(Value::as_object_mut);
    if fields.and_then(|fields| fields.remove(field)).is_some() {
        *action = serde_json::from_value(whole).expect("rules may lack any field");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{LinkState, NodeIndex, SyncMode};

    #[test]
    fn each_broken_field_can_be_made_plain() {
        let disk = DiskFaults {
            sync_error_ppm: 1,
            sync: SyncMode::Lie,
            hesitation_ppm: 30_000,
            thin: true,
            area: DiskArea::Journal,
            ..DiskFaults::default()
        };
        let link = LinkRules {
            state: LinkState::Cut,
            loss_ppm: 1,
            ..LinkRules::default()
        };
        let [one, other] = [0, 1].map(NodeIndex);
        for (mut action, count) in [
            (FaultAction::Disk(one, disk), 5),
            (FaultAction::Link(one, other, link), 2),
        ] {
            let broken = broken_fields(&action);
            assert_eq!(broken.len(), count);
            for field in broken {
                make_plain(&mut action, &field);
            }
            assert_eq!(broken_fields(&action), Vec::<String>::new());
        }
    }
}
