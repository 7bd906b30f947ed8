//! [`Node`]: CSI's Node service. Staging attaches and mounts a volume; publishing bind-mounts it.

use std::time::Duration;

use tonic::{Request, Response};

use super::Reply;
use super::proto::node_service_capability::{Rpc, rpc::Type};
use super::proto::volume_usage::Unit;
use super::proto::{self, Empty, VolumeUsage, node_server};
use super::request::{self, Sizes, Usage, absolute, required, signed};
use crate::disk::Shape;
use crate::error::{Kind, Result, on};
use crate::host::mounts::{self, Mount};
use crate::host::{Host, sysfs};
use crate::locks::Locks;

/// `statvfs` of a share hangs while its node is down.
const STATISTICS_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Node {
    pub(super) host: Host,
    pub(super) data_centre: Option<String>,
    pub(super) locks: Locks,
}

impl Node {
    fn mounted(&self, id: &str, path: &str) -> Result<Mount> {
        match self.host.mount_of(id, path) {
            Ok(Some(mount)) => Ok(mount),
            Err(error) if error.kind != Kind::Exists => Err(error),
            _ => Err(Kind::NotFound.because(format!("{id} is not mounted at {path}"))),
        }
    }

    /// What a volume is published from, and whether that is read-only.
    fn staged(&self, id: &str, staging_path: &str, is_raw: bool) -> Result<(String, bool)> {
        let staged = match is_raw {
            true => self.host.device(id).map(|device| (device, false)),
            false => {
                let path = mount_point(staging_path)?;
                (self.host.mount_of(id, &path)?).map(|mount| (path, mount.is_read_only))
            }
        };
        staged.ok_or_else(|| Kind::Refused.because(format!("{id} is not staged")))
    }
}

#[tonic::async_trait]
impl node_server::Node for Node {
    async fn node_get_capabilities(
        &self,
        _: Request<Empty>,
    ) -> Reply<proto::NodeGetCapabilitiesResponse> {
        let wrap = |one: Type| proto::NodeServiceCapability {
            rpc: Some(Rpc { r#type: one.into() }),
        };
        let all = [
            Type::StageUnstageVolume,
            Type::GetVolumeStats,
            Type::ExpandVolume,
        ];
        let capabilities = all.map(wrap).into();
        Ok(Response::new(proto::NodeGetCapabilitiesResponse {
            capabilities,
        }))
    }

    async fn node_get_info(&self, _: Request<Empty>) -> Reply<proto::NodeGetInfoResponse> {
        Ok(Response::new(proto::NodeGetInfoResponse {
            node_id: self.host.id.clone(),
            accessible_topology: self.data_centre.as_deref().map(request::topology),
        }))
    }

    async fn node_stage_volume(
        &self,
        request: Request<proto::NodeStageVolumeRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let path = absolute("staging_target_path", &request.staging_target_path)?;
        let usage = Usage::of(request.volume_capability.as_ref())?;
        let attachment = request::attachment(&request.publish_context)?;
        usage.check(attachment.shape)?;
        let _lock = self.locks.lock(id).await?;
        let path = &match attachment.shape.is_share {
            true => mount_point(path)?,
            false => path.to_owned(),
        };
        let is_new = self.host.mount_of(id, path)?.is_none() && !self.host.is_connected(id);
        let staged = if usage.is_raw {
            self.host.attach(id, &attachment).await.map(drop)
        } else {
            let (volume, flags) = ((id, &attachment), &usage.flags);
            self.host
                .mount(volume, path, usage.file_system, flags)
                .await
        };
        // The kubelet does not unstage a volume whose staging has failed.
        if staged.is_err() && is_new {
            self.host.unmount(id, path).await.ok();
        }
        staged?;
        Ok(Response::new(Empty {}))
    }

    async fn node_unstage_volume(
        &self,
        request: Request<proto::NodeUnstageVolumeRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let path = absolute("staging_target_path", &request.staging_target_path)?;
        let _lock = self.locks.lock(id).await?;
        self.host.unmount(id, &mount_point(path)?).await?;
        mounts::remove_point(&mount_point(path)?)?;
        Ok(Response::new(Empty {}))
    }

    async fn node_publish_volume(
        &self,
        request: Request<proto::NodePublishVolumeRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let path = absolute("target_path", &request.target_path)?;
        let mut usage = Usage::of(request.volume_capability.as_ref())?;
        usage.is_read_only |= request.readonly;
        let _lock = self.locks.lock(id).await?;
        let (source, is_read_only) = self.staged(id, &request.staging_target_path, usage.is_raw)?;
        if usage.is_raw {
            // Staging has checked that other nodes may use it too.
            usage.check(Shape {
                is_share: false,
                is_clustered: true,
                is_read_only: sysfs::is_read_only(&source),
            })?;
        }
        let is_read_only = is_read_only || usage.is_read_only;
        match self.host.mount_of(id, path)? {
            None => mounts::bind(&source, path, usage.is_raw, is_read_only).await?,
            Some(mount) if mount.is_read_only == is_read_only => {}
            Some(_) => {
                let message = format!("{id} is published at {path} with another readonly flag");
                return Err(Kind::Exists.because(message).into());
            }
        }
        Ok(Response::new(Empty {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<proto::NodeUnpublishVolumeRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let path = absolute("target_path", &request.target_path)?;
        let _lock = self.locks.lock(id).await?;
        mounts::unmount(path).await?;
        mounts::remove_point(path)?;
        Ok(Response::new(Empty {}))
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<proto::NodeGetVolumeStatsRequest>,
    ) -> Reply<proto::NodeGetVolumeStatsResponse> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let path = required("volume_path", &request.volume_path)?;
        let usage = if self.mounted(id, path)?.is_raw() {
            let device = self.host.device(id).unwrap_or_default();
            vec![VolumeUsage {
                total: signed(sysfs::size_bytes(&device)),
                unit: Unit::Bytes.into(),
                ..VolumeUsage::default()
            }]
        } else {
            // Its own lock, so that a hanging file system takes one thread and delays no unmount.
            let lock = self.locks.lock(&format!("statistics of {id}")).await?;
            statistics(path, lock).await?
        };
        Ok(Response::new(proto::NodeGetVolumeStatsResponse { usage }))
    }

    async fn node_expand_volume(
        &self,
        request: Request<proto::NodeExpandVolumeRequest>,
    ) -> Reply<proto::NodeExpandVolumeResponse> {
        let request = request.into_inner();
        let id = required("volume_id", &request.volume_id)?;
        let path = required("volume_path", &request.volume_path)?;
        let wanted_bytes = Sizes::of(request.capacity_range)?.least;
        let _lock = self.locks.lock(id).await?;
        // A file system cannot grow through a mount that is published read-only.
        let staging = Some(request.staging_target_path.as_str()).filter(|path| !path.is_empty());
        let staged = staging.filter(|staging| self.mounted(id, staging).is_ok());
        let path = staged.unwrap_or(path);
        let capacity_bytes = match self.mounted(id, path)?.is_share() {
            true => signed(wanted_bytes),
            false => signed(self.host.grow(id, path, wanted_bytes).await?),
        };
        Ok(Response::new(proto::NodeExpandVolumeResponse {
            capacity_bytes,
        }))
    }
}

/// A share is staged in a subfolder: before it unstages, the kubelet looks at the staging path
/// itself, which would hang while the share's node is down.
fn mount_point(staging_path: &str) -> Result<String> {
    Ok(match Mount::at(staging_path)? {
        Some(_) => staging_path.to_owned(),
        None => format!("{}/share", staging_path.trim_end_matches('/')),
    })
}

async fn statistics(path: &str, lock: impl Send + 'static) -> Result<Vec<VolumeUsage>> {
    let owned = path.to_owned();
    let reading = tokio::task::spawn_blocking(move || {
        let _lock = lock;
        rustix::fs::statvfs(owned)
    });
    let read = tokio::time::timeout(STATISTICS_TIMEOUT, reading).await;
    let found = read
        .map_err(on(path))?
        .map_err(on(path))?
        .map_err(on(path))?;
    let usage = |unit: Unit, scale: u64, total: u64, free: u64, available: u64| VolumeUsage {
        total: signed(total.saturating_mul(scale)),
        used: signed(total.saturating_sub(free).saturating_mul(scale)),
        available: signed(available.saturating_mul(scale)),
        unit: unit.into(),
    };
    Ok(vec![
        usage(
            Unit::Bytes,
            found.f_frsize,
            found.f_blocks,
            found.f_bfree,
            found.f_bavail,
        ),
        usage(
            Unit::Inodes,
            1,
            found.f_files,
            found.f_ffree,
            found.f_favail,
        ),
    ])
}
