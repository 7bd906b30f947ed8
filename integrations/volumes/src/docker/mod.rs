//! `hedgerow-docker`: the command line, and Docker's volume plugin protocol, which podman speaks too.

mod catalogue;
mod plugin;
mod users;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Json, Router, routing::post};
use bytes::Bytes;
use clap::Parser;
use serde::Deserialize;
use serde_json::{Value, json};

use self::plugin::Plugin;
use crate::api::{Access, Api};
use crate::error::{Kind, Result};
use crate::host::{Host, Tools};
use crate::names::{self, Prefix};
use crate::service;
use crate::volumes::Volumes;

/// How often volumes are released that could not be while the cluster was unreachable.
const SWEEP_INTERVAL: Duration = Duration::from_secs(15);
/// How often the catalogue learns of the volumes that other hosts have created.
const CATALOGUE_INTERVAL: Duration = Duration::from_secs(30);

/// Hedgerow's volume plugin for Docker and podman
#[derive(Parser)]
#[command(name = "hedgerow-docker", version)]
struct Arguments {
    #[command(flatten)]
    access: Access,
    /// What the names of the volumes' disks begin with; hosts that share volumes have the same
    #[arg(long, env = "HEDGEROW_PREFIX", default_value = "docker", value_parser = Prefix::parse)]
    prefix: Prefix,
    /// Where to listen; the file's name is the driver's name in Docker
    #[arg(long, value_name = "FILE")]
    #[arg(default_value = "/run/docker/plugins/hedgerow.sock")]
    socket: PathBuf,
    /// The folder of the mount points, and of the record of who uses them
    #[arg(
        long,
        value_name = "FOLDER",
        default_value = "/var/lib/hedgerow-docker"
    )]
    state: PathBuf,
    /// The name under which this host reserves volumes [default: its host name and machine id]
    #[arg(long, env = "HEDGEROW_HOST_NAME", value_name = "NAME")]
    host_name: Option<String>,
    /// Instead of serving: cut off the host that holds this volume, so that another can mount it
    #[arg(long, value_name = "VOLUME")]
    release: Option<String>,
    /// Instead of serving: delete this volume, even if other hosts have used it and not removed it
    #[arg(long, value_name = "VOLUME", conflicts_with = "release")]
    remove: Option<String>,
}

/// Runs the program.
pub fn main() -> ExitCode {
    service::run("hedgerow-docker", serve(Arguments::parse()))
}

async fn serve(arguments: Arguments) -> anyhow::Result<()> {
    let volumes = Volumes(Api::new(arguments.access).await?);
    let prefix = arguments.prefix.of_volumes();
    if let Some(name) = arguments.release {
        let disk = volumes.get(&names::disk(&prefix, &name)?).await?;
        volumes.unpublish(&disk.name, None).await?;
        println!("{name} is free");
        return Ok(());
    }
    if let Some(name) = arguments.remove {
        let disk = volumes.get(&names::disk(&prefix, &name)?).await?;
        volumes.delete(&disk.name).await?;
        println!("{name} is deleted");
        return Ok(());
    }
    let tools = Tools {
        iscsiadm: "iscsiadm",
        multipath_prefix: "",
        modprobe: "modprobe",
    };
    let secrets = volumes.0.nvme_secrets.clone();
    secrets.read().await?;
    let host = Host::new(
        &arguments.host_name.map_or_else(host_name, Ok)?,
        tools,
        secrets,
    )?;
    let plugin = Plugin::new(volumes, host, prefix, &arguments.state)
        .with_context(|| arguments.state.display().to_string())?;
    let plugin = Arc::new(plugin);
    let listener = service::listen(&arguments.socket).await?;
    let router = Router::new().route("/{method}", post(answer));
    let router = router.with_state(Arc::clone(&plugin));
    tokio::spawn(maintain(plugin));
    Ok(axum::serve(listener, service::uncancellable(router)).await?)
}

async fn maintain(plugin: Arc<Plugin>) {
    let sweeping = async {
        loop {
            plugin.sweep().await;
            tokio::time::sleep(SWEEP_INTERVAL).await;
        }
    };
    let listing = async {
        loop {
            // The engine's own calls report an unreachable cluster.
            plugin.list().await.ok();
            tokio::time::sleep(CATALOGUE_INTERVAL).await;
        }
    };
    tokio::join!(sweeping, listing, plugin.maintain_paths());
}

/// Machines that were cloned from one image may share either part, but rarely both.
fn host_name() -> anyhow::Result<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").context("the host name")?;
    let machine = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    Ok(format!("{}-{}", name.trim(), &names::hash(&machine)[..8]))
}

/// The fields of all requests.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Request {
    name: String,
    opts: Option<BTreeMap<String, String>>,
    #[serde(rename = "ID")]
    id: String,
}

async fn answer(
    State(plugin): State<Arc<Plugin>>,
    Path(method): Path<String>,
    body: Bytes,
) -> (StatusCode, Json<Value>) {
    match dispatch(&plugin, &method, &body).await {
        Ok(Some(answer)) => (StatusCode::OK, Json(answer)),
        Ok(None) => {
            let answer = json!({ "Err": format!("unknown method {method:?}") });
            (StatusCode::NOT_FOUND, Json(answer))
        }
        Err(error) => {
            // The engine asks for every volume before it creates it.
            if error.kind != Kind::NotFound {
                eprintln!("{method}: {:?}", error.message);
            }
            let answer = json!({ "Err": error.message });
            (StatusCode::INTERNAL_SERVER_ERROR, Json(answer))
        }
    }
}

async fn dispatch(plugin: &Plugin, method: &str, body: &[u8]) -> Result<Option<Value>> {
    let request: Option<Request> = match body.trim_ascii() {
        [] => None,
        body => serde_json::from_slice(body)
            .map_err(|error| Kind::Invalid.because(format!("a malformed request: {error}")))?,
    };
    let Request { name, opts, id } = request.unwrap_or_default();
    let (options, done) = (opts.unwrap_or_default(), |()| json!({}));
    Ok(Some(match method {
        "Plugin.Activate" => json!({ "Implements": ["VolumeDriver"] }),
        "VolumeDriver.Capabilities" => json!({ "Capabilities": { "Scope": "global" } }),
        "VolumeDriver.Create" => plugin.create(&name, &options).await.map(done)?,
        "VolumeDriver.Remove" => plugin.remove(&name).await.map(done)?,
        "VolumeDriver.Get" => json!({ "Volume": plugin.get(&name).await? }),
        "VolumeDriver.List" => json!({ "Volumes": plugin.list().await? }),
        "VolumeDriver.Path" => json!({ "Mountpoint": plugin.path(&name)? }),
        "VolumeDriver.Mount" => json!({ "Mountpoint": plugin.mount(&name, id).await? }),
        "VolumeDriver.Unmount" => plugin.unmount(&name, &id).await.map(done)?,
        _ => return Ok(None),
    }))
}
