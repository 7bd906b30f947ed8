//! What a node keeps of a recovery, and how it enters the new cluster by that.
//!
//! Invariants: the former replicas are retired before the system store names the new cluster; a store
//! forgets the former cluster's epochs and feeds before it does; a start that breaks off goes on.

use hedgerow_disk::superblock::SuperblockError;
use hedgerow_disk::{Recovery, Store, StoreError, descriptors};
use hedgerow_env::{Env, HaltReason, NodeId, OpenMode, event};
use hedgerow_hblock::DiskStore;
use hedgerow_pages::repair::supersede;
use hedgerow_protocol::{
    GroupMember, MemberId, RecoveryPhase, RecoveryRecord, RecoveryReport, decode, encode,
};

use crate::bootstrap::{self, contacts};
use crate::error::{NodeError, RolesError};
use crate::stores::{Stores, follow_recovery};

/// The value of the system store's superblock that holds the envelope `RecoveryRecord`.
pub(super) const RECORD_KEY: &[u8] = b"cluster.recovery";
/// The empty value that says that the cluster was recovered without this node.
const SUPERSEDED_KEY: &[u8] = b"cluster.superseded";
/// Beside the states: the envelope `RecoveryReport`.
const REPORT_NAME: &str = "recovery.report";

const SUPERSEDED: &str = "its cluster was recovered without it, by `hedgerow recover`, and its data is \
    no longer used. To add this machine again, empty its pools and join it as a new node";

pub(super) fn read(stores: &Stores) -> Option<RecoveryRecord> {
    decode(&stores.value(RECORD_KEY)?).ok()
}

pub(super) async fn write(stores: &Stores, record: &RecoveryRecord) -> Result<(), SuperblockError> {
    let (superblock, value) = (stores.system().superblock(), encode(record).to_vec());
    let update = superblock.update(|it| drop(it.values.insert(RECORD_KEY.to_vec(), value)));
    update.await
}

/// Keeps the report of an apply, durably.
pub(super) async fn write_report(
    env: &Env,
    directory: &str,
    report: &RecoveryReport,
) -> Result<(), hedgerow_env::DiskError> {
    let path = format!("{directory}/{REPORT_NAME}");
    let file = descriptors::open(env, &path, OpenMode::Create).await?;
    file.resize(0).await?;
    file.write_at(0, vec![encode(report)]).await?;
    file.sync().await?;
    descriptors::sync_directory(env, directory).await
}

/// The report of the last recovery that this node has applied.
pub(crate) async fn read_report(env: &Env, directory: &str) -> Result<RecoveryReport, String> {
    let read = async {
        let path = format!("{directory}/{REPORT_NAME}");
        let file = descriptors::open(env, &path, OpenMode::Existing).await?;
        let length = usize::try_from(file.length().await?).unwrap_or(usize::MAX);
        file.read_at(0, length).await
    };
    match read.await {
        Ok(bytes) => decode(&bytes).map_err(|error| format!("the report is damaged: {error}")),
        Err(hedgerow_env::DiskError::NotFound { .. }) => {
            Err("this node has applied no recovery: ask the one at which `apply` ran".into())
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Halts a node that has met `by`, a node of its cluster's successor, and keeps it from starting again:
/// with others like it, it could form the former majority.
pub(crate) async fn halt_superseded(env: Env, system: Store, by: NodeId) {
    event!(
        env,
        Error,
        "node",
        "{by} is of a cluster that was recovered from this one"
    );
    let superblock = system.superblock();
    // If this fails, the next start meets that cluster again.
    let marked = superblock.update(|it| it.values.insert(SUPERSEDED_KEY.to_vec(), Vec::new()));
    drop(marked.await);
    env.halt(HaltReason::Removed(SUPERSEDED.into()));
}

/// At a normal start: enters the cluster of a recovery that was applied. `found` is by open store.
pub(crate) async fn enter(
    env: &Env,
    stores: &Stores,
    found: &mut [Recovery],
) -> Result<(), NodeError> {
    let mut record = match read(stores) {
        Some(record) if record.phase == RecoveryPhase::Applied => record,
        Some(record) if record.phase != RecoveryPhase::Held => {
            return Err(NodeError::Recovery(
                "`hedgerow recover apply` was interrupted: start this node with --recovery, and \
                 run it again"
                    .into(),
            ));
        }
        _ if stores.value(SUPERSEDED_KEY).is_some() => {
            return Err(NodeError::Superseded(SUPERSEDED.into()));
        }
        _ => return Ok(()),
    };
    let (system, cluster) = (stores.system(), record.cluster);
    let own = GroupMember {
        member: MemberId {
            store: system.id(),
            ..record.coordinator.member
        },
        node: stores.node,
        address: String::new(),
    };
    let log = (system.journal(), &mut found[0]);
    let superseded = supersede(&stores.state_files(), log, &own, &record).await;
    superseded.map_err(RolesError::Pages)?;
    DiskStore::forget_cluster(system, &mut found[0]).await?;
    record.phase = RecoveryPhase::Held;
    let values = [
        (RECORD_KEY.to_vec(), encode(&record).to_vec()),
        (DiskStore::HELD_KEY.to_vec(), Vec::new()),
        bootstrap::root_value(vec![record.coordinator]),
    ];
    let entered = system.superblock().update(move |content| {
        content.cluster = Some(cluster);
        content.values.extend(values);
        for key in [
            SUPERSEDED_KEY,
            contacts::CONTACTS_KEY,
            bootstrap::FOUNDING_KEY,
        ] {
            content.values.remove(key);
        }
    });
    entered.await.map_err(StoreError::Superblock)?;
    for (store, found) in stores.all().iter().zip(found).skip(1) {
        follow_recovery(store, found, system).await?;
    }
    stores.refresh_marker().await;
    event!(env, Warn, "node", "entered the recovered cluster {cluster}");
    Ok(())
}
