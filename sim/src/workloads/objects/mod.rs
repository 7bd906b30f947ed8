//! The object workload: buckets under the faults of a run, from `ObjectStore` down.
//!
//! `clients` run steps on any node: the `calls` on a few shared keys, which the model in
//! [`keys`](crate::oracles::keys) judges, multipart `uploads`, and the use of `versions` and
//! `folders`. `operator` creates, snapshots, clones, reverts and deletes the buckets, and `backups`
//! restores them. `locks` tries to remove locked versions. `events` adds notifications.
//! `imports` fills a bucket as `bucket import` does, and restores a version.
//! `ending` has the steps after the faults.
//!
//! Invariants: a plan without the flag has no bucket and keeps its trace; a change is never repeated;
//! a bucket or snapshot whose creation has an unknown outcome is not used, and is deleted in the end.

mod backups;
mod bodies;
mod calls;
mod clients;
mod clock_jump;
mod encryption;
mod ending;
mod events;
mod folders;
mod imports;
mod locks;
mod operator;
mod overriding;
mod uploads;
mod versions;
mod workload;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures_util::future::{join, join5};
use hedgerow_env::Random;

pub(crate) use self::events::draw as draw_events;
pub(crate) use self::operator::any_settings;
use self::workload::Workload;
use super::blocks::all_of;
use super::{RunningWorkload, Step};
use crate::cluster::Cluster;
use crate::plan::{Class, Plan};

/// The oracle on what clients are told about objects.
const ORACLE: &str = "objects";
/// Concurrent clients.
const CLIENTS: u64 = 3;

/// One of four mixed seeds has this workload, and a third of those encrypt objects.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    let is_needed = wanted.contains(&Class::EncryptedObjects) || wanted.contains(&Class::Events);
    plan.objects = Class::Objects.is_due(random, 4, wanted) || is_needed;
    plan.encrypted_objects = Class::EncryptedObjects.is_due(random, 3, wanted) && plan.objects;
    plan.imported_objects = plan.objects && !plan.seed.is_multiple_of(2);
}

/// The running workload, if the plan has one.
pub(super) struct Objects(Option<Arc<Workload>>);

impl Objects {
    /// Starts the actors, which work until the faults end.
    pub(super) fn start(cluster: &Cluster) -> Self {
        if !cluster.plan().objects {
            return Self(None);
        }
        if cluster.plan().encrypted_objects {
            cluster
                .world()
                .forbid("an encrypted object's plaintext", encryption::MARK);
        }
        let workload = Arc::new(Workload::new(cluster));
        if cluster.plan().events {
            let random = workload.random("webhooks", 0);
            cluster.webhooks().begin_faults(random, workload.ends_ns);
        }
        let (running, busy) = (Arc::clone(&workload), workload.busy());
        cluster.spawn("objects", async move {
            let clients = (0..CLIENTS).map(|number| clients::work(&running, number));
            let races = join(operator::race_deletions(&running), imports::work(&running));
            let (locks, backups) = (locks::work(&running), backups::work(&running));
            join5(
                all_of(clients),
                operator::work(&running),
                races,
                locks,
                backups,
            )
            .await;
            // Now, since a cluster that has lost too much never comes to the later steps.
            if let Err(failure) = running.check() {
                running.cluster.alarm().raise(failure);
            }
            drop(busy);
        });
        Self(Some(workload))
    }
}

impl RunningWorkload for Objects {
    /// Waits for the actors and for the work that they left to the healed cluster, and reads all.
    fn finish(&self) -> Step<'_> {
        Box::pin(async {
            match &self.0 {
                Some(workload) => ending::finish(workload).await,
                None => Ok(()),
            }
        })
    }

    /// Reads everything once more, and in half of the seeds deletes it.
    fn judge(&self) -> Step<'_> {
        Box::pin(async {
            match &self.0 {
                Some(workload) => ending::judge(workload).await,
                None => Ok(()),
            }
        })
    }

    fn read_all(&self) -> Step<'_> {
        Box::pin(async {
            match &self.0 {
                Some(workload) => ending::read_all(workload).await,
                None => Ok(()),
            }
        })
    }
}
