//! Pools that come and go while the node serves: an operator's changes, and pools that open late.
//!
//! Invariants: one change at a time, and it goes on to its end; a change is durable before it takes
//! effect; a store that has been open before serves only after the peers could judge it; a directory is
//! opened anew only when nothing of its former store is in flight.
//! Does not: tell the root (`watch::stores` does), or check what depends on a pool (the admin handler does).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_admin::etag;
use hedgerow_disk::{Recovery, Store};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, event};
use hedgerow_net::{Directory, Peer, Rpc};
use hedgerow_protocol::{Expectation, PoolChange, PoolSettings, Roles};

use crate::config::NodeConfig;
use crate::roles::Running;
use crate::stores::{Listed, Stores};

/// The refusal of a change whose pool is not as its requester expects.
pub(crate) const POOL_CHANGED: &str = "another request has changed this pool, so nothing was done";
/// For a store to close, and for its files to be closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// For a node that is starting to serve.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);
/// Peers that judge a returning store at once; the others do when they meet this node next.
const JUDGES_MAX: usize = 16;

/// Changes the pools of a node.
pub(crate) struct Drives {
    env: Env,
    roles: Roles,
    rpc: Rpc,
    directory: Arc<Directory>,
    stores: Arc<Stores>,
    running: Arc<Running>,
    /// Held over each change. True once the node serves.
    turn: tokio::sync::Mutex<bool>,
}

impl Drives {
    pub(crate) fn new(
        env: &Env,
        config: &NodeConfig,
        (rpc, directory): (&Rpc, &Arc<Directory>),
        stores: &Arc<Stores>,
        running: &Arc<Running>,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            roles: config.roles,
            rpc: rpc.clone(),
            directory: Arc::clone(directory),
            stores: Arc::clone(stores),
            running: Arc::clone(running),
            turn: tokio::sync::Mutex::default(),
        })
    }

    /// The node serves: takes changes from now on, and the pools that it started without when they open.
    pub(crate) async fn begin(self: &Arc<Self>) {
        *self.turn.lock().await = true;
        for mut late in self.stores.take_late() {
            let this = Arc::clone(self);
            self.env.spawn("late-pool", async move {
                let opened = late.end().await;
                let _turn = this.turn.lock().await;
                let pool = this.stores.end_late(&late.directory);
                match (pool, opened) {
                    (Some(pool), Ok(opened)) => drop(this.serve(pool, opened).await),
                    (Some(pool), Err(error)) => this.stores.set_failed(&pool, error.to_string()),
                    (None, Ok((store, _))) => this.close(store).await,
                    (None, Err(_)) => {}
                }
            });
        }
    }

    /// Makes `change` to the pool in `directory`. The error is for the operator.
    /// `in_file` is the capacity that the configuration file gives the pool by now.
    pub(crate) async fn change(
        self: &Arc<Self>,
        directory: String,
        (change, expected): (PoolChange, Expectation),
        in_file: Option<u64>,
    ) -> Result<(), String> {
        let this = Arc::clone(self);
        let changing = async move {
            let _turn = this.take_turn().await?;
            if expected.is_given() {
                let pools = crate::pools::report(&this.env, &this.stores).await;
                let pool = pools.iter().find(|pool| pool.directory == directory);
                let checked = expected.check(&directory, pool.map(etag::pool).as_slice());
                checked.map_err(|_| POOL_CHANGED.to_owned())?;
            }
            match change {
                PoolChange::Add(settings) => this.add(&directory, &settings, in_file).await,
                PoolChange::Drain => this.stores.set_draining(&directory, true).await,
                PoolChange::CancelDrain => this.stores.set_draining(&directory, false).await,
                PoolChange::Remove => this.remove(&directory).await,
                _ => Err("the node does not know this change".into()),
            }
        };
        self.env.to_the_end("change-pool", changing).await
    }

    /// A node that has just started reports its pools a moment before it serves.
    async fn take_turn(&self) -> Result<tokio::sync::MutexGuard<'_, bool>, String> {
        let deadline = self.env.now() + START_TIMEOUT;
        loop {
            let serves = self.turn.lock().await;
            if *serves {
                return Ok(serves);
            }
            drop(serves);
            if self.env.now() >= deadline {
                return Err("the node is starting".into());
            }
            self.env.sleep(POLL).await;
        }
    }

    async fn add(
        &self,
        directory: &str,
        settings: &PoolSettings,
        in_file: Option<u64>,
    ) -> Result<(), String> {
        if !self.roles.contains(Roles::HBLOCK) {
            return Err("the node stores no data: it lacks the role hblock".into());
        }
        let Some(pool) = self.stores.to_add(directory, settings, in_file).await? else {
            return Ok(());
        };
        if self.stores.has_first_pool_in(directory) {
            return Err(format!(
                "{directory} holds the node's metadata, and cannot be opened anew beside it: restart \
                 the node, or move the metadata with `hedgerow pool remove`"
            ));
        }
        if let Some(failed) = self.stores.take_store(directory) {
            self.close(failed).await;
        }
        if self.is_in_use(directory).await {
            return Err(format!(
                "the former device of {directory} has requests in flight: take it offline, so that \
                 they fail, or mount the new one at another directory"
            ));
        }
        let opened = self.stores.open_one(&pool).await;
        let opened = opened.inspect_err(|reason| self.stores.set_failed(&pool, reason.clone()))?;
        self.serve(pool, opened).await
    }

    /// Takes an open store into service.
    async fn serve(
        &self,
        pool: Listed,
        (store, mut found): (Store, Recovery),
    ) -> Result<(), String> {
        let serving = async {
            if self.directory.view().state.is_removed_store(store.id()) {
                return Err("it holds a store of a node that was removed: empty it".into());
            }
            self.stores.insert(&pool, &store, found.created).await?;
            self.stores.show_in(&self.rpc);
            if !found.created && !active(Mutant::ReturningPoolUnjudged) {
                self.meet_peers().await;
            }
            self.stores.bar_old_image(&store).await?;
            if let Some(hblock) = self.running.hblock() {
                let own = self.stores.for_hblock(&store, &mut found);
                let added = hblock.add_store(Arc::new(own)).await;
                added.map_err(|error| error.to_string())?;
            }
            self.stores.bar_old_image(&store).await
        };
        let (served, directory): (Result<(), String>, _) = (serving.await, pool.directory());
        match &served {
            Ok(()) => {
                self.stores.set_serving(directory);
                crate::stores::watch(&self.env, &store);
                event!(self.env, Info, "node", "pool {directory} serves");
            }
            Err(reason) => {
                event!(self.env, Warn, "node", "pool {directory}: {reason}");
                drop(self.stores.take_store(directory));
                self.stores.set_failed(&pool, reason.clone());
                self.close(store).await;
            }
        }
        served
    }

    /// A peer that knows a store better than the store itself says so in the handshake.
    async fn meet_peers(&self) {
        let topology = self.directory.topology();
        let others = topology.nodes.iter();
        let others = others.filter(|record| record.node != self.stores.node);
        let peers = others.map(|record| Peer::new(record.address.clone(), record.node));
        let peers = Vec::from_iter(peers.take(JUDGES_MAX));
        let meetings = Vec::from_iter(peers.iter().map(|peer| self.rpc.renew(peer)));
        drop(join_all(meetings).await);
    }

    async fn remove(&self, directory: &str) -> Result<(), String> {
        if let Some(store) = self.stores.remove(directory).await? {
            self.close(store).await;
            self.stores.show_in(&self.rpc);
            event!(self.env, Info, "node", "pool {directory} is removed");
            if self.is_in_use(directory).await {
                let text = "its device has requests in flight, and cannot be unmounted yet";
                event!(self.env, Warn, "node", "pool {directory}: {text}");
            }
        }
        Ok(())
    }

    async fn close(&self, store: Store) {
        if let Some(hblock) = self.running.hblock() {
            hblock.remove_store(store.id());
        }
        let closing = async {
            self.stores.close_read_cache(store.id()).await;
            store.close().await;
        };
        if self.env.timeout(CLOSE_TIMEOUT, closing).await.is_err() {
            store.journal().stop("its device does not answer");
        }
        self.stores.forget_store(store.directory());
    }

    /// Whether files in `directory` stay open, or calls in flight, for a while.
    async fn is_in_use(&self, directory: &str) -> bool {
        let deadline = self.env.now() + CLOSE_TIMEOUT;
        while self.env.disk().is_in_use(directory) {
            if self.env.now() >= deadline {
                return true;
            }
            self.env.sleep(POLL).await;
        }
        false
    }
}
