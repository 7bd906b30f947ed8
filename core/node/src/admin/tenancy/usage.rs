//! Answers questions on usage, and samples tenants' storage on the node that leads the root.
//!
//! Invariants: a tenant learns its own usage only, and no node's name; a sample covers every tenant.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{TenantId, event};
use hedgerow_protocol::{
    LEVEL_SAFE_DEFAULTS, RootCommand, TenancyAnswer, TenancyCommand, TenancyQuery,
    USAGE_MONTHS_KEPT, Uncounted, UsageCommand, UsagePage, UsageQuery,
};

use super::Tenancy;
use crate::admin::cluster::name_of;
use crate::admin::lookup::no_such_tenant;
use crate::control::{AdminError, RootReplica, unexpected_answer};

/// How often a node looks whether it leads the root, and so has to sample.
const LOOK_PERIOD: Duration = Duration::from_secs(10);
/// The pause after a sample, in multiples of the time that it took: it reads every tenant's maps.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MIN: Duration = Duration::from_secs(60);
/// With the time of a slow sample, this stays below the distance at which there is a gap.
const PAUSE_MAX: Duration = Duration::from_hours(1);

impl Tenancy {
    /// One page, for a caller that is confined to `owner`.
    pub(in crate::admin) async fn usage(
        &self,
        owner: Option<TenantId>,
        mut query: UsageQuery,
    ) -> Result<UsagePage, AdminError> {
        if query.first > query.last || query.first.month() != query.last.month() {
            return Err(AdminError::invalid("usage is asked for days of one month"));
        }
        self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
        (query.owner, query.now) = (owner, self.cluster.env().cluster_time().estimate);
        if query.first.month() + USAGE_MONTHS_KEPT < query.now.months() {
            let text = format!("usage is kept for {USAGE_MONTHS_KEPT} months after its month");
            return Err(AdminError::invalid(text));
        }
        let (name, is_first) = (query.name.clone(), query.after == TenantId(0));
        let TenancyAnswer::Usage(mut page) =
            self.lookup.ask_tenancy(TenancyQuery::Usage(query)).await?
        else {
            return Err(unexpected_answer());
        };
        if let Some(name) = name.filter(|_| is_first && page.tenants.is_empty()) {
            return Err(no_such_tenant(&name));
        }
        let topology = self.cluster.known_topology().await;
        for gap in &mut page.gaps {
            if let Uncounted::Traffic(node) = &mut gap.uncounted {
                node.take_if(|_| owner.is_some());
                (page.node_names).extend(node.map(|node| (node, name_of(&topology, node))));
            }
        }
        Ok(*page)
    }

    pub(in crate::admin) async fn keep_sampled(self: Arc<Self>, root: RootReplica) {
        let (env, directory) = (self.cluster.env(), self.cluster.groups().directory());
        loop {
            env.sleep(LOOK_PERIOD).await;
            if directory.view().state.feature_level < LEVEL_SAFE_DEFAULTS
                || !root().is_some_and(|replica| replica.leadership().is_leader)
            {
                continue;
            }
            let began = env.now();
            let pause = match Box::pin(self.sample()).await {
                Ok(()) => (env.now().since(began) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX),
                Err(error) => {
                    let cause = error.text();
                    event!(
                        env,
                        Info,
                        "usage",
                        "tenants' storage was not measured: {cause}"
                    );
                    PAUSE_MIN
                }
            };
            env.sleep(pause.saturating_sub(LOOK_PERIOD)).await;
        }
    }

    async fn sample(&self) -> Result<(), AdminError> {
        let nobody = TenancyQuery::TenantById(TenantId(0));
        let (_, newest) = self.lookup.ask_tenants(nobody).await?;
        if newest == TenantId(0) {
            return Ok(());
        }
        let held = self.surveyor.storage_by_tenant().await?;
        let time = self.cluster.env().cluster_time().estimate;
        let command = TenancyCommand::Usage(UsageCommand::Sample { time, held });
        (self.cluster.command(RootCommand::Tenancy(command)).await).map(drop)
    }
}
