//! [`Listing`]: the cluster's shares as this node last heard of them.
//!
//! Invariants: lists are fetched one at a time, so an older one never replaces a newer one; a share
//! is reported as missing only by a list that was requested after the question; while the root
//! answers, no list is used that is older than [`AGE_MAX`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use hedgerow_env::{Env, Instant, NodeId, VirtualDiskId};
use hedgerow_namespace::files::{FileError, FileHandle, Share};
use hedgerow_net::{DiskListUpdate, GroupClient};
use hedgerow_protocol::{DedicatedProxies, DiskEntry, DiskRecord, DiskState};
use hedgerow_proxy::{DiskTerms, Proxy};

use super::holder::Holder;
use super::room::Redundancy;
use super::{exports, root_unavailable, unavailable};
use crate::config::Exports;

/// A request that finds the list this old has it fetched in the background.
const AGE_USUAL: Duration = Duration::from_secs(1);
/// One that finds it this old waits for the next.
const AGE_MAX: Duration = Duration::from_secs(2);
/// The pause between two lists. It bounds the load that mounts and unknown handles put on the root.
const LIST_GAP: Duration = Duration::from_millis(25);
/// A list that takes longer counts as unanswered.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// One share in a list.
pub(super) struct Known {
    /// Without exports unless `is_exported`.
    pub(super) share: Arc<Share>,
    record: DiskRecord,
    pub(super) root: FileHandle,
    pub(super) size_bytes: u64,
    pub(super) terms: DiskTerms,
    pub(super) redundancy: Redundancy,
    /// It is no standby, and its tenant's dedicated proxies let this node hold it.
    pub(super) is_served: bool,
    /// This node offers it to clients.
    pub(super) is_exported: bool,
}

/// One list.
#[derive(Clone, Default)]
pub(super) struct Listed {
    by_name: BTreeMap<String, VirtualDiskId>,
    by_id: BTreeMap<VirtualDiskId, Arc<Known>>,
    exported: BTreeMap<String, Arc<Share>>,
}

impl Listed {
    pub(super) fn get(&self, disk: VirtualDiskId) -> Option<&Arc<Known>> {
        self.by_id.get(&disk)
    }

    pub(super) fn exported(&self) -> Vec<Arc<Share>> {
        self.exported.values().cloned().collect()
    }

    /// The exported shares, or those of them that have these `names`.
    pub(super) fn exported_records(&self, names: Option<&[String]>) -> Vec<DiskRecord> {
        let shares = match names {
            Some(names) => names.iter().filter_map(|it| self.exported_as(it)).collect(),
            None => self.exported(),
        };
        let known = shares.iter().filter_map(|share| self.get(share.id));
        known.map(|known| known.record.clone()).collect()
    }

    pub(super) fn exported_as(&self, name: &str) -> Option<Arc<Share>> {
        self.exported.get(name).cloned()
    }
}

#[derive(Default)]
struct State {
    listed: Option<Arc<Listed>>,
    revision: Option<u64>,
    /// When it was requested.
    asked: Instant,
    /// Requests are numbered from 1: the newest that was begun, that has ended, and that was answered.
    begun: u64,
    ended: u64,
    answered: u64,
}

pub(super) struct Listing {
    env: Env,
    groups: GroupClient,
    own: NodeId,
    /// `None` for all.
    names: Option<BTreeSet<String>>,
    holder: Arc<Holder>,
    state: RwLock<State>,
    /// Held for the length of a request. It keeps when the next may begin.
    turn: tokio::sync::Mutex<Instant>,
    is_refreshing: AtomicBool,
}

impl Listing {
    /// `holder` is told of every list.
    pub(super) fn new(proxy: &Proxy, exported: &Exports, holder: Arc<Holder>) -> Arc<Self> {
        Arc::new(Self {
            env: proxy.env().clone(),
            groups: proxy.groups().clone(),
            own: proxy.session().node,
            names: match exported {
                Exports::All => None,
                Exports::Names(names) => Some(names.iter().cloned().collect()),
            },
            holder,
            state: RwLock::default(),
            turn: tokio::sync::Mutex::default(),
            is_refreshing: AtomicBool::new(false),
        })
    }

    fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().expect("no panic under this lock")
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().expect("no panic under this lock")
    }

    pub(super) fn last(&self) -> Option<Arc<Listed>> {
        self.state().listed.clone()
    }

    /// Whether the newest request for the list went unanswered.
    pub(super) fn is_cut_off(&self) -> bool {
        let state = self.state();
        state.answered < state.ended
    }

    /// The share with this disk.
    pub(super) async fn known(
        self: &Arc<Self>,
        disk: VirtualDiskId,
    ) -> Result<Arc<Known>, FileError> {
        let (last, age, is_cut_off) = {
            let state = self.state();
            let last = state.listed.as_ref().and_then(|listed| listed.get(disk));
            let age = self.env.now().since(state.asked);
            (last.cloned(), age, state.answered < state.ended)
        };
        match last {
            // Without the root a holder serves until its lease ends, and waits for no list meanwhile.
            Some(known) if age < AGE_MAX || is_cut_off => {
                if age >= AGE_USUAL {
                    self.refresh_in_background();
                }
                Ok(known)
            }
            last => match Box::pin(self.fresh()).await {
                Ok(listed) => listed.get(disk).cloned().ok_or(FileError::Stale),
                Err(error) => last.ok_or(error),
            },
        }
    }

    fn refresh_in_background(self: &Arc<Self>) {
        if !self.is_refreshing.swap(true, Ordering::SeqCst) {
            let this = Arc::clone(self);
            self.env.spawn("share-list", async move {
                let _fresh_or_cut_off = this.fresh().await;
                this.is_refreshing.store(false, Ordering::SeqCst);
            });
        }
    }

    /// A list that is at least as new as this call. Concurrent callers share a request.
    pub(super) async fn fresh(&self) -> Result<Arc<Listed>, FileError> {
        let stale = self.state().begun;
        let mut next = self.turn.lock().await;
        if self.state().ended > stale {
            let state = self.state();
            let unanswered = || unavailable("the root does not say which shares there are");
            return (state.listed.clone().filter(|_| state.answered > stale))
                .ok_or_else(unanswered);
        }
        self.env.sleep_until(*next).await;
        let (asked, known) = (self.env.now(), self.state().revision);
        self.state_mut().begun += 1;
        let result = self.groups.disk_list_since(known, LIST_TIMEOUT).await;
        *next = self.env.now() + LIST_GAP;
        let mut state = self.state_mut();
        state.ended = state.begun;
        if let Some(update) = result.map_err(|error| root_unavailable(&error))? {
            // It is copied only if a request still looks at it.
            self.update(Arc::make_mut(state.listed.get_or_insert_default()), &update);
            state.revision = update.list.revision();
        }
        (state.answered, state.asked) = (state.begun, asked);
        let listed = state.listed.clone().unwrap_or_default();
        drop(state);
        self.holder.follow(&listed);
        Ok(listed)
    }

    fn update(&self, listed: &mut Listed, update: &DiskListUpdate) {
        for (name, disk) in update.take_outdated(&mut listed.by_name) {
            listed.by_id.remove(&disk);
            listed.exported.remove(&name);
        }
        let proxies = update.list.dedicated_proxies().ok();
        for entry in &update.list.entries {
            let Some(known) = self.describe(entry, proxies.as_ref()) else {
                continue;
            };
            if known.is_exported {
                let name = entry.record.name.clone();
                listed.exported.insert(name, Arc::clone(&known.share));
            }
            (listed.by_name).insert(entry.record.name.clone(), entry.record.disk);
            listed.by_id.insert(entry.record.disk, Arc::new(known));
        }
    }

    /// `None` unless the disk is a share. What cannot be read of one keeps it from being exported.
    fn describe(&self, entry: &DiskEntry, proxies: Option<&DedicatedProxies>) -> Option<Known> {
        let (record, shape) = (&entry.record, entry.options.share()?);
        if record.state != DiskState::Ready {
            return None;
        }
        let is_served = entry.options.check().is_ok()
            && entry.options.standby().is_none()
            && proxies.is_some_and(|proxies| proxies.serves(self.own, record.tenant));
        let is_named = (self.names.as_ref()).is_none_or(|names| names.contains(&record.name));
        let rules = entry.access_rules().ok();
        let is_withheld = shape.is_restoring || entry.owner_terms().is_suspended;
        let is_exported = is_served && is_named && !is_withheld;
        let exported = rules.as_ref().filter(|_| is_exported);
        let exports = exported.map(|rules| exports::of(rules, record.tenant));
        let (exports, tls) = exports.unwrap_or_default();
        let terms = DiskTerms::of(entry);
        Some(Known {
            share: Arc::new(Share {
                id: record.disk,
                name: record.name.clone(),
                exports,
                tls,
                is_limited: terms.is_limited(),
            }),
            record: record.clone(),
            root: FileHandle::root_in(record.disk, shape.epoch()),
            size_bytes: shape.size_bytes,
            redundancy: Redundancy::of(entry),
            terms,
            is_served,
            is_exported,
        })
    }
}
