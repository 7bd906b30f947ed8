//! Creates the disks of volumes and snapshots.
//!
//! A CSI snapshot is a read-only clone, not a snapshot of the disk: CSI wants it to outlive its
//! volume, and its name to be unique among all volumes.

use serde_json::{Value, json};

use super::controller::Controller;
use super::proto::volume_content_source::Type as Source;
use super::proto::{CreateVolumeRequest, TopologyRequirement};
use super::request::{self, Sizes, Usage, data_centres, required};
use crate::disk::{Disk, Label, Shape};
use crate::error::{Kind, Result};
use crate::names;
use crate::options::Options;
use crate::volumes::NewDisk;

impl Controller {
    pub(super) async fn provision(&self, request: &CreateVolumeRequest) -> Result<Disk> {
        let name = names::disk(&self.prefix.of_volumes(), required("name", &request.name)?)?;
        let sizes = Sizes::of(request.capacity_range)?;
        let (mut options, usages) = read_options(request)?;
        let source = request.volume_content_source.as_ref();
        let source = match source.and_then(|source| source.r#type.as_ref()) {
            Some(Source::Snapshot(source)) => Some(&source.snapshot_id),
            Some(Source::Volume(source)) => Some(&source.volume_id),
            None => None,
        };
        let hash = names::hash(&json!([options.0, source]).to_string());
        let _lock = self.locks.lock(&name).await?;
        // A retry succeeds even if the source has been deleted since.
        if let Some(disk) = self.volumes.created(&name, &hash, &options).await? {
            let other = |what| Kind::Exists.because(format!("{name} exists, with another {what}"));
            if usages
                .iter()
                .any(|usage| usage.check(disk.shape()).is_err())
            {
                return Err(other("access mode"));
            }
            let has_size = sizes.contains(disk.size_bytes);
            return has_size.then_some(disk).ok_or_else(|| other("size"));
        }
        let source = match source {
            Some(id) => Some(self.volumes.get(id).await?),
            None => None,
        };
        let size_bytes = sizes.choose(source.as_ref().map(|source| source.size_bytes))?;
        let mut shape = source
            .as_ref()
            .map_or_else(|| Shape::of(&options), Disk::shape);
        // Nodes can share a copy of a block volume if none of them can write to it.
        let is_read_only_many = |usage: &Usage<'_>| usage.is_multi_node && usage.is_read_only;
        shape.is_read_only =
            source.is_some() && !shape.is_share && usages.iter().all(is_read_only_many);
        if shape.is_read_only {
            options.0.insert("read_only".into(), json!(true));
            if !request.parameters.contains_key("type") {
                options.0.remove("type");
            }
        }
        for usage in usages {
            usage.check(shape)?;
            let file_system = usage.file_system.filter(|_| !shape.is_share);
            file_system.map_or(Ok(()), |one| one.check_size(size_bytes))?;
        }
        if let Some(topology) = request.accessibility_requirements.as_ref() {
            self.place(&mut options, source.as_ref(), topology).await?;
        }
        let new = NewDisk {
            name: &name,
            size_bytes,
            options,
            label: label(&request.name, hash),
            source: source.as_ref(),
        };
        self.volumes.create(new).await
    }

    /// Puts a rack-aware disk into the data centre that the scheduler prefers, and refuses a disk
    /// whose data centres have none of the allowed nodes.
    async fn place(
        &self,
        options: &mut Options,
        source: Option<&Disk>,
        topology: &TopologyRequirement,
    ) -> Result<()> {
        let mut placement = self.volumes.policy(options, "placement").await?;
        let mut named = options.0.get("data_centres").cloned();
        if let (Some(source), true) = (source, placement.is_null()) {
            placement = source.policy["placement"].clone();
            if placement != "rack-aware" {
                named.get_or_insert_with(|| json!(source.data_centres));
            }
        }
        let allowed: Vec<&String> = data_centres(&topology.requisite).collect();
        if let Some(Value::Array(named)) = named {
            let is_allowed = allowed.iter().any(|one| named.contains(&json!(one)));
            if !is_allowed && !allowed.is_empty() && !named.is_empty() {
                let named = Value::Array(named);
                let message = format!("the data centres {named} are not among {allowed:?}");
                return Err(Kind::Exhausted.because(message));
            }
        } else if placement == "rack-aware"
            && let Some(best) = data_centres(&topology.preferred).chain(allowed).next()
        {
            options.0.insert("data_centres".into(), json!([best]));
        }
        Ok(())
    }

    pub(super) async fn take_snapshot(&self, name: &str, volume: &str) -> Result<Disk> {
        let disk = names::disk(&self.prefix.of_snapshots(), name)?;
        let (hash, mut options) = (names::hash(volume), Options::default());
        options.0.insert("read_only".into(), json!(true));
        let _lock = self.locks.lock(&disk).await?;
        if let Some(taken) = self.volumes.created(&disk, &hash, &options).await? {
            return Ok(taken);
        }
        let source = self.volumes.get(volume).await?;
        let new = NewDisk {
            name: &disk,
            size_bytes: source.size_bytes,
            options,
            label: label(name, hash),
            source: Some(&source),
        };
        self.volumes.create(new).await
    }
}

fn read_options(request: &CreateVolumeRequest) -> Result<(Options, Vec<Usage<'_>>)> {
    let capabilities = request.volume_capabilities.iter();
    let usages = capabilities.map(|one| Usage::of(Some(one)));
    let usages: Vec<Usage<'_>> = usages.collect::<Result<_>>()?;
    if usages.is_empty() {
        return Err(Kind::Invalid.because("volume_capabilities is missing"));
    }
    let mut parameters = request.parameters.clone();
    parameters.extend(request.mutable_parameters.clone());
    let mut options = request::options(parameters)?;
    for usage in &usages {
        if usage.needs_share || usage.is_multi_node && !usage.is_raw {
            options.0.entry("type").or_insert(json!("nfs"));
        } else if usage.is_multi_node && !usage.is_read_only {
            options.0.entry("clustered").or_insert(json!(true));
        }
    }
    Ok((options, usages))
}

fn label(name: &str, request: String) -> Label {
    Label {
        volume: name.to_owned(),
        request,
        ..Label::default()
    }
}
