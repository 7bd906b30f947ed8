//! CSI's `GroupController` service: reads its requests, and leaves the work to [`Group`].

use tonic::{Request, Response};

use super::Reply;
use super::controller::{Controller, snapshot};
use super::group::{Group, is_complete};
use super::proto::group_controller_service_capability::{Rpc, rpc::Type};
use super::proto::{self, Empty, group_controller_server};
use super::request::{self, required};
use crate::disk::Disk;
use crate::error::{Kind, Result};
use crate::names;

fn group_snapshot(id: &str, members: &[Disk]) -> proto::VolumeGroupSnapshot {
    let member = |disk| proto::Snapshot {
        group_snapshot_id: id.to_owned(),
        ..snapshot(disk)
    };
    let snapshots: Vec<_> = members.iter().map(member).collect();
    let times = snapshots.iter().filter_map(|one| one.creation_time);
    proto::VolumeGroupSnapshot {
        group_snapshot_id: id.to_owned(),
        creation_time: times.min_by_key(|time| time.seconds),
        snapshots,
        ready_to_use: true,
    }
}

impl Controller {
    pub(super) fn group<'a>(&'a self, id: &'a str) -> Group<'a> {
        let controller = self;
        Group { controller, id }
    }

    /// The members of the group `id`. Fails if the caller lists others. It may list some that
    /// have been deleted.
    async fn members_as_listed(&self, id: &str, listed: &[String]) -> Result<Vec<Disk>> {
        let (members, prefix) = (self.group(id).members().await?, self.prefix.of_members(id));
        let is_match = members.iter().all(|disk| listed.contains(&disk.name))
            && listed.iter().all(|one| one.starts_with(&prefix));
        if is_match || members.is_empty() || listed.is_empty() {
            return Ok(members);
        }
        let names = Vec::from_iter(members.iter().map(|disk| &disk.name));
        Err(Kind::Invalid.because(format!("the snapshots of {id} are {names:?}")))
    }
}

#[tonic::async_trait]
impl group_controller_server::GroupController for Controller {
    async fn group_controller_get_capabilities(
        &self,
        _: Request<Empty>,
    ) -> Reply<proto::GroupControllerGetCapabilitiesResponse> {
        let r#type = Type::CreateDeleteGetVolumeGroupSnapshot.into();
        let rpc = Some(Rpc { r#type });
        let capabilities = vec![proto::GroupControllerServiceCapability { rpc }];
        let reply = proto::GroupControllerGetCapabilitiesResponse { capabilities };
        Ok(Response::new(reply))
    }

    async fn create_volume_group_snapshot(
        &self,
        request: Request<proto::CreateVolumeGroupSnapshotRequest>,
    ) -> Reply<proto::CreateVolumeGroupSnapshotResponse> {
        let request = request.into_inner();
        let name = required("name", &request.name)?;
        let id = names::disk(&self.prefix.of_groups(), name)?;
        request::refuse_snapshot_options(request.parameters)?;
        let _lock = self.locks.lock(&id).await?;
        let members = (self.group(&id).take(name, request.source_volume_ids)).await?;
        let group_snapshot = Some(group_snapshot(&id, &members));
        let reply = proto::CreateVolumeGroupSnapshotResponse { group_snapshot };
        Ok(Response::new(reply))
    }

    async fn delete_volume_group_snapshot(
        &self,
        request: Request<proto::DeleteVolumeGroupSnapshotRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let id = required("group_snapshot_id", &request.group_snapshot_id)?;
        let _lock = self.locks.lock(id).await?;
        let members = self.members_as_listed(id, &request.snapshot_ids).await?;
        self.group(id).delete(&members).await?;
        Ok(Response::new(Empty {}))
    }

    async fn get_volume_group_snapshot(
        &self,
        request: Request<proto::GetVolumeGroupSnapshotRequest>,
    ) -> Reply<proto::GetVolumeGroupSnapshotResponse> {
        let request = request.into_inner();
        let id = required("group_snapshot_id", &request.group_snapshot_id)?;
        let members = self.members_as_listed(id, &request.snapshot_ids).await?;
        if !is_complete(&members) {
            let message = format!("no complete group snapshot is called {id:?}");
            return Err(Kind::NotFound.because(message).into());
        }
        let group_snapshot = Some(group_snapshot(id, &members));
        let reply = proto::GetVolumeGroupSnapshotResponse { group_snapshot };
        Ok(Response::new(reply))
    }
}
