//! [`BucketVisitor`]: finds the detached buckets that are not settled, or are due.
//!
//! Invariant: no bucket is visited while a recovery is unfinished, since a visit expires objects.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, VirtualDiskId};
use hedgerow_net::GroupClient;
use hedgerow_pages::View;
use hedgerow_pages::root::has_buckets;
use hedgerow_protocol::{
    BucketEntry, BucketQuery, ObjectAction, RequestTrace, RootAnswer, RootQuery,
};

use super::router::Router;
use super::{NAMES, Objects};
use crate::holding::{Names, VISITS_PER_ROUND, Visited, Visitor, any_proxy};

pub(crate) struct BucketVisitor {
    env: Env,
    groups: GroupClient,
    router: Arc<Router>,
    /// The root lists buckets in pages, by name. The next round begins after this name.
    after: String,
}

impl BucketVisitor {
    pub(crate) fn new(objects: &Objects, groups: GroupClient) -> Self {
        Self {
            env: objects.store.env().clone(),
            groups,
            router: Arc::clone(&objects.router),
            after: String::new(),
        }
    }
}

impl Visitor for BucketVisitor {
    const NAMES: Names = NAMES;
    type Due = BucketEntry;

    fn is_needed(view: &dyn View) -> bool {
        has_buckets(view).unwrap_or(false)
    }

    fn question(&mut self) -> Option<RootQuery> {
        if (self.groups.directory().view().state.settings.settings).is_held() {
            return None;
        }
        Some(RootQuery::Buckets(BucketQuery::Due {
            now: self.env.cluster_time().earliest,
            after: std::mem::take(&mut self.after),
        }))
    }

    fn due(answer: RootAnswer) -> Vec<BucketEntry> {
        let RootAnswer::Buckets(mut page) = answer else {
            return Vec::new();
        };
        (page.buckets).retain(|bucket| !bucket.disk.ancestry().is_reverting);
        page.buckets
    }

    fn id_and_name(bucket: &BucketEntry) -> (VirtualDiskId, &str) {
        (bucket.disk.record.disk, &bucket.disk.record.name)
    }

    fn take_turns(&mut self, due: &mut [BucketEntry], _visited: &Visited) {
        if due.len() > VISITS_PER_ROUND {
            (self.after).clone_from(&due[VISITS_PER_ROUND - 1].disk.record.name);
        }
    }

    fn visit(&self, bucket: &BucketEntry) -> Option<BoxFuture<'static, Result<(), String>>> {
        let proxy = any_proxy(&self.env, &self.groups, |_| true);
        let (action, trace) = (ObjectAction::Maintain, RequestTrace::default());
        let visit = (self.router).call(bucket, proxy, action, Bytes::new(), trace);
        Some(Box::pin(async move {
            visit.await.map(drop).map_err(|error| error.to_string())
        }))
    }
}
