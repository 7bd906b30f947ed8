//! The client against scripted nodes of this release and the one before, and its JSON forms.

mod alerts;
mod buckets;
mod drills;
mod healing;
mod health;
mod lifecycle;
mod mirrors;
mod shares;
mod snapshots;
mod tenancy;

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use hedgerow_env::{BoxFuture, FamilyId, Generation, Instant, NodeId, TenantId, VirtualDiskId};
use hedgerow_net::testing::MemoryNetwork;
use hedgerow_net::{
    Caller, Identity, Message, Refusal, RoleSet, Rpc, RpcConfig, Service, ServiceId, VersionRange,
};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskRecord, DiskReport, DiskState, DiskView, Extensions, LevelReport,
    NodeLevel, NodeState, Policy, RefusalKind, SERVICE_ADMIN, TenancyReply, decode, encode,
};
use serde_json::{json, to_value};

use crate::{AdminClient, Disk, DiskDetails, ErrorCode, FeatureLevels, NewDisk};

/// The protocol version of 1.0.0.
const OLD: u16 = 27;
const NEW: u16 = VersionRange::SPOKEN.newest;

/// A node that gives these replies in turn, and records what it is asked.
struct Scripted {
    replies: Mutex<Vec<AdminReply>>,
    asked: Arc<Mutex<Vec<AdminRequest>>>,
}

impl Service for Scripted {
    fn call(
        &self,
        caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let request: AdminRequest = decode(&request.head).unwrap();
        assert!(request.since_version() <= caller.version, "{request:?}");
        let AdminRequest::WithErrorCodes { request } = request else {
            panic!("sent without asking for error codes: {request:?}");
        };
        self.asked.lock().unwrap().push(decode(&request).unwrap());
        let reply = self.replies.lock().unwrap().remove(0);
        Box::pin(async move { Ok(Message::new(encode(&reply), Bytes::new())) })
    }

    fn open_to_blank(&self) -> bool {
        true
    }
}

/// A client of nodes with these versions and replies, and the requests that they all receive.
async fn cluster(
    nodes: Vec<(u16, Vec<AdminReply>)>,
) -> (AdminClient, Arc<Mutex<Vec<AdminRequest>>>) {
    let env = MemoryNetwork::new(1).env();
    let (mut addresses, asked) = (Vec::new(), Arc::default());
    for (number, (newest, replies)) in (1..).zip(nodes) {
        let address = format!("node-{number}:7100");
        let identity = Identity {
            cluster: None,
            node: NodeId(number),
            stores: Vec::new(),
            roles: RoleSet::CLIENT,
            address: address.clone(),
        };
        let config = RpcConfig {
            versions: VersionRange {
                oldest: OLD,
                newest,
            },
            ..RpcConfig::default()
        };
        let rpc = Rpc::start(env.clone(), identity, config, &address).await;
        let node = Scripted {
            replies: Mutex::new(replies),
            asked: Arc::clone(&asked),
        };
        rpc.unwrap().serve(ServiceId(SERVICE_ADMIN), Arc::new(node));
        addresses.push(address);
    }
    (AdminClient::new(env, addresses).unwrap(), asked)
}

fn view(urls: &[&str]) -> DiskView {
    let record = DiskRecord {
        disk: VirtualDiskId(7),
        family: FamilyId(7),
        name: "db".into(),
        size_bytes: 1 << 30,
        container_bytes: 1 << 30,
        policy: Policy::default(),
        layers: Vec::new(),
        generation: Generation(1),
        attachments: Vec::new(),
        state: DiskState::Ready,
        tenant: TenantId(0),
        qos_class: 0,
        description: "mail".into(),
    };
    let urls = urls.iter().map(|url| (*url).to_owned()).collect();
    DiskView { record, urls }
}

#[tokio::test(start_paused = true)]
async fn a_create_that_fails_over_keeps_its_nonce() {
    let lost = AdminReply::Unknown("leader lost".into());
    let created = TenancyReply::Disk(Box::new(tenancy::report()));
    let created = AdminReply::Tenancy(Box::new(created));
    let (client, asked) = cluster(vec![(NEW, vec![lost]), (OLD, vec![created])]).await;
    let disk = NewDisk {
        name: "db".into(),
        size_bytes: 1 << 30,
        policy: Policy::default(),
        description: String::new(),
        protected: false,
    };
    client.create_disk(disk).await.unwrap();
    let asked = asked.lock().unwrap();
    assert_eq!(asked.len(), 2);
    assert_eq!(asked[0], asked[1]);
}

#[tokio::test(start_paused = true)]
async fn a_code_comes_from_the_node_and_not_from_its_text() {
    let message = String::from("no such disk");
    let kind = RefusalKind::PROTECTED;
    for (reply, code) in [
        (AdminReply::Refused(message.clone()), ErrorCode::Refused),
        (
            AdminReply::RefusedWithCode { kind, message },
            ErrorCode::Protected,
        ),
    ] {
        let (client, _) = cluster(vec![(NEW, vec![reply])]).await;
        let error = client.delete_disk(&view(&[]).into()).await.unwrap_err();
        assert_eq!((error.code, error.message.as_str()), (code, "no such disk"));
    }
}

#[test]
fn a_disk_keeps_its_released_keys_and_its_details_add_to_them() {
    let mut expected = json!({
        "name": "db", "id": 7, "size_bytes": 1 << 30, "replication_factor": 3, "block_size": 4096,
        "state": "ready", "urls": ["iscsi://a"], "description": "mail",
        "policy": {
            "replication_factor": 3, "placement": "agnostic", "block_size": 4096,
            "residence": "hdd", "compression": false, "encryption": "none",
            "deduplication": false, "client_cache": false, "clustered": false,
        },
    });
    assert_eq!(
        to_value(Disk::from(view(&["iscsi://a"]))).unwrap(),
        expected
    );

    let details = DiskDetails::from(DiskReport {
        view: view(&["iscsi://a"]),
        protected: true,
        revision: 3,
        used_bytes: Some(8192),
        stored_bytes: None,
        attached_to: vec!["a".into()],
        clients: vec![("a".into(), "iqn.host".into())],
        refused_clients: vec!["iqn.old".into()],
        warnings: Vec::new(),
        extensions: Extensions::default(),
    });
    let access = json!({
        "initiators": [], "ip_ranges": ["any"], "chap_user": null, "mutual_chap_user": null,
        "exports": [], "require_tls": false, "hosts": [], "has_nvme_secret": false,
        "has_nvme_controller_secret": false,
    });
    let added = json!({
        "protected": true, "protected_by_tenant": false,
        "used_bytes": 8192, "stored_bytes": null, "attached_to": ["a"],
        "clients": [{"name": "iqn.host", "node": "a"}], "refused_clients": ["iqn.old"],
        "warnings": [], "data_centres": [], "health": null, "replication": null,
        "faulty_sources": [],
        "tenant": null, "class": null, "qos": {"max_iops": null, "max_bytes_per_second": null},
        "share": null, "csv": false, "rdm": false, "space_threshold_percent": null,
        "codec": "snappy", "erasure": null, "erasure_after_seconds": null, "coding": null,
    });
    let state = json!({
        "access": access,
        "snapshots": 0, "schedule": null, "next_snapshot_at": null, "parent": null,
        "flattening": "none",
        "reverting": false, "read_only": false, "kind": "block", "bucket": null,
        "tiers": null, "closed": false, "condition": null,
        "attachment_mode": null, "attachment_wanted": false, "chap_node": null,
        "access_notice": {
            "message": "every host that reaches a gateway may read and write disk db",
            "command": "hedgerow disk set db --allow-ip RANGE",
        },
    });
    let keys = expected.as_object_mut().unwrap();
    keys.extend(added.as_object().unwrap().clone());
    keys.extend(state.as_object().unwrap().clone());
    keys.insert("etag".into(), json!("\"f6394921d82c7783\""));
    assert_eq!(to_value(details).unwrap(), expected);
}

#[test]
fn an_upgrade_names_the_nodes_that_hold_it_up() {
    let levels = |committed, levels: [Option<u16>; 3]| {
        let node = |(name, level): (&str, _)| NodeLevel {
            node: NodeId(1),
            name: name.into(),
            state: NodeState::Up,
            level,
            extensions: Extensions::default(),
        };
        FeatureLevels::from(LevelReport {
            committed,
            nodes: ["a", "b", "c"].into_iter().zip(levels).map(node).collect(),
            extensions: Extensions::default(),
        })
    };
    let code = |levels: &FeatureLevels| levels.check_ready(false).map_err(|error| error.code);
    let mixed = levels(1, [Some(2), Some(1), None]);
    assert_eq!(mixed.waiting_for, ["b", "c"]);
    assert_eq!(code(&mixed), Err(ErrorCode::NeedsUpgrade));
    let silent = levels(1, [Some(2), Some(2), None]);
    assert_eq!(code(&silent), Err(ErrorCode::Unavailable));
    let ready = levels(1, [Some(2); 3]);
    assert_eq!((ready.is_current(), code(&ready)), (false, Ok(())));
    let done = levels(2, [Some(2), Some(2), None]);
    assert!(done.is_current() && done.waiting_for.is_empty());

    // No node that answers has this build's level.
    let new = hedgerow_protocol::FEATURE_LEVEL;
    let old = levels(new - 1, [Some(new - 1), Some(new - 1), None]);
    let refusal = old.check_release(false).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::NeedsUpgrade);
    assert!(refusal.message.contains("on a, b; no answer from c"));
    let finished = levels(new, [Some(new), Some(new), None]);
    assert!(finished.check_release(false).is_ok());
    let id = &old.nodes[0].id;
    assert_eq!(old.is_upgraded(id), Some(false));
    assert_eq!(finished.is_upgraded(id), Some(true));
    assert_eq!(levels(new, [None; 3]).is_upgraded(id), None);
}
