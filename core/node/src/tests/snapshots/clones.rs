//! Clones: their settings, contents and family, flattening, and the space that they free.

use hedgerow_admin::{AdminClient, ErrorCode, TaskKind, TaskState};
use hedgerow_env::GroupId;
use hedgerow_protocol::{ShardReply, ShardRequest};
use serde_json::json;

use super::{
    BLOCK, BORDER, Host, blocks, clone, code, create, form, names, snapshot, volumes, write,
};
use crate::tests::PURGE;
use crate::tests::cluster::{A_WHILE, Cluster, Machine};

/// Each disk, whether it is deleted, and its parent.
async fn family(client: &AdminClient, disk: &str) -> Vec<String> {
    let members = client.disk_family(disk).await.unwrap().into_iter();
    let lines = members.map(|one| {
        let deleted = if one.deleted { " deleted" } else { "" };
        let parent = (one.parent).map(|parent| format!(" of {}", parent.disk));
        format!("{}{deleted}{}", one.name, parent.unwrap_or_default())
    });
    lines.collect()
}

async fn live_blobs(machine: &Machine) -> u64 {
    let groups = machine.node.groups();
    match (groups.shard(GroupId(1), ShardRequest::Statistics, A_WHILE)).await {
        Ok(ShardReply::Statistics(statistics)) => statistics.blobs,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn clones_of_clones_outlive_their_parents_and_the_last_deletion_frees_everything() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, volumes) = (n1.admin(), volumes(&n2));
    let a = create(&admin, "a").await;
    write(&admin, &a, BORDER - 2, &[1; 4]).await;
    snapshot(&admin, "a", "s").await;
    write(&admin, &a, BORDER - 2, &[9]).await;
    let b = clone(&admin, "a", json!({"name": "b", "snapshot": "s"}));
    let b = b.await.unwrap().disk;
    let on_b = Host::open(&volumes, "b").await;
    on_b.write(BORDER - 1, &[2]).await;
    on_b.discard(BORDER, 1).await;
    let c = clone(&admin, "b", json!({"name": "c"})).await.unwrap().disk;
    on_b.write(BORDER - 1, &[8]).await;
    let on_c = Host::open(&volumes, "c").await;
    on_c.write(BORDER + 2, &[3]).await;
    assert_eq!(on_b.read(BORDER - 2, 5).await, [1, 8, 0, 1, 0]);
    assert_eq!(on_c.read(BORDER - 2, 5).await, [1, 2, 0, 1, 3]);
    assert_eq!(names(&admin, "b").await, [""; 0]);
    let listed = admin.show_disks().await.unwrap();
    let used: Vec<_> = listed.iter().map(|one| one.used_bytes).collect();
    assert_eq!(used, [4, 3, 4].map(|blocks| Some(blocks * BLOCK)));
    let space = admin.disk_space("c").await.unwrap();
    assert_eq!(
        (space.exclusive_bytes, space.inherited_bytes),
        (BLOCK, 3 * BLOCK)
    );

    drop(on_b);
    for parent in [&a, &b] {
        admin.delete_disk_with(parent, PURGE).await.unwrap();
    }
    cluster.env.sleep(A_WHILE).await;
    let expected = ["a deleted", "b deleted of a", "c of b"];
    assert_eq!(family(&admin, "c").await, expected);
    assert_eq!(on_c.read(BORDER - 2, 5).await, [1, 2, 0, 1, 3]);

    admin.flatten_disk(&c).await.unwrap();
    let task = admin.newest_task(TaskKind::Flatten, "c").await.unwrap();
    let task = admin
        .wait_for_task(&task.unwrap().id, |_| {})
        .await
        .unwrap();
    assert_eq!(task.state, TaskState::Succeeded);
    assert_eq!(task.progress.total, Some(3 * BLOCK));
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(family(&admin, "c").await, ["c"]);
    assert_eq!(on_c.read(BORDER - 2, 5).await, [1, 2, 0, 1, 3]);
    let space = admin.disk_space("c").await.unwrap();
    assert_eq!(space.exclusive_bytes, 4 * BLOCK);

    assert!(live_blobs(&n1).await > 0);
    admin.delete_disk_with(&c, PURGE).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(live_blobs(&n1).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_clone_takes_its_parents_settings_and_no_attempt_leaves_a_snapshot() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (here, there) = (n1.admin(), n2.admin());
    let tenant = json!({"name": "acme", "quota_bytes": 3 << 20});
    here.create_tenant(form(tenant), None).await.unwrap();
    let parent = json!({
        "name": "a", "size_bytes": 1 << 20, "tenant": "acme", "class": "silver",
        "replication_factor": 2, "block_size": 512, "data_centres": ["here"],
        "protected": true, "description": "the parent",
        "access": {"chap": {"user": "host", "secret": "the-chap-secret"}},
    });
    let parent = here.provision_disk(form(parent), None).await.unwrap();
    let spec = || form(json!({"name": "b"}));
    let b = here.clone_disk("a", spec(), Some(7)).await.unwrap();
    assert_eq!(
        (&b.disk.policy, &b.data_centres, &b.access),
        (&parent.disk.policy, &parent.data_centres, &parent.access)
    );
    assert_eq!((&b.tenant, &b.class), (&parent.tenant, &parent.class));
    assert_eq!((b.protected, b.disk.description.as_str()), (false, ""));
    let retried = there.clone_disk("a", spec(), Some(7)).await.unwrap();
    assert_eq!(retried.disk.id, b.disk.id);

    for (spec, expected) in [
        (json!({"name": "b"}), ErrorCode::Exists),
        (json!({"name": "C!"}), ErrorCode::Invalid),
        (json!({"name": "c", "snapshot": "x"}), ErrorCode::NotFound),
        (json!({"name": "c", "size_bytes": 512}), ErrorCode::Invalid),
        (
            json!({"name": "c", "replication_factor": 4}),
            ErrorCode::Invalid,
        ),
        (
            json!({"name": "c", "size_bytes": 2 << 20}),
            ErrorCode::QuotaExceeded,
        ),
    ] {
        let refused = clone(&here, "a", spec.clone()).await;
        assert_eq!(code(refused), expected, "{spec}");
    }
    assert_eq!(names(&here, "a").await, [""; 0]);

    let spec = json!({
        "name": "c", "class": "gold", "tenant": null, "keep_access": true, "read_only": true,
    });
    let c = clone(&here, "a", spec).await.unwrap();
    assert_eq!((c.disk.block_size, c.disk.replication_factor), (512, 3));
    assert_eq!((c.tenant, c.read_only), (None, true));
    let written = here.write_disk(&c.disk, 0, blocks(&[1])).await;
    assert!(written.unwrap_err().message.contains("read-only"));
}
