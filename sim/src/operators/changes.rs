//! Operators change the cluster's settings and the first disk's policy, and reboot nodes under
//! maintenance. Each is a class with a stream of its own.
//!
//! Invariant: no change of policy makes the plan's faults more than is survivable.

use hedgerow_env::Random;
use hedgerow_protocol::{PlacementRule, Residence, Roles};

use crate::plan::ground::may_lose_writes;
use crate::plan::survival::Survival;
use crate::plan::{Class, Flash, OperatorOp, Plan, PolicyEdit, Script, SettingsEdit, nanoseconds};
use crate::world::{FaultAction, NodeIndex};

/// Of so many mixed seeds one has its settings changed.
const ONE_CONFIGURES_OF: u64 = 2;
/// Of so many one has its policy changed.
const ONE_CHANGES_OF: u64 = 3;
/// Of so many one has a maintenance.
const ONE_MAINTAINS_OF: u64 = 5;
const MILLISECOND_NS: u64 = 1_000_000;

/// A short `rebuild-after`, so that rebuilds race with nodes that return; sometimes more.
pub(crate) fn draw_settings(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::Settings.is_due(random, ONE_CONFIGURES_OF, wanted) {
        return;
    }
    let rate = (1 + random.below(4)) << 20;
    let blobs = 10 + random.below(40);
    let edit = SettingsEdit {
        rebuild_after_ms: Some(1_000 + random.below(4_000)),
        background_bytes_per_second: random.chance(1, 4).then_some(rate),
        // Large writes leave thousands of blobs.
        split_after_blobs: (random.chance(1, 4) && !plan.large_io).then_some(blobs),
        // Rebalancing also mends placements, and would hide a repair that does not.
        rebalance: random.chance(1, 3).then_some(false),
        tiers: None,
    };
    plan.add_action(0, OperatorOp::Configure(edit));
}

/// One to three changes of policy.
pub(crate) fn draw_policies(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::PolicyChanges.is_due(random, ONE_CHANGES_OF, wanted) {
        return;
    }
    let founders = (0..plan.founders()).map(NodeIndex);
    let hosts = founders.filter(|node| plan.roles(*node).contains(Roles::HBLOCK));
    let hosts = u8::try_from(hosts.count()).unwrap_or(u8::MAX);
    let has_losses = !plan.losses.is_empty();
    let rots = (plan.faults.iter()).any(|fault| matches!(fault.action, FaultAction::RotCopies(_)));
    let damaged = Survival::of(&Script::from(plan.clone())).damaged().len();
    let struck = (damaged + usize::from(has_losses)).max(rots.into());
    // No change makes the plan's damage unsurvivable.
    let [enough, _] = plan.workload_copies();
    let least = u8::try_from(2 * struck)
        .unwrap_or(u8::MAX)
        .clamp(1, enough.max(2));
    let most = (hosts - 2 * u8::from(has_losses)).min(5).max(least);
    for _ in 0..=random.below(3) {
        let mut edit = PolicyEdit::default();
        match random.below(6) {
            0 | 3 if plan.flash != Flash::Nowhere => {
                edit.residence = Some([Residence::Hdd, Residence::Flash][random.index(2)]);
            }
            // A loss is planned for the rule that the disk has.
            1 | 2 if !has_losses => draw_placement(random, plan, &mut edit),
            _ => {
                let more = random.below(u64::from(most - least) + 1);
                edit.replication_factor = Some(least + u8::try_from(more).expect("small"));
            }
        }
        edit.compression = random.chance(1, 3).then(|| random.chance(1, 2));
        let at_ns = random.below(nanoseconds(plan.safety));
        edit.codec = (at_ns % 2 == 1).then_some(hedgerow_protocol::Codec::Zstd);
        plan.add_action(at_ns, OperatorOp::SetPolicy(edit));
    }
}

/// Another rule, or all data centres but one.
fn draw_placement(random: &mut Random, plan: &Plan, edit: &mut PolicyEdit) {
    let rules = [
        PlacementRule::Agnostic,
        PlacementRule::RackAware,
        PlacementRule::DataCentreAware,
    ];
    edit.placement = Some(rules[random.index(rules.len())]);
    if plan.data_centres > 1 && random.chance(1, 2) {
        let mut named: Vec<u16> = (0..plan.data_centres).collect();
        named.remove(random.index(named.len()));
        edit.placement = Some(PlacementRule::DataCentreAware);
        edit.data_centres = Some(named);
    }
}

/// A reboot that outlasts a short `rebuild-after`.
pub(crate) fn draw_maintenance(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::Maintenance.is_due(random, ONE_MAINTAINS_OF, wanted) {
        return;
    }
    let node = NodeIndex(u16::try_from(random.below(plan.founders().into())).expect("few nodes"));
    let end_ns = nanoseconds(plan.safety);
    let at_ns = random.below(end_ns / 2);
    let until_ns = end_ns.min(at_ns + (5_000 + random.below(15_000)) * MILLISECOND_NS);
    if !may_lose_writes(&plan.faults, node) {
        plan.add_action(at_ns, OperatorOp::Maintenance { node, until_ns });
    }
}
