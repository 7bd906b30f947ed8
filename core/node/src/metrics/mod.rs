//! A node's page of Prometheus metrics, listed in docs/operations/monitoring.md.
//!
//! Invariants: a scrape takes bounded time, also without a quorum; a figure that is not known is
//! left out, never 0; every series about one node has the label `node`.
//! Does not: report on the process, which only the binary can see.

mod buckets;
mod client_cache;
mod cluster;
mod conditions;
mod io;
mod local;
mod memory;
mod mirrors;
mod shares;
mod status_cache;
mod tenants;

use std::sync::Arc;

use futures_util::future::{join3, join5};
use hedgerow_admin::{Exposition, Savings};
use hedgerow_env::Env;
use hedgerow_protocol::{NodeRecord, SecurityReport};

pub(crate) use status_cache::StatusCache;

use crate::conditions::Conditions;
use crate::control::ControlPlane;
use crate::objects::Objects;
use crate::pools;
use crate::roles::Running;
use crate::stores::Stores;

/// The parts of a node that have figures.
pub(crate) struct Sources<'a> {
    pub(crate) env: &'a Env,
    pub(crate) own: &'a NodeRecord,
    pub(crate) stores: &'a Stores,
    pub(crate) running: &'a Running,
    pub(crate) objects: &'a Objects,
    pub(crate) conditions: &'a Conditions,
    /// `None` until the node serves.
    pub(crate) control: Option<Arc<dyn ControlPlane>>,
    pub(crate) status: &'a Arc<StatusCache>,
    pub(crate) security: Option<SecurityReport>,
}

/// The page.
pub(crate) async fn text(sources: Sources<'_>) -> String {
    let Sources {
        env, own, running, ..
    } = sources;
    let status = async { sources.status.get(env, sources.control.as_ref()?).await };
    let pools = pools::report(env, sources.stores);
    let buckets = async { buckets::collect(env, sources.control.as_deref()?).await };
    let savings = async { Savings::of(&sources.control.clone()?.savings().await) };
    let shares = async { shares::collect(env, sources.control.as_deref()?).await };
    let mirrors = async { mirrors::collect(env, sources.control.clone()?).await };
    let usage = async { tenants::collect(env, sources.control.as_deref()?).await };
    let (status, pools, buckets, savings, (shares, mirrors, usage)) = join5(
        status,
        pools,
        buckets,
        savings,
        join3(shares, mirrors, usage),
    )
    .await;

    let mut page = Exposition::default();
    let node = own.name.as_str();
    local::node(&mut page, own, sources.control.is_some(), running.damaged());
    memory::series(&mut page, node, env);
    local::clock(&mut page, node, env);
    local::pools(&mut page, node, &pools);
    if let Some(security) = &sources.security {
        local::certificates(&mut page, node, security);
    }
    for replica in running.replicas() {
        local::replica(&mut page, node, &*replica);
    }
    let found = sources.conditions.report();
    conditions::series(&mut page, node, &found.conditions);
    if let Some(proxy) = running.proxy() {
        io::proxy(&mut page, node, &proxy);
        if let Some(bytes) = proxy.dedup_cache_bytes() {
            let help = "The memory that the manifests in the dedupe cache take.";
            page.gauge("hedgerow_dedup_cache_bytes", help, &[("node", node)], bytes);
        }
        if let Some(cache) = proxy.cache_report() {
            client_cache::series(&mut page, node, &cache);
        }
    }
    buckets::events(&mut page, node, env, &sources.objects.event_queues());
    if let Some(own) = running.shares() {
        shares::held(&mut page, node, &own.counters());
    }
    page.registry(&env.metrics().snapshot(), &[("node", node)]);
    let (now, listed) = (env.cluster_time().estimate, mirrors.as_deref());
    cluster::status(
        &mut page,
        status.as_deref(),
        listed.unwrap_or_default(),
        now,
    );
    mirrors::series(&mut page, listed);
    if let Some(savings) = &savings {
        cluster::savings(&mut page, savings);
    }
    if let Some(buckets) = &buckets {
        buckets::series(&mut page, buckets);
    }
    shares::series(&mut page, &shares.unwrap_or_default());
    tenants::series(&mut page, &usage.unwrap_or_default());
    page.to_string()
}
