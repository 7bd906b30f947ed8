//! The data centres that a disk is restricted to. The root may choose them, so no plan has them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_pages::View;
use hedgerow_pages::root::query;
use hedgerow_protocol::{
    DiskEntry, ROOT_GROUP, RootAnswer, RootQuery, SnapshotAnswer, SnapshotQuery,
};

use crate::view::ReadOnlyCluster;

/// A replica that is paused or stopped never answers.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The data centres of one disk; empty for any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Sites(pub(crate) Vec<String>);

impl Sites {
    /// Reads them from the most advanced replica of the root that answers, so no quorum is needed.
    pub(crate) async fn of(cluster: &ReadOnlyCluster, disk: &str) -> Self {
        let nodes = cluster.nodes().into_iter();
        let mut replicas: Vec<_> = nodes.flat_map(|(_, node)| node.replicas()).collect();
        replicas.retain(|replica| replica.group() == ROOT_GROUP);
        replicas.sort_by_key(|replica| replica.applied_index());
        while let Some(replica) = replicas.pop() {
            let found = Arc::new(Mutex::new(None));
            let (filling, name) = (Arc::clone(&found), disk.to_owned());
            let read = replica.read(Box::new(move |view, _| {
                let Ok(view) = view else { return };
                *filling.lock().expect("no panic under this lock") = entry(view, name);
            }));
            let limit = std::pin::pin!(cluster.world().sleep(READ_TIMEOUT));
            drop(futures_util::future::select(read, limit).await);
            let answer = found.lock().expect("no panic under this lock").take();
            if let Some(entry) = answer {
                return Self(entry.options.data_centres());
            }
        }
        Self::default()
    }

    /// Whether copies may lie in `data_centre`.
    pub(crate) fn admit(&self, data_centre: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|named| named == data_centre)
    }
}

/// The disk of this name, or else a retained one.
fn entry(view: &dyn View, name: String) -> Option<DiskEntry> {
    let listed = RootQuery::Entries {
        name: Some(name.clone()),
    };
    let queries = [listed, RootQuery::Snapshots(SnapshotQuery::Retained)];
    queries
        .iter()
        .find_map(|asked| match query::answer(view, asked) {
            Ok(
                RootAnswer::Entries(disks) | RootAnswer::Snapshots(SnapshotAnswer::Entries(disks)),
            ) => (disks.entries.into_iter()).find(|entry| entry.record.name == name),
            _ => None,
        })
}
