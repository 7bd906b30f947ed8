//! [`Controller`]: CSI's Controller service. The id of a volume or snapshot is its disk's name.
//!
//! Invariant: it keeps no state, so any instance can take over a call's retry.

use serde_json::Value;
use tonic::{Request, Response};

use super::Reply;
use super::proto::controller_service_capability::{Rpc, rpc::Type};
use super::proto::{self, Empty, controller_server};
use super::request::{self, Sizes, Usage, required, signed};
use crate::disk::Disk;
use crate::error::{Kind, Result, found};
use crate::locks::Locks;
use crate::names::{self, Prefix};
use crate::options::Options;
use crate::protocol::Protocol;
use crate::rules;
use crate::volumes::Volumes;

const CAPABILITIES: [Type; 9] = [
    Type::CreateDeleteVolume,
    Type::PublishUnpublishVolume,
    Type::ListVolumes,
    Type::GetCapacity,
    Type::CreateDeleteSnapshot,
    Type::ListSnapshots,
    Type::CloneVolume,
    Type::ExpandVolume,
    Type::ModifyVolume,
];
/// The cluster's default.
const COPIES_DEFAULT: u64 = 3;

pub(super) struct Controller {
    pub(super) volumes: Volumes,
    pub(super) prefix: Prefix,
    pub(super) has_topology: bool,
    pub(super) locks: Locks,
}

impl Controller {
    fn volume(&self, disk: Disk) -> proto::Volume {
        let places = disk.data_centres.iter().filter(|_| self.has_topology);
        proto::Volume {
            capacity_bytes: signed(disk.size_bytes),
            accessible_topology: places.map(|name| request::topology(name)).collect(),
            volume_id: disk.name,
            content_source: None,
        }
    }

    fn is_snapshot(&self, id: &str) -> bool {
        id.starts_with(&self.prefix.of_snapshots())
    }

    /// A tenant's token cannot see the cluster's space, so its quota stands for that.
    async fn available_bytes(&self, options: &Options) -> Result<u64> {
        let api = &self.volumes.0;
        let identity: Value = api.get("/whoami").await?;
        if let Some(name) = identity["tenant"].as_str() {
            let tenant: Value = api.get(&format!("/tenants/{name}")).await?;
            let quota = tenant["quota_bytes"].as_u64().unwrap_or(u64::MAX);
            return Ok(quota.saturating_sub(tenant["provisioned_bytes"].as_u64().unwrap_or(0)));
        }
        let copies = self.volumes.policy(options, "replication_factor").await?;
        let status: Value = api.get("/status").await?;
        let scheme = self.volumes.policy(options, "erasure").await?;
        let mut spaces = status["outlook"]["erasure"]
            .as_array()
            .into_iter()
            .flatten();
        let space = spaces.find(|space| space["scheme"] == scheme);
        if let Some(bytes) = space.and_then(|space| space["usable_bytes"].as_u64()) {
            return Ok(bytes);
        }
        let unknown = || Kind::Unavailable.because("the cluster's free space is unknown");
        let bytes = status["available_bytes"].as_u64().ok_or_else(unknown)?;
        Ok(bytes / copies.as_u64().unwrap_or(COPIES_DEFAULT).max(1))
    }
}

/// It names no group: that would forbid its deletion by itself (CSI, `Snapshot.group_snapshot_id`),
/// and Kubernetes would drop a member that was imported without its group, but leave the disk.
pub(super) fn snapshot(disk: &Disk) -> proto::Snapshot {
    let label = disk.label().unwrap_or_default();
    let seconds = signed(label.created_seconds);
    proto::Snapshot {
        size_bytes: signed(disk.size_bytes),
        snapshot_id: disk.name.clone(),
        source_volume_id: label.source.unwrap_or_default(),
        creation_time: Some(prost_types::Timestamp { seconds, nanos: 0 }),
        ready_to_use: true,
        group_snapshot_id: String::new(),
    }
}

#[tonic::async_trait]
impl controller_server::Controller for Controller {
    async fn controller_get_capabilities(
        &self,
        _: Request<Empty>,
    ) -> Reply<proto::ControllerGetCapabilitiesResponse> {
        let wrap = |one: Type| proto::ControllerServiceCapability {
            rpc: Some(Rpc { r#type: one.into() }),
        };
        let capabilities = CAPABILITIES.map(wrap).into();
        Ok(Response::new(proto::ControllerGetCapabilitiesResponse {
            capabilities,
        }))
    }

    async fn create_volume(
        &self,
        request: Request<proto::CreateVolumeRequest>,
    ) -> Reply<proto::CreateVolumeResponse> {
        let request = request.into_inner();
        let mut volume = self.volume(self.provision(&request).await?);
        volume.content_source = request.volume_content_source;
        let volume = Some(volume);
        Ok(Response::new(proto::CreateVolumeResponse { volume }))
    }

    async fn delete_volume(&self, request: Request<proto::DeleteVolumeRequest>) -> Reply<Empty> {
        let id = required("volume_id", &request.get_ref().volume_id)?;
        let _lock = self.locks.lock(id).await?;
        let Some(disk) = found(self.volumes.get(id).await)? else {
            return Ok(Response::new(Empty {}));
        };
        // A disk that was made by hand, or by another installation, is not this driver's to delete.
        if !disk.is_created_under(&self.prefix.of_volumes()) {
            let message = format!("{id} was not created by this driver, and is not deleted");
            return Err(Kind::Refused.because(message).into());
        }
        self.volumes.delete(id).await?;
        Ok(Response::new(Empty {}))
    }

    async fn controller_publish_volume(
        &self,
        request: Request<proto::ControllerPublishVolumeRequest>,
    ) -> Reply<proto::ControllerPublishVolumeResponse> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let node = required("node_id", &request.node_id)?;
        let usage = Usage::of(request.volume_capability.as_ref())?;
        if names::host_of(node).is_none() {
            let message = format!("{node:?} is not a node id of this driver");
            return Err(Kind::NotFound.because(message).into());
        }
        let _lock = self.locks.lock(id).await?;
        let disk = self.volumes.get(id).await?;
        usage.check(disk.shape())?;
        // A PersistentVolume that was written by hand names its protocol in `volumeAttributes`.
        let protocol = match request.volume_context.get("protocol") {
            Some(name) => Protocol::parse(name)?,
            None => disk.protocol(),
        };
        let attachment = match usage.is_multi_node && !disk.is_share() {
            true => self.volumes.publish_shared(disk, (node, protocol)).await?,
            false => self.volumes.publish(disk, (node, protocol), true).await?,
        };
        let publish_context = request::context(&attachment);
        Ok(Response::new(proto::ControllerPublishVolumeResponse {
            publish_context,
        }))
    }

    async fn controller_unpublish_volume(
        &self,
        request: Request<proto::ControllerUnpublishVolumeRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let node = Some(request.node_id.as_str()).filter(|node| !node.is_empty());
        let _lock = self.locks.lock(id).await?;
        self.volumes.unpublish(id, node).await?;
        Ok(Response::new(Empty {}))
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<proto::ValidateVolumeCapabilitiesRequest>,
    ) -> Reply<proto::ValidateVolumeCapabilitiesResponse> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let volume_capabilities = request.volume_capabilities;
        if volume_capabilities.is_empty() {
            return Err(Kind::Invalid
                .because("volume_capabilities is missing")
                .into());
        }
        let shape = self.volumes.get(id).await?.shape();
        let checked =
            (volume_capabilities.iter()).try_for_each(|one| Usage::of(Some(one))?.check(shape));
        let confirmed = proto::validate_volume_capabilities_response::Confirmed {
            volume_capabilities,
        };
        Ok(Response::new(proto::ValidateVolumeCapabilitiesResponse {
            confirmed: checked.is_ok().then_some(confirmed),
            message: checked.err().map(|error| error.message).unwrap_or_default(),
        }))
    }

    async fn list_volumes(
        &self,
        request: Request<proto::ListVolumesRequest>,
    ) -> Reply<proto::ListVolumesResponse> {
        let request = request.into_inner();
        let mut disks = self.volumes.list(&self.prefix.of_volumes()).await?;
        let next_token = request::page(&mut disks, &request.starting_token, request.max_entries)?;
        let entry = |disk| proto::list_volumes_response::Entry {
            volume: Some(self.volume(disk)),
        };
        let entries = disks.into_iter().map(entry).collect();
        Ok(Response::new(proto::ListVolumesResponse {
            entries,
            next_token,
        }))
    }

    async fn get_capacity(
        &self,
        request: Request<proto::GetCapacityRequest>,
    ) -> Reply<proto::GetCapacityResponse> {
        let options = request::options(request.into_inner().parameters)?;
        let available_capacity = signed(self.available_bytes(&options).await?);
        Ok(Response::new(proto::GetCapacityResponse {
            available_capacity,
        }))
    }

    async fn controller_expand_volume(
        &self,
        request: Request<proto::ControllerExpandVolumeRequest>,
    ) -> Reply<proto::ControllerExpandVolumeResponse> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let missing = || Kind::Invalid.because("capacity_range is missing");
        let sizes = Sizes::of(Some(request.capacity_range.ok_or_else(missing)?))?;
        let _lock = self.locks.lock(id).await?;
        let disk = self.volumes.get(id).await?;
        let size_bytes = sizes.choose(Some(disk.size_bytes))?;
        if size_bytes > disk.size_bytes {
            self.volumes.grow(&disk, size_bytes).await?;
        }
        Ok(Response::new(proto::ControllerExpandVolumeResponse {
            capacity_bytes: signed(size_bytes),
            node_expansion_required: !disk.is_share(),
        }))
    }

    async fn controller_modify_volume(
        &self,
        request: Request<proto::ControllerModifyVolumeRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let _lock = self.locks.lock(id).await?;
        let disk = self.volumes.get(id).await?;
        let mut options = request::options(request.mutable_parameters)?;
        disk.take_fixed(&mut options)?;
        if (options.take_protocol()?).is_some_and(|wanted| wanted != disk.protocol()) {
            let message = format!("{id} keeps its protocol; a clone can have another");
            return Err(Kind::Invalid.because(message).into());
        }
        rules::export(&mut options, disk.is_share(), Some(&disk))?;
        if options.moves(&disk) {
            // The same workers go on using the volume, and its initiators are its lock.
            options.0.insert("keep_access".into(), true.into());
        }
        if !options.0.is_empty() {
            self.volumes.change(&disk, options.0.into()).await?;
        }
        Ok(Response::new(Empty {}))
    }

    async fn create_snapshot(
        &self,
        request: Request<proto::CreateSnapshotRequest>,
    ) -> Reply<proto::CreateSnapshotResponse> {
        let request = request.into_inner();
        let name = required("name", &request.name)?;
        let volume = required("source_volume_id", &request.source_volume_id)?;
        request::refuse_snapshot_options(request.parameters)?;
        let snapshot = Some(snapshot(&self.take_snapshot(name, volume).await?));
        Ok(Response::new(proto::CreateSnapshotResponse { snapshot }))
    }

    async fn delete_snapshot(
        &self,
        request: Request<proto::DeleteSnapshotRequest>,
    ) -> Reply<Empty> {
        let id = required("snapshot_id", &request.get_ref().snapshot_id)?;
        if self.is_snapshot(id) {
            let _lock = self.locks.lock(id).await?;
            let disk = found(self.volumes.get(id).await)?;
            if let Some(group) = disk.and_then(|disk| disk.label()?.group) {
                let _group_lock = self.locks.lock(&group.id).await?;
                self.group(&group.id).keep_others(id).await?;
            }
            self.volumes.delete(id).await?;
        }
        Ok(Response::new(Empty {}))
    }

    async fn list_snapshots(
        &self,
        request: Request<proto::ListSnapshotsRequest>,
    ) -> Reply<proto::ListSnapshotsResponse> {
        let request = request.into_inner();
        let mut disks = match request.snapshot_id.as_str() {
            "" => self.volumes.list(&self.prefix.of_snapshots()).await?,
            id if self.is_snapshot(id) => Vec::from_iter(found(self.volumes.get(id).await)?),
            _ => Vec::new(),
        };
        let source = &request.source_volume_id;
        disks.retain(|disk| source.is_empty() || snapshot(disk).source_volume_id == *source);
        let next_token = request::page(&mut disks, &request.starting_token, request.max_entries)?;
        let entry = |disk| proto::list_snapshots_response::Entry {
            snapshot: Some(snapshot(disk)),
        };
        let entries = disks.iter().map(entry).collect();
        Ok(Response::new(proto::ListSnapshotsResponse {
            entries,
            next_token,
        }))
    }
}
