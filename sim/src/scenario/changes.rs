//! Operators change the cluster's settings and the first disk's policy, and reboot nodes under
//! maintenance. Each is a class with a stream of its own.
//!
//! Invariant: no change of policy makes the plan's faults more than is survivable.

use hedgerow_env::Random;
use hedgerow_protocol::{
    PlacementRule, Policy, PolicyChange, Residence, Roles, ServicesEdit, Settings, TierSettings,
};
use serde::{Deserialize, Serialize};

use crate::world::{FaultAction, NodeIndex};

use super::classes::Class;
use super::cluster::data_centre_name;
use super::deep_damage::may_lose_writes;
use super::operators::{OperatorAction, OperatorOp};
use super::plan::Plan;
use super::residences::Flash;
use super::run::nanoseconds;
use super::script::Script;
use super::survival::Survival;

/// Of so many mixed seeds one has its settings changed.
const ONE_CONFIGURES_OF: u64 = 2;
/// Of so many one has its policy changed.
const ONE_CHANGES_OF: u64 = 3;
/// Of so many one has a maintenance.
const ONE_MAINTAINS_OF: u64 = 5;
const MILLISECOND_NS: u64 = 1_000_000;

/// New values of the cluster's settings; `None` keeps one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SettingsEdit {
    /// `rebuild-after`.
    pub rebuild_after_ms: Option<u64>,
    /// The limit of background work.
    pub background_bytes_per_second: Option<u64>,
    /// The size at which shards split.
    pub split_after_blobs: Option<u64>,
    /// Whether containers move for balance.
    pub rebalance: Option<bool>,
    /// When containers move between tiers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tiers: Option<TierSettings>,
}

impl SettingsEdit {
    pub(super) fn apply(self, settings: &mut Settings) {
        let (rate, blobs) = (self.background_bytes_per_second, self.split_after_blobs);
        settings.rebuild_after_ms = self.rebuild_after_ms.unwrap_or(settings.rebuild_after_ms);
        settings.background_bytes_per_second = rate.or(settings.background_bytes_per_second);
        settings.split_after_blobs = blobs.or(settings.split_after_blobs);
        settings.rebalance = self.rebalance.unwrap_or(settings.rebalance);
        if let Some(tiers) = self.tiers {
            settings.set_tiers(tiers);
        }
    }
}

/// New values of the first disk's policy; `None` keeps one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PolicyEdit {
    /// The number of copies.
    pub replication_factor: Option<u8>,
    /// The placement rule.
    pub placement: Option<PlacementRule>,
    /// The kind of pool.
    pub residence: Option<Residence>,
    /// Whether new writes are compressed.
    pub compression: Option<bool>,
    /// The numbers of the data centres that it stays within.
    pub data_centres: Option<Vec<u16>>,
    /// Whether proxies cache its blocks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_cache: Option<bool>,
    /// The codec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub codec: Option<hedgerow_protocol::Codec>,
}

impl PolicyEdit {
    pub(super) fn change(&self) -> PolicyChange {
        let names = |numbers: &Vec<u16>| numbers.iter().copied().map(data_centre_name).collect();
        let mut change = PolicyChange {
            replication_factor: self.replication_factor,
            placement: self.placement,
            residence: self.residence,
            compression: self.compression,
            data_centres: self.data_centres.as_ref().map(names),
            ..PolicyChange::default()
        };
        change.set_services(&ServicesEdit {
            client_cache: self.client_cache,
            ..ServicesEdit::default()
        });
        change.set_codec(self.codec);
        change
    }

    /// Whether the nodes and pools of the moment may be too few for it.
    pub(super) fn may_be_refused(&self) -> bool {
        let compression = self.compression;
        *self
            != Self {
                compression,
                client_cache: self.client_cache,
                ..Self::default()
            }
    }
}

impl Plan {
    /// Every combination of copies and placement rule that the first disk may come to have.
    #[must_use]
    pub fn first_policies(&self) -> Vec<Policy> {
        let mut factors = vec![self.policy.replication_factor];
        let mut rules = vec![self.policy.placement];
        for action in &self.operators {
            if let OperatorOp::SetPolicy(edit) = &action.deed {
                factors.extend(edit.replication_factor);
                rules.extend(edit.placement);
            }
        }
        let policy = |replication_factor, placement| Policy {
            replication_factor,
            placement,
            ..self.policy.clone()
        };
        let with_rules = |factor| rules.iter().map(move |rule| policy(factor, *rule));
        factors.into_iter().flat_map(with_rules).collect()
    }

    fn add_action(&mut self, at_ns: u64, deed: OperatorOp) {
        self.operators.push(OperatorAction { at_ns, deed });
        self.operators.sort_by_key(|action| action.at_ns);
    }
}

/// A short `rebuild-after`, so that rebuilds race with nodes that return; sometimes more.
pub(super) fn draw_settings(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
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
pub(super) fn draw_policies(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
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
pub(super) fn draw_maintenance(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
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
