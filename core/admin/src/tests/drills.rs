//! Drills against a node whose mirror finishes rounds at the worst moments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use hedgerow_env::{BoxFuture, VirtualDiskId, WallTime, WriterId};
use hedgerow_net::testing::MemoryNetwork;
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskView, Extensions, MemberKind, MirrorMember, MirrorPoint,
    MirrorRecord, MirrorReply, MirrorReport, PointId, Principal, RefusalKind, SnapshotReply,
    SnapshotRequest, TrashReply, TrashRequest, decode,
};

use super::view;
use crate::{AdminClient, AdminError, ErrorCode, LocalNode, MirrorDrill};

#[derive(Default)]
struct World {
    point: u64,
    /// `DISK@POINT`.
    holds: BTreeSet<String>,
    disks: BTreeMap<String, DiskView>,
}

fn refused(kind: RefusalKind) -> AdminReply {
    let message = "refused".into();
    AdminReply::RefusedWithCode { kind, message }
}

impl World {
    fn report(&self) -> MirrorReport {
        let members = [(1, "db"), (2, "log")].map(|(disk, name)| MirrorMember {
            disk: VirtualDiskId(disk),
            name: name.into(),
            kind: MemberKind::Disk,
        });
        let point = MirrorPoint {
            id: PointId(self.point),
            name: format!("p{}", self.point),
            watermark: WriterId(self.point + 1),
            as_of: WallTime(0),
        };
        MirrorReport {
            record: MirrorRecord {
                members: members.into(),
                points: vec![point],
                ..MirrorRecord::default()
            },
            now: WallTime(1500),
            held_bytes: None,
            extensions: Extensions::default(),
        }
    }

    /// A round finishes after the very first hold, and after each clone.
    fn change(&mut self, request: SnapshotRequest) -> AdminReply {
        match request {
            SnapshotRequest::Hold {
                snapshot, is_held, ..
            } => {
                if !self.holds.remove(&snapshot.label) && snapshot.id.watermark.0 != self.point + 1
                {
                    return refused(RefusalKind::NOT_FOUND);
                }
                self.holds.extend(is_held.then_some(snapshot.label));
                self.point = self.point.max(1);
            }
            SnapshotRequest::Clone(new) if self.disks.contains_key(&new.name) => {
                return refused(RefusalKind::EXISTS);
            }
            SnapshotRequest::Clone(new) => {
                let label = format!("{}@{}", new.disk, new.snapshot.as_ref().unwrap());
                assert!(new.is_closed() && self.holds.contains(&label));
                let mut clone = view(&[]);
                clone.record.disk = VirtualDiskId(100 + self.point);
                clone.record.description = new.edit.description.clone().unwrap();
                self.disks.insert(new.name, clone);
                self.point += 1;
            }
            SnapshotRequest::List { .. } => {
                return AdminReply::Snapshots(Box::new(SnapshotReply::Page {
                    snapshots: Vec::new(),
                    total: 0,
                    has_more: false,
                }));
            }
            other => panic!("{other:?}"),
        }
        AdminReply::Snapshots(Box::new(SnapshotReply::Done))
    }

    fn answer(&mut self, request: AdminRequest) -> AdminReply {
        match request {
            AdminRequest::WithErrorCodes { request } => self.answer(decode(&request).unwrap()),
            AdminRequest::Mirrors(_) => {
                AdminReply::Mirrors(Box::new(MirrorReply::Mirrors(vec![self.report()])))
            }
            AdminRequest::Snapshots(request) => self.change(request),
            AdminRequest::ShowDisk { name } => AdminReply::Disk(self.disks[&name].clone()),
            AdminRequest::Trash(request) => {
                let TrashRequest::Delete(deletion) = *request else {
                    panic!("{request:?}");
                };
                let disk = deletion.disk;
                self.disks.retain(|_, one| one.record.disk != disk);
                AdminReply::Trash(Box::new(TrashReply::Deleted {
                    disk: None,
                    entry: None,
                    warnings: Vec::new(),
                }))
            }
            other => panic!("{other:?}"),
        }
    }
}

struct Node(Mutex<World>);

impl LocalNode for Node {
    fn admin(&self, _: Principal, request: AdminRequest) -> BoxFuture<'static, AdminReply> {
        let reply = self.0.lock().unwrap().answer(request);
        Box::pin(std::future::ready(reply))
    }
}

/// The result of a drill beside the disk `existing`, and the disks after it. No hold may be left.
async fn drill(existing: &str, suffix: &str) -> (Result<MirrorDrill, AdminError>, Vec<String>) {
    let mut world = World::default();
    world.disks.insert(existing.into(), view(&[]));
    let (env, node) = (
        MemoryNetwork::new(1).env(),
        Arc::new(Node(Mutex::new(world))),
    );
    let client = AdminClient::local(env, node.clone(), Principal::local());
    let result = client.drill_mirror("db", suffix).await;
    let world = node.0.lock().unwrap();
    assert!(world.holds.is_empty(), "{:?}", world.holds);
    (result, world.disks.keys().cloned().collect())
}

#[tokio::test(start_paused = true)]
async fn a_drill_clones_one_point_while_rounds_finish() {
    let (result, disks) = drill("other", "-drill").await;
    let made = result.unwrap();
    assert_eq!((made.point.as_str(), made.age_seconds), ("p1", 2));
    assert_eq!(made.disks, ["db-drill", "log-drill"]);
    assert_eq!(disks, ["db-drill", "log-drill", "other"]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_drill_removes_its_own_clones_and_no_other_disk() {
    for (suffix, code) in [
        ("-drill", ErrorCode::Exists),
        ("", ErrorCode::Invalid),
        ("/X", ErrorCode::Invalid),
    ] {
        let (result, disks) = drill("log-drill", suffix).await;
        assert_eq!(result.unwrap_err().code, code);
        assert_eq!(disks, ["log-drill"]);
    }
}
