//! Finds the groups that have no majority because replicas are damaged, and tells an operator what to do.
//!
//! Invariant: a recovery is advised only if no member can repair the others or vote again, since it may
//! give up the newest changes.
//! Does not: need the root group. It goes by the table that this node knows.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use hedgerow_env::{GroupId, NodeId};
use hedgerow_net::{GroupClient, GroupName, Peer};
use hedgerow_protocol::{GroupRecord, NodeReply, NodeRequest, ReplicaHealth, ReplicaStatus};

use crate::control::HEALTH_TIMEOUT;

/// What a node has said of its replicas.
enum Answer {
    Replicas(Vec<ReplicaStatus>),
    /// It answers, but cannot tell.
    Older,
    Silent,
}

/// Each node's name and answer.
type Answers = BTreeMap<NodeId, (String, Answer)>;

/// The advice for the first group that damage has stopped, if there is one.
pub(crate) async fn advice(groups: &GroupClient) -> Option<String> {
    let (directory, table) = (groups.directory(), groups.directory().table());
    let all: Vec<&GroupRecord> = [&table.root].into_iter().chain(table.distinct()).collect();
    let members = all.iter().flat_map(|group| &group.members);
    let peers = BTreeMap::from_iter(members.map(|member| {
        let address = directory.address_of(member.node);
        (
            member.node,
            address.unwrap_or_else(|| member.address.clone()),
        )
    }));
    let asked = Vec::from_iter(
        peers
            .into_iter()
            .map(|(node, address)| ask(groups, node, address)),
    );
    let answers: Answers = join_all(asked).await.into_iter().collect();
    let mut stopped = all.iter().filter_map(|group| judge(group, &answers));
    Some(match (stopped.next()?, stopped.count()) {
        (first, 0) => first,
        (first, more) => format!("{first}. Damage has stopped {more} more of the groups"),
    })
}

async fn ask(groups: &GroupClient, node: NodeId, address: String) -> (NodeId, (String, Answer)) {
    let peer = Peer::new(address.clone(), node);
    let replicas = groups.node_request(&peer, &NodeRequest::Replicas, HEALTH_TIMEOUT);
    let described = groups.node_request(&peer, &NodeRequest::Describe, HEALTH_TIMEOUT);
    let answer = match futures_util::future::join(replicas, described).await {
        (Some(NodeReply::Replicas { name, replicas }), _) => (name, Answer::Replicas(replicas)),
        (None, Some(NodeReply::Described { record, .. })) => (record.name, Answer::Older),
        _ => {
            let topology = groups.directory().topology();
            let record = topology.nodes.iter().find(|one| one.node == node);
            (record.map_or(address, |it| it.name.clone()), Answer::Silent)
        }
    };
    (node, answer)
}

/// The members of one group, by the names of their nodes.
#[derive(Default)]
struct Members<'a> {
    /// With the term and index of the last entry.
    intact: Vec<((u64, u64), &'a str)>,
    /// With those of the entry that a peer must have.
    stuck: Vec<((u64, u64), &'a str)>,
    retired: Vec<&'a str>,
    /// For room, for a drive that fails reads, or for log entries.
    waiting: Vec<&'a str>,
    older: Vec<&'a str>,
    silent: Vec<&'a str>,
}

fn judge(group: &GroupRecord, answers: &Answers) -> Option<String> {
    let mut members = Members::default();
    for member in &group.members {
        let (name, answer) = answers.get(&member.node)?;
        let own = |it: &&ReplicaStatus| it.group == group.group && it.member == member.member;
        match answer {
            Answer::Older => members.older.push(name),
            Answer::Silent => members.silent.push(name),
            Answer::Replicas(all) => match all.iter().find(own).map(|it| (it.health, it.last)) {
                Some((ReplicaHealth::Stuck, needed)) => members.stuck.push((needed, name.as_str())),
                Some((ReplicaHealth::Retired, _)) => members.retired.push(name),
                Some((ReplicaHealth::Waiting, _)) => members.waiting.push(name),
                Some((ReplicaHealth::Repairing, _)) | None => {}
                Some((_, last)) => members.intact.push((last, name.as_str())),
            },
        }
    }
    // A replica learns only in its next round that a peer has returned.
    let intact = &members.intact;
    let has = |(term, index): (u64, u64)| {
        intact
            .iter()
            .any(|(last, _)| last.0 >= term && last.1 >= index)
    };
    members.stuck.retain(|(needed, _)| !has(*needed));
    let damaged = members.stuck.len() + members.retired.len();
    let absent = members.silent.len() + members.waiting.len();
    let is_stopped = damaged > 0 && 2 * (damaged + absent) >= group.members.len();
    is_stopped.then(|| members.advise(group.group, group.members.len()))
}

impl Members<'_> {
    fn advise(&self, group: GroupId, count: usize) -> String {
        let mut damaged = self.retired.clone();
        damaged.extend(self.stuck.iter().map(|(_, name)| *name));
        damaged.sort_unstable();
        let (group, damaged) = (GroupName(group), damaged.join(", "));
        let what = format!("{group} has no majority, because its replica is damaged on {damaged}");
        // Retired replicas never vote again, whoever returns.
        let may_heal = 2 * self.retired.len() < count;
        if may_heal && !self.silent.is_empty() {
            return format!(
                "{what}: start {}, which it needs to heal",
                self.silent.join(", ")
            );
        }
        if may_heal && !self.waiting.is_empty() {
            let waiting = self.waiting.join(", ");
            return format!(
                "{what}: make room on {waiting}, or check the drive there; it needs that replica to heal"
            );
        }
        if may_heal && !self.older.is_empty() {
            let older = self.older.join(", ");
            return format!(
                "{what}: upgrade {older}, whose release cannot repair a peer's replica"
            );
        }
        let intact = self.intact.iter().max().map(|(_, name)| *name);
        let (best, flags) = match (intact.or(self.older.first().copied()), self.retired.first()) {
            (Some(name), _) => (format!("The best intact replica is on {name}"), ""),
            (None, Some(name)) => (format!("The replica on {name} may still have its state"), ""),
            (None, None) => (
                "No replica is known to be intact, so name a backup of the metadata if there is one".into(),
                " [--metadata-backup TARGET]",
            ),
        };
        format!(
            "{what}. {best}. The group cannot heal by itself without risking acknowledged changes: \
             restart every node with `hedgerow node --recovery`, then run `hedgerow recover \
             plan{flags}` and `hedgerow recover apply{flags}`"
        )
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::{GroupMember, MemberId};

    use super::ReplicaHealth::{Repairing, Retired, Running, Stuck, Waiting};
    use super::*;

    const GROUP: GroupId = GroupId(1);

    fn has(health: ReplicaHealth, index: u64) -> Answer {
        let status = ReplicaStatus::new(GROUP, MemberId::default(), health, (1, index));
        Answer::Replicas(vec![status])
    }

    /// The advice for a group on the nodes n1, n2 and so on; empty if there is none.
    fn check(answers: Vec<Answer>) -> String {
        let named = (1..)
            .zip(answers)
            .map(|(id, it)| (NodeId(id), (format!("n{id}"), it)));
        let answers: Answers = named.collect();
        let member = |node: &NodeId| GroupMember {
            member: MemberId::default(),
            node: *node,
            address: String::new(),
        };
        let (group, members) = (GROUP, answers.keys().map(member).collect());
        judge(&GroupRecord { group, members }, &answers).unwrap_or_default()
    }

    #[test]
    fn a_group_that_has_a_majority_or_is_healing_needs_no_advice() {
        assert_eq!(
            check(vec![has(Retired, 0), has(Running, 9), has(Running, 9)]),
            ""
        );
        assert_eq!(
            check(vec![has(Repairing, 9), has(Repairing, 9), has(Running, 9)]),
            ""
        );
        assert_eq!(
            check(vec![Answer::Silent, Answer::Silent, has(Running, 9)]),
            ""
        );
    }

    #[test]
    fn a_recovery_is_advised_only_when_no_node_can_help() {
        let with = |third| check(vec![has(Stuck, 9), has(Stuck, 9), third]);
        assert!(with(Answer::Silent).ends_with("on n1, n2: start n3, which it needs to heal"));
        assert!(with(has(Waiting, 9)).contains("make room on n3"));
        assert!(with(Answer::Older).contains("upgrade n3"));
        assert_eq!(with(has(Running, 9)), "");
        assert!(with(has(Running, 2)).contains("intact replica is on n3"));
        assert!(with(has(Stuck, 9)).contains("recover apply [--metadata-backup"));
        let mut five = vec![has(Running, 8), has(Running, 7)];
        five.extend([0; 3].map(|index| has(Retired, index)));
        let advice = check(five);
        assert!(
            advice.contains("replica is on n1") && advice.ends_with("`hedgerow recover apply`")
        );
    }
}
