//! [`ContainerNames`]: the buckets of all Swift containers, from the root's list of disks.
//!
//! Gateways ask for it only when a container is under neither of its usual bucket names. The root
//! sends a long list again only if it has changed.
//! Invariants: lists are fetched one at a time; a name is looked up only in a list that was
//! requested after the question.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hedgerow_env::{Env, Instant, TenantId};
use hedgerow_net::{DiskListUpdate, GroupClient};
use hedgerow_protocol::{ContainerClaim, ObjectError};

use super::{ROOT_TIMEOUT, root_unavailable, unavailable};

/// The pause between two lists. It bounds the load that requests for missing containers put on the
/// root.
const LIST_GAP: Duration = Duration::from_millis(25);

#[derive(Default)]
struct Listed {
    /// By the bucket's name.
    claims: BTreeMap<String, ContainerClaim>,
    /// The buckets that claim each container of a tenant.
    claimants: BTreeSet<(TenantId, String, String)>,
    revision: Option<u64>,
    /// The number of the request that it answers.
    request: u64,
    /// When the next request may begin.
    next_at: Instant,
}

impl Listed {
    fn apply(&mut self, update: &DiskListUpdate) {
        let key = |it: &ContainerClaim| (it.tenant, it.container.clone(), it.bucket.clone());
        for claim in update.take_outdated(&mut self.claims).values() {
            self.claimants.remove(&key(claim));
        }
        for claim in update.list.entries.iter().filter_map(ContainerClaim::of) {
            self.claimants.insert(key(&claim));
            self.claims.insert(claim.bucket.clone(), claim);
        }
        self.revision = update.list.revision();
    }

    /// Resolves only the claims that bear on `container`: those to it, and that of a bucket of its
    /// name, which falls back to that name if it loses.
    fn bucket_of(&self, tenant: TenantId, container: String) -> Option<String> {
        let (mut names, mut found) = (vec![container.clone()], BTreeMap::new());
        while let Some(name) = names.pop() {
            let later = self
                .claimants
                .range((tenant, name.clone(), String::new())..);
            let claimants = later.take_while(|it| (it.0, &it.1) == (tenant, &name));
            for bucket in claimants.map(|it| &it.2).chain([&name]) {
                let claim = self.claims.get(bucket).filter(|it| it.tenant == tenant);
                if let Some(claim) = claim
                    && found.insert(claim.clone(), bucket.clone()).is_none()
                {
                    names.push(claim.container.clone());
                }
            }
        }
        ContainerClaim::resolve(Vec::from_iter(found)).remove(&(tenant, container))
    }
}

pub(super) struct ContainerNames {
    env: Env,
    groups: GroupClient,
    /// The number of the newest request that was begun. They are numbered from 1.
    begun: AtomicU64,
    /// Held for the length of a request, so that all who wait share the next one.
    listed: tokio::sync::Mutex<Listed>,
}

impl ContainerNames {
    pub(super) fn new(env: Env, groups: GroupClient) -> Self {
        Self {
            env,
            groups,
            begun: AtomicU64::new(0),
            listed: tokio::sync::Mutex::default(),
        }
    }

    /// The name of the bucket that is `tenant`'s `container`.
    pub(super) async fn bucket_of(
        &self,
        tenant: TenantId,
        container: String,
    ) -> Result<Option<String>, ObjectError> {
        let stale = self.begun.load(Ordering::SeqCst);
        let turn = self.env.timeout(ROOT_TIMEOUT, self.listed.lock()).await;
        let mut listed = turn.map_err(|_| unavailable("the root has not listed the containers"))?;
        if listed.request <= stale {
            Box::pin(self.refresh(&mut listed)).await?;
        }
        Ok(listed.bucket_of(tenant, container))
    }

    async fn refresh(&self, listed: &mut Listed) -> Result<(), ObjectError> {
        let wait = listed.next_at.since(self.env.now());
        if !wait.is_zero() {
            self.env.sleep(wait).await;
        }
        listed.next_at = self.env.now() + LIST_GAP;
        let (groups, request) = (&self.groups, self.begun.fetch_add(1, Ordering::SeqCst) + 1);
        let answer = groups.disk_list_since(listed.revision, ROOT_TIMEOUT).await;
        if let Some(update) = answer.map_err(|error| root_unavailable(&error))? {
            listed.apply(&update);
        }
        listed.request = request;
        Ok(())
    }
}
