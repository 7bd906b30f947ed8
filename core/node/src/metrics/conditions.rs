//! The series of a node's conditions. They need no other node, and so outlast a lost quorum.

use hedgerow_admin::Exposition;
use hedgerow_protocol::{Condition, ConditionCause};

pub(super) fn series(page: &mut Exposition, node: &str, conditions: &[Condition]) {
    for &(cause, name) in ConditionCause::NAMED {
        let count = conditions.iter().filter(|one| one.cause == cause).count();
        let help = "Lasting conditions that this node has found, which make hosts wait or fail.";
        let labels = [("node", node), ("cause", name)];
        page.gauge("hedgerow_conditions", help, &labels, count);
    }
    for condition in conditions {
        // Late events block nobody until their queue is full, and a stalled job never does.
        let is_late = condition.cause == ConditionCause::EVENTS && !condition.is_critical;
        if is_late || condition.cause == ConditionCause::JOB {
            continue;
        }
        if let Some((_, disk)) = &condition.disk {
            let help = "For how long a disk, bucket or share has been blocked at this node.";
            let cause = condition.cause.name();
            let labels = [("node", node), ("disk", disk.as_str()), ("cause", cause)];
            let name = "hedgerow_disk_blocked_seconds";
            page.gauge(name, help, &labels, condition.seconds);
        } else if condition.cause == ConditionCause::REPLICA_LAG {
            let help = "For how long a metadata replica on another node, or this one, has lagged.";
            let labels = [("node", node), ("replica", condition.node.as_str())];
            let name = "hedgerow_raft_lagging_seconds";
            page.gauge(name, help, &labels, condition.seconds);
        }
    }
}
