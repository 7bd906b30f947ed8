//! The portals of three nodes: their states, hand-overs, reservations and SCSI options.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_admin::{AdminError, AttachmentMode, DiskChange, DiskDetails, ErrorCode, PathState};
use hedgerow_ports::{
    AccessState, BlockDevice, BlockError, BlockSession, OperationTag, ReservationChange,
};
use serde_json::{Value, from_value, json};

use super::cluster::{Cluster, Machine};

const DISK: &str = "db";
const MIB: u64 = 1 << 20;
/// Longer than a node takes to report its clients and to follow the root.
const A_MOMENT: Duration = Duration::from_secs(3);
/// The record under which the guards of these tests reject every request.
const FENCED: Bytes = Bytes::from_static(b"fenced");

async fn create(at: &Machine, more: Value) -> Result<DiskDetails, AdminError> {
    let mut spec = json!({"name": DISK, "size_bytes": 4 * MIB});
    (spec.as_object_mut().unwrap()).extend(more.as_object().unwrap().clone());
    let spec = from_value(spec).unwrap();
    at.admin().provision_disk(spec, None).await
}

async fn portals() -> (Cluster, [Machine; 3]) {
    let mut cluster = Cluster::empty();
    cluster.has_portals = true;
    cluster.with_three().await
}

/// The disk as one portal's target sees it.
struct Port {
    device: Arc<dyn BlockDevice>,
    _session: Option<BlockSession>,
}

impl Port {
    /// With a session of `host`, if there is one.
    async fn at(machine: &Machine, host: Option<&str>) -> Self {
        let catalog = machine.node.volumes().unwrap().catalog(|_| true);
        catalog.refresh(Some(DISK)).await.unwrap();
        let listed = catalog.find(DISK).unwrap();
        let guard = Arc::new(|record: &hedgerow_ports::ReservationRecord| record.bytes != FENCED);
        Self {
            device: listed.device.guarded(guard).unwrap(),
            _session: host.map(|host| catalog.admit(DISK, listed.identity, host).unwrap()),
        }
    }

    async fn write(&self, byte: u8) -> Result<(), BlockError> {
        let data = vec![byte; 4096].into();
        self.device.write(0, data, OperationTag(1)).await
    }

    async fn read(&self) -> Result<u8, BlockError> {
        Ok(self.device.read(0, 4096).await?[0])
    }

    async fn fence(&self) {
        let changed = self.device.change_reservations(0, FENCED).await;
        assert!(
            matches!(changed, Ok(ReservationChange::Stored(_))),
            "{changed:?}"
        );
    }
}

/// The state of each node's port, by the node's name.
async fn states(at: &Machine) -> Vec<PathState> {
    let mut paths = at.admin().disk_paths(DISK).await.unwrap().paths;
    paths.sort_by_key(|path| path.nodes.clone());
    paths.iter().map(|path| path.state).collect()
}

#[tokio::test(start_paused = true)]
async fn a_standby_port_refuses_at_once_and_takes_the_disk_only_for_the_same_hosts() {
    use PathState::{Active, Standby};
    let (cluster, [one, two, three]) = portals().await;
    create(&one, json!({})).await.unwrap();
    assert_eq!(states(&one).await, [Active; 3]);
    let first = Port::at(&one, Some("iqn.host")).await;
    let second = Port::at(&two, Some("iqn.host")).await;
    let stranger = Port::at(&three, Some("iqn.stranger")).await;
    first.write(1).await.unwrap();

    let asked = cluster.env.now();
    assert_eq!(second.read().await, Err(BlockError::Unavailable));
    assert!(cluster.env.now().since(asked) < A_MOMENT);
    assert_eq!(
        second.device.paths().unwrap().own.state,
        AccessState::Standby
    );
    assert_eq!(states(&one).await, [Active, Standby, Standby]);

    assert_eq!(
        stranger.device.activate().await,
        Err(BlockError::Unavailable)
    );
    first.write(2).await.unwrap();
    second.device.activate().await.unwrap();
    assert_eq!(second.read().await, Ok(2));
    assert_eq!(first.write(3).await, Err(BlockError::Unavailable));
    cluster.env.sleep(2 * A_MOMENT).await;
    assert_eq!(first.device.access_state().await, AccessState::Standby);
    assert_eq!(states(&one).await, [Standby, Active, Standby]);
}

#[tokio::test(start_paused = true)]
async fn a_host_with_one_path_is_served_once_the_holder_is_idle_or_dead() {
    let (cluster, [one, two, three]) = portals().await;
    create(&one, json!({})).await.unwrap();
    let first = Port::at(&one, Some("iqn.first")).await;
    first.write(1).await.unwrap();
    cluster.env.sleep(A_MOMENT).await;
    let second = Port::at(&two, Some("iqn.second")).await;
    drop(first);
    second.write(2).await.unwrap();

    let third = Port::at(&three, Some("iqn.third")).await;
    assert_eq!(third.read().await, Err(BlockError::Unavailable));
    two.process.kill();
    assert_eq!(third.device.access_state().await, AccessState::Active);
    assert_eq!(third.read().await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn reservations_are_enforced_at_every_holder_before_their_change_is_answered() {
    let (_cluster, [one, two, _three]) = portals().await;
    create(&one, json!({"clustered": true})).await.unwrap();
    let victim = Port::at(&one, Some("iqn.victim")).await;
    let other = Port::at(&two, Some("iqn.other")).await;
    victim.write(1).await.unwrap();
    assert_eq!(other.read().await, Ok(1));

    other.fence().await;
    assert_eq!(victim.write(2).await, Err(BlockError::Cancelled));
    assert_eq!(victim.read().await, Err(BlockError::Cancelled));

    let late = victim.device.change_reservations(0, Bytes::new()).await;
    let stored = victim.device.read_reservations().await.unwrap();
    assert_eq!(late, Ok(ReservationChange::Outdated(stored)));
    let lifted = other.device.change_reservations(1, Bytes::new()).await;
    assert!(matches!(lifted, Ok(ReservationChange::Stored(_))));
    assert_eq!(victim.read().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_new_holder_reads_the_reservations_before_its_first_request() {
    let (_cluster, [one, two, _three]) = portals().await;
    create(&one, json!({})).await.unwrap();
    let other = Port::at(&two, None).await;
    // The root knows of no session here, so nobody tells this node of the change.
    let victim = Port::at(&one, None).await;
    other.fence().await;
    assert_eq!(victim.device.reservations().unwrap().version, 0);
    assert_eq!(victim.write(1).await, Err(BlockError::Cancelled));
}

#[tokio::test(start_paused = true)]
async fn a_change_of_reservations_waits_for_the_lease_of_a_dead_holder() {
    let (_cluster, [one, two, _three]) = portals().await;
    create(&one, json!({"clustered": true})).await.unwrap();
    let victim = Port::at(&one, Some("iqn.victim")).await;
    let other = Port::at(&two, Some("iqn.other")).await;
    victim.write(1).await.unwrap();
    one.process.kill();
    other.fence().await;
    let record = two.node.proxy().unwrap().find(DISK).await.unwrap();
    assert_eq!(record.unwrap().attachments, []);
}

#[tokio::test(start_paused = true)]
async fn a_disk_for_raw_device_mapping_stays_masked_and_is_never_shrunk() {
    let (_cluster, [one, _two, _three]) = portals().await;
    let (admin, invalid) = (one.admin(), ErrorCode::Invalid);
    for wrong in [
        json!({"rdm": true}),
        json!({"csv": true, "block_size": 65536}),
        json!({"space_threshold_percent": 101}),
        json!({"type": "nfs", "space_threshold_percent": 50}),
    ] {
        assert_eq!(create(&one, wrong).await.unwrap_err().code, invalid);
    }
    let spec = json!({"rdm": true, "csv": true, "access": {"initiators": ["iqn.esx"]}});
    let made = create(&one, spec).await.unwrap();
    assert!(made.rdm && made.csv && made.disk.policy.clustered);
    let unmask = from_value(json!({"access": {"initiators": []}})).unwrap();
    assert_eq!(
        admin.change_disk(&made, unmask).await.unwrap_err().code,
        invalid
    );
    assert_eq!(
        admin.resize_disk(&made.disk, MIB).await.unwrap_err().code,
        invalid
    );

    let unmark = from_value(json!({"rdm": false})).unwrap();
    let plain = admin.change_disk(&made, unmark).await.unwrap();
    admin.resize_disk(&plain.disk, MIB).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_threshold_follows_the_mapped_bytes() {
    let (cluster, [one, _two, _three]) = portals().await;
    let spec = json!({"space_threshold_percent": 1});
    create(&one, spec).await.unwrap();
    let port = Port::at(&one, Some("iqn.host")).await;
    let is_reached = async || {
        cluster.env.sleep(4 * A_MOMENT).await;
        port.device.space_threshold().unwrap().is_reached()
    };
    port.write(1).await.unwrap();
    assert!(!is_reached().await);
    let (data, tag) = (vec![1; 64 << 10].into(), OperationTag(1));
    port.device.write(0, data, tag).await.unwrap();
    assert!(is_reached().await);
    port.device.write_zeroes(0, MIB, true, tag).await.unwrap();
    assert!(!is_reached().await);
}

async fn set_clustered(at: &Machine, clustered: bool) -> Result<DiskDetails, AdminError> {
    let (admin, change) = (at.admin(), DiskChange::default());
    let seen = admin.show_disk(DISK).await.unwrap();
    admin
        .change_disk_and_clustering(&seen, change, Some(clustered))
        .await
}

/// Whether each node's port is optimized, by the node's name.
async fn optimized(at: &Machine) -> Vec<Option<bool>> {
    let mut paths = at.admin().disk_paths(DISK).await.unwrap().paths;
    paths.sort_by_key(|path| path.nodes.clone());
    paths.iter().map(|path| path.optimized).collect()
}

#[tokio::test(start_paused = true)]
async fn a_disk_in_use_becomes_clustered_for_good_and_is_then_shared() {
    let (cluster, [one, two, _three]) = portals().await;
    create(&one, json!({})).await.unwrap();
    let first = Port::at(&one, Some("iqn.first")).await;
    first.write(1).await.unwrap();
    let ordinary = set_clustered(&one, false).await.unwrap();
    assert!(!ordinary.disk.policy.clustered);
    assert_eq!(optimized(&one).await, [None; 3]);

    let changed = set_clustered(&one, true).await.unwrap();
    assert!(changed.disk.policy.clustered && !changed.attachment_wanted);
    assert_eq!(changed.attachment_mode, Some(AttachmentMode::Exclusive));
    assert_eq!(optimized(&one).await, [true, false, false].map(Some));
    first.write(2).await.unwrap();

    cluster.env.sleep(A_MOMENT).await;
    let second = Port::at(&two, Some("iqn.second")).await;
    assert_eq!(second.read().await, Ok(2));
    let shared = set_clustered(&one, true).await.unwrap();
    assert_eq!(shared.attachment_mode, Some(AttachmentMode::Shared));
    assert_eq!(shared.attached_to.len(), 2);
    let refusal = set_clustered(&one, false).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::Invalid);
}

#[tokio::test(start_paused = true)]
async fn a_disk_with_an_nvme_host_does_not_become_clustered() {
    const HOST: &str = "nqn.2026-01.org.example:host";
    let (cluster, [one, _two, _three]) = portals().await;
    let spec = json!({"access": {"initiators": [HOST]}});
    create(&one, spec).await.unwrap();
    let port = Port::at(&one, Some(HOST)).await;
    let refusal = set_clustered(&one, true).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::InUse);

    drop(port);
    cluster.env.sleep(A_MOMENT).await;
    let warnings = set_clustered(&one, true).await.unwrap().warnings;
    assert!(warnings.iter().any(|it| it.contains(HOST)), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn a_share_does_not_become_clustered() {
    let (_cluster, [one, _two, _three]) = portals().await;
    create(&one, json!({"type": "nfs"})).await.unwrap();
    let refusal = set_clustered(&one, true).await.unwrap_err();
    assert!(refusal.message.contains("not a block disk"), "{refusal:?}");
}
