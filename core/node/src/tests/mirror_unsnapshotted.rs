//! Members that a primary cannot snapshot: an encrypted disk whose key service is silent.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_mirror::SNAPSHOT_RETRY_MS;
use hedgerow_protocol::{MirrorAction, MirrorRecord, MirrorState};
use serde_json::json;

use super::bucket_management::form;
use super::cluster::{Cluster, Machine};
use super::encryption::Service;
use super::guards::MIB;
use super::mirror_members::{await_members, holds, leave, write};
use super::mirrors::{change, mirror};
use super::peers::{add, invite, start};

/// `ams` has the disk `db`, and the encrypted disk `vault`.
struct Stage {
    _world: Cluster,
    ams: Machine,
    fra: Machine,
    /// The key service of `ams`.
    keys: Arc<Service>,
}

impl Stage {
    async fn set() -> Self {
        let (mut world, keys) = (Cluster::large(), Arc::new(Service::default()));
        world.key_service = Some(keys.clone());
        let ams = start(&mut world, 1, 1).await;
        world.key_service = Some(Arc::new(Service::default()));
        let fra = start(&mut world, 2, 2).await;
        let token = invite(&ams, "fra", None).await;
        add(&fra, &token, None).await.unwrap();
        let edit = form(json!({"class": "bronze"}));
        fra.admin().change_peer("ams", edit).await.unwrap();
        for (name, encryption) in [("db", "none"), ("vault", "aes-256-gcm")] {
            let mut spec = json!({"name": name, "size_bytes": 2 * MIB, "class": "bronze"});
            spec["encryption"] = json!(encryption);
            ams.admin().provision_disk(form(spec), None).await.unwrap();
            write(&ams, name, 1).await;
        }
        Self {
            _world: world,
            ams,
            fra,
            keys,
        }
    }

    async fn create(&self, disks: &[&str]) {
        let spec = form(json!({"disks": disks, "peer": "fra", "every_seconds": 3600}));
        self.ams.admin().create_mirror(spec, None).await.unwrap();
        mirror(&self.ams, |it| it.safe_point().is_some()).await;
    }

    /// From now on `vault` cannot be attached at `ams`.
    async fn lose_keys(&self) {
        self.keys.set_faults(true, false);
        let (admin, env) = (self.ams.admin(), self.ams.node.env());
        while !admin
            .show_disk("vault")
            .await
            .unwrap()
            .attached_to
            .is_empty()
        {
            env.sleep(Duration::from_secs(1)).await;
        }
    }

    /// Writes to `db`, and waits until `fra` has a point with that write.
    async fn sync_a_write(&self) {
        write(&self.ams, "db", 2).await;
        change(&self.ams, MirrorAction::Sync).await;
        mirror(&self.ams, |it| {
            it.safe_point().map(|it| it.id) == it.newest()
        })
        .await;
    }

    async fn check_left_out(&self) {
        for at in [&self.ams, &self.fra] {
            mirror(at, |it| {
                it.state() == MirrorState::Incomplete && it.left_out_by_primary() == ["vault"]
            })
            .await;
            let shown = at.admin().show_mirror("db").await.unwrap();
            assert_eq!(shown.left_out_disks, ["vault"]);
            let error = shown.error.unwrap();
            assert!(error.contains("vault is left out: the primary"), "{error}");
            assert!(shown.failing && error.contains("key service"), "{error}");
            let found = at.admin().verify_mirror("db", |_| {}).await.unwrap();
            assert_eq!(found.differences, ["vault is left out of the copy"]);
        }
    }

    /// Once the keys are back, `vault` is copied without an operator, long before the interval ends.
    async fn check_recovery(&self) {
        self.keys.set_faults(false, false);
        let retry = Duration::from_millis(SNAPSHOT_RETRY_MS);
        self.ams.node.env().sleep(retry).await;
        let copied = await_members(&self.ams).await;
        assert_eq!((copied.state, copied.error), ("mirroring", None));
        change(&self.fra, MirrorAction::Promote { force: true }).await;
        mirror(&self.fra, MirrorRecord::is_serving).await;
        assert!(holds(&self.fra, "db", 2).await && holds(&self.fra, "vault", 1).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_mirror_goes_on_without_a_disk_that_cannot_be_snapshotted() {
    let stage = Stage::set().await;
    stage.lose_keys().await;
    stage.create(&["db", "vault"]).await;
    stage.check_left_out().await;
    stage.sync_a_write().await;
    let admin = stage.ams.admin();
    let seen = admin.show_mirror("db").await.unwrap();
    let demoted = admin.change_mirror(&seen, MirrorAction::Demote).await;
    assert!(demoted.unwrap_err().message.contains("no copy of vault"));

    // Attempts that fail take no points.
    let retries = Duration::from_millis(3 * SNAPSHOT_RETRY_MS);
    stage.ams.node.env().sleep(retries).await;
    assert_eq!(admin.show_mirror("db").await.unwrap().point, seen.point);
    stage.check_recovery().await;
}

#[tokio::test(start_paused = true)]
async fn an_added_disk_that_cannot_be_snapshotted_is_reported_until_it_is_removed() {
    let stage = Stage::set().await;
    stage.create(&["db"]).await;
    stage.lose_keys().await;
    let admin = stage.ams.admin();
    let seen = admin.show_mirror("db").await.unwrap();
    (admin.add_to_mirror(&seen, vec!["vault".into()]).await).unwrap();
    stage.sync_a_write().await;
    stage.check_left_out().await;
    leave(&stage.ams, "vault").await.unwrap();
    assert_eq!(await_members(&stage.ams).await.error, None);
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_is_in_a_point_but_was_never_copied_does_not_stop_the_next_point() {
    let stage = Stage::set().await;
    let admin = stage.fra.admin();
    let spec = form(json!({"name": "vault", "size_bytes": 2 * MIB, "class": "bronze"}));
    admin.provision_disk(spec, None).await.unwrap();
    stage.create(&["db", "vault"]).await;
    stage.lose_keys().await;
    stage.sync_a_write().await;
    stage.check_left_out().await;
    let seen = admin.show_disk("vault").await.unwrap();
    admin.rename_disk(&seen, "own").await.unwrap();
    stage.check_recovery().await;
}

#[tokio::test(start_paused = true)]
async fn a_disk_with_a_finished_copy_stops_the_mirror_and_is_named() {
    let stage = Stage::set().await;
    stage.create(&["db", "vault"]).await;
    stage.lose_keys().await;
    change(&stage.ams, MirrorAction::SetInterval(1000)).await;
    mirror(&stage.fra, |it| {
        it.observed.peer.iter().any(|it| it.is_stopped())
    })
    .await;
    // The node keeps the key for a while after the first round has read the disk.
    let point = mirror(&stage.ams, |_| true).await.newest();
    let retry = Duration::from_millis(SNAPSHOT_RETRY_MS);
    stage.ams.node.env().sleep(retry).await;
    for at in [&stage.ams, &stage.fra] {
        let shown = at.admin().show_mirror("db").await.unwrap();
        let error = shown.error.unwrap();
        assert!(error.contains("key service"), "{error}");
        assert!(error.contains("The other disks wait for vault"), "{error}");
        assert_eq!(shown.left_out_disks, [""; 0]);
        let record = mirror(at, |_| true).await;
        assert_eq!(record.newest(), point);
        assert!((record.points.iter()).all(|it| record.members_in(it).len() == 2));
    }
}
