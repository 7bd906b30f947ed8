//! Changes the policy of disks, checks the data centres of new ones, and warns of disks that their
//! data centres cannot hold.
//!
//! Does not: check a policy against the cluster. The root does, as part of the command.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_pages::root::check_policy_change;
use hedgerow_protocol::{
    AdminReply, DiskEntry, LEVEL_HEALING, Location, PlacementRule, RootCommand, RootRefusal,
    SetPolicy, Topology, check_data_centre_names,
};

use crate::admin::{AdminError, AdminService, GROUP_TIMEOUT};

impl AdminService {
    pub(super) async fn set_policy(&self, request: SetPolicy) -> Result<AdminReply, AdminError> {
        check_policy_change(&request.change)?;
        let entry = self.entry(request.disk).await?;
        self.check_room_for_change(&entry, &request.change).await?;
        let mut options = entry.options;
        options.protected = request.change.protected.unwrap_or(options.protected);
        let record = self.disk_command(RootCommand::SetPolicy(request)).await?;
        Ok(self.report_changed(record, options.protected).await)
    }

    /// Checks that the new disk `name` can be kept within data centres of these names.
    pub(super) async fn check_data_centres(
        &self,
        name: &str,
        data_centres: &[String],
    ) -> Result<(), AdminError> {
        check_data_centre_names(data_centres).map_err(AdminError::invalid)?;
        // The command is of level 2, where the root would store the names and nothing would obey
        // them. A level is never lowered, so the check still holds when the command is applied.
        let listed = self.groups.disk_entries(Some(name), GROUP_TIMEOUT).await?;
        let (needed, committed) = (LEVEL_HEALING, listed.feature_level);
        if committed < needed {
            return Err(RootRefusal::FeatureLevel { needed, committed }.into());
        }
        Ok(())
    }
}

/// What an operator should know of the nodes that can hold the disk.
pub(super) fn warnings(entry: &DiskEntry, topology: &Topology) -> Vec<String> {
    let sites = data_centres_warning(entry, topology).into_iter();
    sites
        .chain(lone_node_warning(entry, topology))
        .chain(super::erasure::warning(entry, topology))
        .collect()
}

fn data_centres_warning(entry: &DiskEntry, topology: &Topology) -> Option<String> {
    let (policy, named) = (&entry.record.policy, entry.options.data_centres());
    let keepers = topology.nodes.iter().filter(|node| node.keeps_data());
    let sites: Vec<&String> = keepers.map(|node| &node.location.data_centre).collect();
    if named.is_empty() {
        let is_spread = sites.iter().collect::<BTreeSet<_>>().len() > 1;
        return (policy.placement == PlacementRule::RackAware && is_spread).then(|| {
            format!(
                "this rack-aware disk is not kept within one data centre; `hedgerow disk set {} \
                 --placement rack-aware` does that once one has {} nodes that keep data",
                entry.record.name, policy.replication_factor
            )
        });
    }
    // Such as after a data centre was renamed in its nodes' configuration.
    let nodes = sites.iter().filter(|site| named.contains(site)).count();
    (!sites.is_empty() && nodes < usize::from(policy.replication_factor)).then(|| {
        format!(
            "its data centres ({}) have {nodes} nodes for {} copies: add nodes there, or name \
             others with `hedgerow disk set {} --data-centres`",
            named.join(", "),
            policy.replication_factor,
            entry.record.name
        )
    })
}

fn lone_node_warning(entry: &DiskEntry, topology: &Topology) -> Option<String> {
    let (policy, named) = (&entry.record.policy, entry.options.data_centres());
    let keepers = topology.nodes.iter().filter(|node| node.keeps_data());
    let allowed =
        keepers.filter(|node| named.is_empty() || named.contains(&node.location.data_centre));
    let nodes = Vec::from_iter(allowed.map(|node| (node.name.as_str(), &node.location)));
    let node = lone_node(policy.placement, policy.replication_factor, &nodes)?;
    Some(format!(
        "writes will wait whenever {node} is down, since they must reach two racks or data \
         centres and the disk's other nodes share one: add a node, or use `--placement agnostic`"
    ))
}

/// The one of `nodes` that every write needs, because it is alone in one of two failure domains and
/// no spare node can replace it. Fewer than three nodes are all needed, under any rule.
fn lone_node<'a>(
    rule: PlacementRule,
    copies: u8,
    nodes: &[(&'a str, &Location)],
) -> Option<&'a str> {
    if rule == PlacementRule::Agnostic || !(3..=usize::from(copies)).contains(&nodes.len()) {
        return None;
    }
    let mut domains = BTreeMap::<_, Vec<&str>>::new();
    for (name, location) in nodes {
        let rack = (rule == PlacementRule::RackAware).then_some(&location.rack);
        domains
            .entry((&location.data_centre, rack))
            .or_default()
            .push(name);
    }
    let alone = domains.values().find(|names| names.len() == 1)?;
    (domains.len() == 2).then_some(alone[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_needed_if_it_is_alone_in_one_of_two_domains_and_none_is_spare() {
        use PlacementRule::{Agnostic, DataCentreAware, RackAware};
        for (rule, places, needed) in [
            (RackAware, "a/1 a/2 a/1", Some("a/2")),
            (RackAware, "a/1 a/2 a/3", None),
            (RackAware, "a/1 a/1 a/1", None),
            (RackAware, "a/1 a/2 a/1 a/1", None),
            (DataCentreAware, "a/1 a/2 b/1", Some("b/1")),
            (DataCentreAware, "a/1 a/2 a/1", None),
            (Agnostic, "a/1 a/1 b/1", None),
        ] {
            let names = places.split(' ');
            let locations = Vec::from_iter(names.clone().map(|it| Location {
                data_centre: it[..1].into(),
                rack: it[2..].into(),
            }));
            let nodes = Vec::from_iter(names.zip(&locations));
            assert_eq!(lone_node(rule, 3, &nodes), needed, "{places}");
        }
    }
}
