//! [`Proxy`]: what the disks of one process share, and what outlasts their attachments.
//!
//! | file | job |
//! | --- | --- |
//! | `attach`, `detach` | begin and end an attachment |
//! | `change` | sees a write through beyond the loss of its attachment |
//! | `mode`, `mode_policy` | share a clustered disk when it is wanted, and take it back when alone |
//! | `holder`, `pause`, `standby` | answer other nodes, snapshots and mirrors |
//! | `unattached` | work that needs keys, but no attachment |
//! | `paired`, `reports` | a member of a pair; health |

mod attach;
mod change;
mod detach;
mod holder;
mod mode;
mod mode_policy;
mod paired;
mod pause;
mod reports;
mod standby;
mod unattached;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hedgerow_env::{BoxFuture, Env, Knob, MemoryShare, NodeId};
use hedgerow_net::{GroupClient, GroupError, Rpc};
use hedgerow_protocol::{DiskRecord, LEASE_RENEW_MS, ProxySession, RootAnswer, RootQuery};

pub(crate) use self::attach::Ownership;
pub(crate) use self::change::{Admission, Redo};
use self::holder::Holds;
use self::mode::Modes;
use self::pause::Pauses;
pub use self::standby::StandbyWriter;
use crate::attachment::VirtualDisk;
use crate::cache::{ClientCache, ClientCacheConfig};
use crate::cipher::{HeldKeys, SecretKeys};
use crate::compaction::Budget;
use crate::compactor::Compactor;
use crate::container::CachePool;
use crate::dedup::DedupPool;
use crate::gate::Gate;
use crate::log::LogBudget;
use crate::metrics::IoMetrics;
use crate::pacing::UnreportedHeat;
use crate::qos::Tenants;
use crate::session::{ProxyConfig, Session};
use crate::stalls::{HostStalls, Stalls};
use crate::transport::Transport;

/// The root is asked again a second later.
const POLICY_TIMEOUT: Duration = Duration::from_secs(1);

struct ProxyParts {
    env: Env,
    groups: GroupClient,
    transport: Arc<Transport>,
    session: Session,
    budget: Arc<Budget>,
    log_budget: Arc<LogBudget>,
    cache_pool: Arc<CachePool>,
    client_cache: OnceLock<Arc<ClientCache>>,
    /// Set when the first deduplicating disk is attached.
    dedup_pool: OnceLock<Arc<DedupPool>>,
    metrics: Arc<IoMetrics>,
    tenants: Tenants,
    heat: UnreportedHeat,
    gate: OnceLock<Gate>,
    holds: Holds,
    keys: Arc<HeldKeys>,
    secret_keys: SecretKeys,
    pauses: Pauses,
    modes: Modes,
    stalls: Arc<Stalls>,
    hosts: HostStalls,
}

/// The proxy of one process.
#[derive(Clone)]
pub struct Proxy(Arc<ProxyParts>);

impl Proxy {
    /// Starts the proxy of `node`; its session is drawn anew.
    #[must_use]
    pub fn start(
        env: Env,
        rpc: Rpc,
        groups: GroupClient,
        node: NodeId,
        config: ProxyConfig,
    ) -> Self {
        let stalls = Arc::<Stalls>::default();
        let proxy = Self(Arc::new(ProxyParts {
            session: Session::new(env.clone(), groups.clone(), node, config),
            transport: Arc::new(Transport::new(env.clone(), rpc, groups.clone())),
            budget: Budget::new(env.clone(), Arc::clone(groups.directory())),
            log_budget: Arc::new(LogBudget::new(env.tuning())),
            cache_pool: CachePool::new(
                Knob::MetacacheBytes.of(env.tuning().share(MemoryShare::Metacache)),
            ),
            client_cache: OnceLock::new(),
            dedup_pool: OnceLock::new(),
            metrics: IoMetrics::new(env.clone(), node),
            tenants: Tenants::new(env.clone(), Arc::clone(groups.directory())),
            keys: Arc::new(HeldKeys::new(env.clone(), groups.clone())),
            secret_keys: SecretKeys::new(env.clone(), groups.clone()),
            hosts: HostStalls::new(env.clone(), groups.clone(), Arc::clone(&stalls)),
            env: env.clone(),
            groups,
            heat: UnreportedHeat::default(),
            gate: OnceLock::new(),
            holds: Holds::default(),
            pauses: Pauses::default(),
            modes: Modes::default(),
            stalls,
        }));
        let renewing = proxy.clone();
        env.spawn("proxy-lease", async move {
            renewing.0.session.keep_lease().await
        });
        let maintaining = proxy.clone();
        env.spawn("proxy-marks", async move { maintaining.maintain().await });
        proxy
    }

    /// A compactor for detached disks, under one limit with the compaction of attached ones.
    #[must_use]
    pub fn compactor(&self) -> Compactor {
        let parts = &*self.0;
        let rpc = parts.transport.rpc().clone();
        Compactor::with_parts(
            Transport::new(parts.env.clone(), rpc, parts.groups.clone()),
            Arc::clone(&parts.budget),
            Some(Arc::clone(&parts.keys)),
            Arc::new(parts.stalls.sibling()),
        )
    }

    /// Its lease, and the attachments under it.
    pub(crate) fn current_session(&self) -> &Session {
        &self.0.session
    }

    pub(crate) fn held_keys(&self) -> &HeldKeys {
        &self.0.keys
    }

    /// The tenants that it serves.
    #[must_use]
    pub fn tenants(&self) -> &Tenants {
        &self.0.tenants
    }

    /// Its node's seams.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.0.env
    }

    /// Its client of the groups.
    #[must_use]
    pub fn groups(&self) -> &GroupClient {
        &self.0.groups
    }

    /// The keys with which its node unwraps the secrets in the root's metadata.
    #[must_use]
    pub fn secret_keys(&self) -> &SecretKeys {
        &self.0.secret_keys
    }

    /// Starts the client cache, for the disks that are attached from now on. Only the first call has
    /// an effect, and none before the node is in a cluster.
    pub fn start_cache(&self, config: ClientCacheConfig) {
        let Some(cluster) = self.0.transport.rpc().identity().cluster else {
            return;
        };
        self.0.client_cache.get_or_init(|| {
            let metacaches = Arc::clone(&self.0.cache_pool);
            Arc::new(ClientCache::start(&self.0.env, cluster, config, metacaches))
        });
    }

    /// The memory that the dedupe cache takes; `None` until a deduplicating disk is attached.
    #[must_use]
    pub fn dedup_cache_bytes(&self) -> Option<u64> {
        let pool = self.0.dedup_pool.get();
        pool.map(|pool| pool.cached_bytes() as u64)
    }

    /// The counts and times of the requests that its gateways pass on.
    #[must_use]
    pub fn metrics(&self) -> &Arc<IoMetrics> {
        &self.0.metrics
    }

    /// The present session.
    #[must_use]
    pub fn session(&self) -> ProxySession {
        self.0.session.id()
    }

    /// The disks attached here now.
    #[must_use]
    pub fn attached(&self) -> Vec<VirtualDisk> {
        self.0.session.attached()
    }

    /// The record of a disk, as the root has it now.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn find(&self, name: &str) -> Result<Option<DiskRecord>, GroupError> {
        self.find_boxed(name).await
    }

    #[inline(never)]
    fn find_boxed<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<DiskRecord>, GroupError>> {
        Box::pin(async move {
            let query = RootQuery::DiskByName(name.to_owned());
            match self
                .0
                .groups
                .root_query(query, self.0.session.config().attach_limit)
                .await?
            {
                RootAnswer::Disk(record) => Ok(record),
                _ => Err(GroupError::Unexpected {
                    group: hedgerow_protocol::ROOT_GROUP,
                }),
            }
        })
    }

    /// The work that is due once a second. It has a task apart from the lease, since a silent shard must
    /// not delay a renewal.
    async fn maintain(&self) {
        let ProxyParts { env, session, .. } = &*self.0;
        for round in (0..).take_while(|_| !session.is_stopping()) {
            env.sleep(Duration::from_millis(LEASE_RENEW_MS)).await;
            let live = self.attached().into_iter().filter(|disk| !disk.is_lost());
            self.0.keys.sweep(env.now(), live.map(|disk| disk.id()));
            self.refresh_policies().await;
            self.attached()
                .iter()
                .for_each(|disk| self.collect_heat(disk));
            self.0.heat.report(env, &self.0.groups);
            self.0.stalls.expire(env.now());
            for disk in self.attached() {
                disk.maintain(round).await;
            }
            session.resolve_in_doubt().await;
        }
    }

    fn collect_heat(&self, disk: &VirtualDisk) {
        self.0
            .heat
            .collect(disk.pacing().heat(), &disk.lease().policy());
    }

    /// The cluster's feature level, and the entries of at least those of `disks` that exist.
    async fn entries_of(
        &self,
        disks: &[VirtualDisk],
    ) -> Option<(
        u16,
        std::collections::BTreeMap<hedgerow_env::VirtualDiskId, hedgerow_protocol::DiskEntry>,
    )> {
        /// So many are asked for one by one, which costs less than a long list.
        const LOOKUPS_MAX: usize = 64;
        let groups = self.groups();
        let lists = match disks.len() {
            ..=LOOKUPS_MAX => {
                let lookups = disks
                    .iter()
                    .map(|it| groups.disk_entry(it.id(), POLICY_TIMEOUT));
                futures_util::future::try_join_all(lookups).await.ok()?
            }
            _ => vec![groups.disk_entries(None, POLICY_TIMEOUT).await.ok()?],
        };
        let level = lists.iter().map(|list| list.feature_level).max()?;
        let entries = lists.into_iter().flat_map(|list| list.entries);
        Some((level, entries.map(|it| (it.record.disk, it)).collect()))
    }

    /// Reads the policies of the attached disks again if the root has changed any since.
    async fn refresh_policies(&self) {
        let index = self.groups().directory().view().state.policy_index;
        let mut stale = self.attached();
        stale.retain(|disk| disk.lease().is_policy_stale(index));
        if stale.is_empty() {
            return;
        }
        let Some((level, entries)) = self.entries_of(&stale).await else {
            return;
        };
        for disk in stale {
            let entry = entries.get(&disk.id());
            let is_deleted = entry.is_none() && !disk.is_in_trash();
            if is_deleted && level >= hedgerow_protocol::LEVEL_SAFE_DEFAULTS {
                // It may be undeleted and written elsewhere, so nothing cached may be served.
                disk.lose("the disk was deleted");
            }
            disk.lease().learn_policy(index, entry);
            self.follow_mode_of(&disk);
        }
    }
}
