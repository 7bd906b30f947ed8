//! Oracle `route`: after the faults the route leads to the active member. When it is then moved to
//! the standby, the active member moves it back, and health reports that.

use hedgerow_protocol::{AdminReply, AdminRequest, ConditionCause};

use super::workload::Workload;
use crate::cluster::pair::MEMBERS;
use crate::failure::{Failure, demand};

const ORACLE: &str = "route";

/// The oracle.
pub(super) async fn check(workload: &Workload) -> Result<(), Failure> {
    let (cluster, console) = (&workload.cluster, &workload.console);
    let leads_to_active = || {
        let target = cluster.route().settled_target(workload.now_ns());
        let target = target.and_then(|index| cluster.node(index));
        let is_right = target.is_some_and(|node| node.is_active());
        demand(is_right, "the route does not lead to the active proxy")
    };
    console.until(ORACLE, async || leads_to_active()).await?;
    let is_reported = async || {
        // It stays diverted until health has said so, whichever member is active meanwhile.
        let is_standby = |index: &_| cluster.node(*index).is_none_or(|node| !node.is_active());
        let standby = MEMBERS.into_iter().find(is_standby);
        cluster.route().divert(workload.now_ns(), standby);
        let reply = console.ask(&AdminRequest::ReportHealth).await;
        let Some(AdminReply::HealthReport(health)) = reply.done() else {
            return Err("health is unknown".to_owned());
        };
        let mut all = health.conditions().conditions.into_iter();
        let is_found = all.any(|condition| condition.cause == ConditionCause::ADDRESS);
        demand(is_found, "health does not report the diverted route")
    };
    console.until(ORACLE, is_reported).await?;
    console.until(ORACLE, async || leads_to_active()).await?;
    workload.count("rerouted");
    Ok(())
}
