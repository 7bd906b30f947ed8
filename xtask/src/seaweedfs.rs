//! The command that runs SeaweedFS as an S3 service on loopback, for tests and for the benchmark.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::cluster::free_ports;

pub(crate) const ACCESS_KEY: &str = "hedgerow";
pub(crate) const SECRET_KEY: &str = "a/secret+of=the-test";

/// A server in `folder`, with 32 volumes of `volume_mib`, and its port for HTTP.
pub(crate) fn server(folder: &Path, volume_mib: u32) -> anyhow::Result<(Command, u16)> {
    let identity = json!({
        "name": "test",
        "credentials": [{ "accessKey": ACCESS_KEY, "secretKey": SECRET_KEY }],
        "actions": ["Admin", "Read", "List", "Write"],
    });
    let identities = json!({ "identities": [identity] });
    std::fs::write(folder.join("s3.json"), identities.to_string())?;

    let mut command = Command::new(crate::ci::Tool::SeaweedFs.path()?);
    let flags = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -s3.ip.bind=127.0.0.1 \
        -master.telemetry=false -master.peers=none -volume.max=32 -volume.minFreeSpace=0 \
        -filer.localSocket=filer.sock -s3 -s3.localSocket=s3.sock -s3.config=s3.json \
        -s3.port.iceberg=0";
    command.args(flags.split(' ')).current_dir(folder);
    command.arg(format!("-master.volumeSizeLimitMB={volume_mib}"));
    // It would take keys and settings from the environment and the home directory.
    command.env_clear().env("HOME", folder);
    let names = "s3.port s3.port.grpc master.port master.port.grpc volume.port volume.port.grpc \
        filer.port filer.port.grpc";
    let ports = free_ports(names.split(' ').count())?;
    for (name, port) in names.split(' ').zip(&ports) {
        command.arg(format!("-{name}={port}"));
    }
    Ok((command, ports[0]))
}
