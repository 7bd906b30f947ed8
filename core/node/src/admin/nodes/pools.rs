//! An operator's changes to a pool: checks what depends on it, then asks its node.
//!
//! Invariant: a pool that works is removed only when every shard has reported it empty.

use std::path::Path;
use std::time::Duration;

use hedgerow_admin::etag;
use hedgerow_env::StoreId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_net::Peer;
use hedgerow_pages::root::absence::counted;
use hedgerow_protocol::{
    AdminReply, ClusterView, Expectation, LEVEL_SAFE_DEFAULTS, Liveness, NodeRecord, NodeReply,
    NodeRequest, PoolChange, PoolReport, RefusalKind,
};

use super::Nodes;
use crate::admin::cluster::{GROUP_TIMEOUT, check_expected, naming};
use crate::control::AdminError;
use crate::drives::POOL_CHANGED;
use crate::stores::NO_SPARE_DRIVE;

/// For the node to open or close the pool. It goes on after that.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// For the root to hear of a change.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
const RECORD_POLL: Duration = Duration::from_millis(200);

impl Nodes {
    /// Answers `ChangePool`.
    pub(in crate::admin) async fn change_pool(
        &self,
        node: &str,
        directory: String,
        change: PoolChange,
        expected: &Expectation,
    ) -> Result<AdminReply, AdminError> {
        let committed = self.groups.feature_level(GROUP_TIMEOUT).await?;
        let view = self.view_after_rejoin(node).await?;
        let record = naming::member(&view, node)?;
        let name = &record.name;
        if view.liveness_of(record) != Liveness::Up {
            let text = format!("{name} is down: start it first");
            return Err(AdminError::invalid(text));
        }
        let pools = self.pools_of(record).await?;
        let pool = pools.iter().find(|pool| pool.directory == directory);
        let is_first_drive = (pools.first())
            .is_some_and(|first| Path::new(&first.directory).starts_with(&directory));
        if pool.is_some() || matches!(change, PoolChange::Add(_)) {
            let what = format!("pool {directory} of {name}");
            check_expected(expected, &what, pool.map(etag::pool).as_slice())?;
        }
        match (&change, &pool) {
            (PoolChange::Add(_), _) => {}
            (_, None) => {
                let text = format!("{name} has no pool {directory:?}");
                return Err(AdminError::Refused(RefusalKind::NOT_FOUND, text));
            }
            // No drain would help, so none is advised.
            (PoolChange::Remove, Some(_)) if pools.len() == 1 => {
                return Err(AdminError::invalid(format!("{name}: {NO_SPARE_DRIVE}")));
            }
            (PoolChange::Remove, Some(pool)) if pool.failure.is_none() => {
                self.check_drained(&view, record, pool).await?;
            }
            _ => {}
        }
        let restarts = is_first_drive && change == PoolChange::Remove;
        if restarts {
            self.check_restart(&view, record, &directory).await?;
        }
        // The node checks again while no other change runs, if it is certain to know how.
        let expected =
            Some(expected).filter(|it| it.is_given() && committed >= LEVEL_SAFE_DEFAULTS);
        self.ask_for_change(record, &directory, change.clone(), expected)
            .await?;
        if restarts {
            return Ok(AdminReply::Done);
        }
        let pools = self.pools_of(record).await.unwrap_or_default();
        let pool = pools.into_iter().find(|pool| pool.directory == directory);
        if let Some(store) = pool
            .filter(|it| it.failure.is_none())
            .and_then(|it| it.store)
        {
            self.await_record(store, &change).await;
        }
        Ok(AdminReply::Done)
    }

    async fn ask_for_change(
        &self,
        record: &NodeRecord,
        pool: &str,
        change: PoolChange,
        expected: Option<&Expectation>,
    ) -> Result<(), AdminError> {
        let (name, peer) = (&record.name, Peer::new(record.address.clone(), record.node));
        let directory = pool.to_owned();
        let request = match expected.cloned() {
            Some(expected) => NodeRequest::ChangeExpectedPool {
                directory,
                change,
                expected,
            },
            None => NodeRequest::ChangePool { directory, change },
        };
        let asked = self.groups.node_request(&peer, &request, CHANGE_TIMEOUT);
        match asked.await {
            Some(NodeReply::Started) => Ok(()),
            Some(NodeReply::Refused(why)) if why == POOL_CHANGED => Err(AdminError::Refused(
                RefusalKind::CHANGED,
                format!("{name}: {why}"),
            )),
            Some(NodeReply::Refused(why)) => Err(AdminError::invalid(format!("{name}: {why}"))),
            _ => Err(AdminError::Unknown(format!(
                "{name} has not finished with {pool:?}: a large pool takes a while to open, and \
                 `hedgerow pool list` shows it then"
            ))),
        }
    }

    /// The node's pools, beginning with the first pool.
    async fn pools_of(&self, record: &NodeRecord) -> Result<Vec<PoolReport>, AdminError> {
        let peer = Peer::new(record.address.clone(), record.node);
        let deadline = self.env.now() + REPORT_TIMEOUT;
        // A call to a node that has just started fails at once, until the next attempt to connect.
        loop {
            let asked = (self.groups).node_request(&peer, &NodeRequest::Pools, REPORT_TIMEOUT);
            if let Some(NodeReply::Pools(pools)) = asked.await {
                return Ok(pools);
            }
            if self.env.now() >= deadline {
                let text = format!("{} does not answer", record.name);
                return Err(AdminError::TryAgain(text));
            }
            self.env.sleep(RECORD_POLL).await;
        }
    }

    /// The node restarts without its metadata replicas when the drive of its first pool is removed.
    /// Its maintenance, which an operator can force, says that it may stop.
    async fn check_restart(
        &self,
        view: &ClusterView,
        record: &NodeRecord,
        directory: &str,
    ) -> Result<(), AdminError> {
        if (view.state.node(record.node)).is_some_and(|status| status.maintenance.is_some()) {
            return Ok(());
        }
        match self.check_stop(view, record).await {
            Err(AdminError::Refused(kind, why)) => {
                let (name, text) = (&record.name, "holds the node's identity and metadata");
                let how = format!("`hedgerow cluster maintenance {name}` first");
                let text =
                    format!("{directory} {text}, and moving them restarts it. {why} of {how}");
                Err(AdminError::Refused(kind, text))
            }
            checked => checked,
        }
    }

    async fn check_drained(
        &self,
        view: &ClusterView,
        record: &NodeRecord,
        pool: &PoolReport,
    ) -> Result<(), AdminError> {
        let (name, directory) = (&record.name, &pool.directory);
        let own = record.stores.iter().find(|it| Some(it.store) == pool.store);
        let advice = format!("run `hedgerow pool drain {name} {directory} --wait` first");
        let Some(own) = own.filter(|own| own.is_draining()) else {
            let text = format!("pool {directory} of {name} is in service: {advice}");
            return Err(AdminError::invalid(text));
        };
        let (table, split) = self.cluster.table_and_split().await?;
        let reports = self.complete_reports(view, &table, split.as_ref()).await?;
        let holdings = reports.iter().flat_map(|report| &report.stores);
        let holdings = holdings.filter(|holding| holding.store == own.store);
        match holdings.map(|holding| holding.containers).sum() {
            left @ 1.. if !active(Mutant::PoolRemovedUndrained) => {
                let left = counted(left, "container");
                let text = format!("pool {directory} of {name} still has {left}: {advice}");
                Err(AdminError::invalid(text))
            }
            _ => Ok(()),
        }
    }

    /// Waits a moment for the root to know of `change`, so that the next status shows it.
    async fn await_record(&self, store: StoreId, change: &PoolChange) {
        let deadline = self.env.now() + RECORD_TIMEOUT;
        while self.env.now() < deadline {
            let Ok(view) = self.groups.cluster_view(GROUP_TIMEOUT).await else {
                return;
            };
            let mut stores = view.topology.nodes.iter().flat_map(|node| &node.stores);
            let is_known = stores.any(|own| {
                own.store == store
                    && match change {
                        PoolChange::Drain => own.is_draining(),
                        PoolChange::CancelDrain => !own.is_draining(),
                        _ => true,
                    }
            });
            if is_known {
                return;
            }
            self.env.sleep(RECORD_POLL).await;
        }
    }
}
