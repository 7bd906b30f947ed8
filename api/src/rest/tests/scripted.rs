//! Handlers against a scripted node, for states that a test cannot hold a real cluster in.

use std::sync::{Arc, Mutex};

use axum::body::{Body, Bytes};
use axum::http::Request;
use hedgerow_admin::{AdminClient, Identity, LocalNode};
use hedgerow_env::{
    BoxFuture, FamilyId, Generation, GroupId, MapEpoch, TenantId, VirtualDiskId, WallTime, WriterId,
};
use hedgerow_net::testing::MemoryNetwork;
use hedgerow_protocol::{
    AccessReply, AdminReply, AdminRequest, DamageReply, DiskRecord, DiskState, DiskView,
    Extensions, NodeReport, NodeStatus, Policy, Principal, RefusalKind, Role, ShardList,
    SnapshotId, SnapshotRecord, SnapshotReply, SnapshotReport, SplitView, TaskPhase, TaskRecord,
    TaskWork, TokenView,
};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};

use crate::Caller;
use crate::backup_jobs::BackupJobs;
use crate::rest::router;

/// Gives these replies in turn; for `None` it never answers.
struct Scripted(Mutex<Vec<Option<AdminReply>>>);

impl LocalNode for Scripted {
    fn admin(&self, _: Principal, _: AdminRequest) -> BoxFuture<'static, AdminReply> {
        match self.0.lock().unwrap().remove(0) {
            Some(reply) => Box::pin(async { reply }),
            None => Box::pin(std::future::pending()),
        }
    }
}

/// The status and body of the answer to a request that must use up all `replies`.
async fn check(line: &str, body: Value, replies: Vec<Option<AdminReply>>) -> (u16, Value) {
    let (status, body) = exchange(line, body, replies).await;
    (status, serde_json::from_slice(&body.unwrap()).unwrap())
}

/// As [`check`], with the raw body; `None` if it ended in an error.
async fn exchange(
    line: &str,
    body: Value,
    replies: Vec<Option<AdminReply>>,
) -> (u16, Option<Bytes>) {
    let (env, node) = (
        MemoryNetwork::new(1).env(),
        Arc::new(Scripted(Mutex::new(replies))),
    );
    let identity = Identity::from(TokenView {
        name: "test".into(),
        id: 1,
        role: Role::Admin,
        tenant: None,
        created_by: "local".into(),
        created: WallTime(0),
        expires: None,
        extensions: Extensions::default(),
    });
    let client = Arc::new(AdminClient::local(
        env.clone(),
        node.clone(),
        Principal::local(),
    ));
    let own = AdminClient::local(env.clone(), node.clone(), Principal::local());
    let (method, path) = line.split_once(' ').unwrap();
    let request = (Request::builder()
        .method(method)
        .uri(format!("/api/v1{path}")))
    .header("content-type", "application/json")
    .extension(Caller {
        client,
        identity,
        objects: None,
        whole_list: Arc::default(),
        backup_jobs: BackupJobs::new(env.clone(), own),
        env,
    })
    .body(Body::from(body.to_string()));
    let response = TowerToHyperService::new(router()).call(request.unwrap());
    let (head, body) = response.await.unwrap().into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.ok();
    assert_eq!(*node.0.lock().unwrap(), []);
    (head.status.as_u16(), body)
}

fn disk(size_bytes: u64) -> Option<AdminReply> {
    let record = DiskRecord {
        disk: VirtualDiskId(7),
        family: FamilyId(7),
        name: "db".into(),
        size_bytes,
        container_bytes: 1 << 30,
        policy: Policy::default(),
        layers: Vec::new(),
        generation: Generation(1),
        attachments: Vec::new(),
        state: DiskState::Ready,
        tenant: TenantId(0),
        qos_class: 0,
        description: String::new(),
    };
    Some(AdminReply::Disk(DiskView {
        record,
        urls: Vec::new(),
    }))
}

fn try_again() -> Option<AdminReply> {
    Some(AdminReply::TryAgain("not now".into()))
}

#[tokio::test(start_paused = true)]
async fn a_long_shrink_answers_with_its_task_once_the_size_is_in_force() {
    let task = TaskRecord {
        id: 9,
        work: TaskWork::Shrink {
            disk: VirtualDiskId(7),
            size_bytes: 4096,
        },
        target: "db".into(),
        actor: "token:test".into(),
        tenant: None,
        started: WallTime(0),
        ended: None,
        phase: TaskPhase::Running,
        done: 1,
        total: 2,
        message: String::new(),
        extensions: Extensions::default(),
    };
    let tasks = Some(AdminReply::Access(Box::new(AccessReply::Tasks(vec![task]))));
    let replies = vec![disk(8192), None, disk(8192), disk(4096), tasks];
    let body = json!({ "size_bytes": 4096, "force": true });
    let (status, task) = check("POST /disks/db/resize", body, replies).await;
    assert_eq!((status, &task["kind"]), (202, &json!("shrink")));
}

#[tokio::test(start_paused = true)]
async fn a_retried_resize_never_cuts_off_what_another_request_added() {
    let replies = vec![disk(4096), try_again(), disk(16384)];
    let (status, problem) = check(
        "POST /disks/db/resize",
        json!({ "size_bytes": 8192 }),
        replies,
    )
    .await;
    assert_eq!((status, &problem["code"]), (409, &json!("force_required")));

    let forced = json!({ "size_bytes": 8192, "force": true });
    let (status, _) = check(
        "POST /disks/db/resize",
        forced,
        vec![disk(4096), try_again()],
    )
    .await;
    assert_eq!(status, 503);
}

#[tokio::test(start_paused = true)]
async fn maintenance_during_a_split_is_a_conflict_and_during_an_outage_is_not() {
    let node = Some(AdminReply::Node(Box::new(NodeReport {
        name: "a".into(),
        record: None,
        status: NodeStatus::default(),
        extensions: Extensions::default(),
    })));
    let split = Some(SplitView {
        from: GroupId(1),
        to: GroupId(2),
        opened: false,
    });
    let shards = Some(AdminReply::Shards(ShardList {
        epoch: MapEpoch(1),
        shards: Vec::new(),
        split,
    }));
    let replies = vec![node.clone(), try_again(), shards, node.clone()];
    let (status, problem) = check("PUT /nodes/a/maintenance", json!({}), replies).await;
    assert_eq!((status, &problem["code"]), (409, &json!("in_use")));

    let replies = vec![node, try_again(), try_again(), try_again()];
    assert_eq!(
        check("PUT /nodes/a/maintenance", json!({}), replies)
            .await
            .0,
        503
    );
}

#[tokio::test(start_paused = true)]
async fn a_request_for_every_shard_waits_for_a_split_but_not_for_ever() {
    let shards = |is_splitting: bool| {
        Some(AdminReply::Shards(ShardList {
            epoch: MapEpoch(1),
            shards: Vec::new(),
            split: is_splitting.then_some(SplitView {
                from: GroupId(1),
                to: GroupId(2),
                opened: false,
            }),
        }))
    };
    let answer = |reply| Some(AdminReply::Damage(Box::new(reply)));
    let accepted = || answer(DamageReply::Accepted(None));
    let no_corruption = answer(DamageReply::AcceptedCorrupt {
        awaited: Vec::new(),
        logs: Vec::new(),
        next: None,
    });
    let after_split = |reply| vec![try_again(), shards(true), shards(false), reply];
    let (accept, body) = (
        "POST /damage/accept",
        json!({ "force": true, "corrupt": true }),
    );
    // The status before and after is not known, so the answer does not claim that nothing was
    // marked.
    let no_status = || vec![try_again()];
    let marking = [after_split(accepted()), after_split(no_corruption)].concat();
    let replies = [no_status(), marking, no_status()].concat();
    let unknown = json!({ "given_up": null, "logs": [] });
    assert_eq!(check(accept, body.clone(), replies).await, (200, unknown));

    let replies = after_split(Some(AdminReply::Done));
    let removed = exchange("DELETE /nodes/a/pools/pool-1", json!({}), replies);
    assert_eq!(removed.await.0, 204);

    let outage = vec![try_again(); 3];
    assert_eq!(check(accept, body.clone(), outage).await.0, 503);
    // One look at once, and four in each of 30 seconds.
    let long_split = [vec![try_again(); 2], vec![shards(true); 121]].concat();
    assert_eq!(check(accept, body, long_split).await.0, 503);
}

#[tokio::test(start_paused = true)]
async fn a_download_whose_snapshot_is_deleted_midway_ends_in_an_error() {
    let answer = |reply| Some(AdminReply::Snapshots(Box::new(reply)));
    let record = SnapshotRecord {
        id: SnapshotId {
            disk: VirtualDiskId(7),
            watermark: WriterId(9),
        },
        name: "a".into(),
        nonce: 1,
        size_bytes: 8192,
        created: WallTime(0),
        expires: None,
        is_scheduled: false,
        description: String::new(),
        holds: Vec::new(),
        clones: 0,
        is_deleted: false,
        extensions: Extensions::default(),
    };
    let replies = vec![
        answer(SnapshotReply::Snapshots(vec![SnapshotReport {
            disk: "db".into(),
            record,
            exclusive_bytes: None,
            extensions: Extensions::default(),
        }])),
        answer(SnapshotReply::Data(vec![0; 512].into())),
        answer(SnapshotReply::Changes {
            ranges: Vec::new(),
            next: Some(4096),
        }),
        Some(AdminReply::RefusedWithCode {
            kind: RefusalKind::NOT_FOUND,
            message: "deleted".into(),
        }),
    ];
    let answer = exchange("GET /disks/db/snapshots/a/image", json!({}), replies).await;
    assert_eq!(answer, (200, None));
}
