//! The options of targets that already run, and the credentials in the environment.
//!
//! Invariant: no secret is an argument, and no address has a default.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use hedgerow_backup::S3_REGION_DEFAULT;
use hedgerow_jepsen::run::TestPlan;
use hedgerow_jepsen::run::workload::WorkloadPlan;
use hedgerow_jepsen_clients::{DeviceUrl, NfsUrl};
use hedgerow_protocol::{S3Access, S3Secret};

use super::block_protocol::BlockProtocol;
use super::fault_file::FaultFile;
use crate::options::Options;

/// A bundle of every public authority has some hundred kilobytes.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// What `--target` names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Address {
    Cluster,
    Device(DeviceUrl),
    Export(NfsUrl),
    Bucket {
        /// `BUCKET[/PREFIX]`.
        path: String,
        /// `None` for `s3://`.
        endpoint: Option<String>,
    },
}

impl Address {
    /// `None` if `text` names no target of this kind.
    pub(crate) fn parse(text: &str) -> Option<Result<Self, &'static str>> {
        let bucket = |path: &str, endpoint| match path.trim_end_matches('/') {
            "" => Err("name a bucket: s3://BUCKET[/PREFIX] or https://HOST/BUCKET[/PREFIX]"),
            path => Ok(Self::Bucket {
                path: path.to_owned(),
                endpoint,
            }),
        };
        Some(match text.split_once("://") {
            None if text == "cluster" => Ok(Self::Cluster),
            Some(("iscsi" | "nvme" | "nbd", _)) => text.parse().map(Self::Device),
            Some(("nfs", _)) => text.parse().map(Self::Export),
            Some(("s3", path)) => bucket(path, None),
            Some((scheme @ ("http" | "https"), rest)) => {
                let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
                bucket(path, Some(format!("{scheme}://{host}")))
            }
            _ => return None,
        })
    }
}

#[derive(Args, Debug)]
pub(crate) struct RemoteOptions {
    /// For --target cluster: the REST API of one or more nodes, such as https://node-1:7480
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub(super) api: Vec<String>,
    /// For --target cluster: the file with the API token [default: HEDGEROW_TOKEN has the token]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// For --target cluster: the protocol of the workloads block and snapshot [default: iscsi]
    #[arg(long, value_enum)]
    pub(super) protocol: Option<BlockProtocol>,
    /// The S3 endpoints of a running cluster or an s3:// target; clients are spread over them
    /// [default for s3://: AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub(super) s3_endpoint: Vec<String>,
    /// Trust the certificates in this PEM file for the API and for S3 [default: the system's]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Allow the test to overwrite the iscsi://, nvme:// or nbd:// device. Its contents are lost
    #[arg(long)]
    destroy_data: bool,
    /// For a target that already runs: a TOML file with the commands that inject and undo faults
    #[arg(long, value_name = "FILE")]
    pub(super) faults: Option<PathBuf>,
    /// Run the commands of --faults. Without this, the faults are only listed
    #[arg(long, requires = "faults")]
    pub(super) allow_faults: bool,
}

/// Refuses the first option that is given although it means nothing.
fn refuse(options: &[(&str, bool)]) -> anyhow::Result<()> {
    match options.iter().find(|(_, is_wrong)| *is_wrong) {
        Some((option, _)) => bail!("{option} means nothing for this --target: leave it out"),
        None => Ok(()),
    }
}

/// The first of these variables that is set and not empty.
fn variable(names: &[&str]) -> Option<String> {
    let mut values = names.iter().filter_map(|name| std::env::var(name).ok());
    values.find(|value| !value.is_empty())
}

/// A small text file, without a byte order mark and with plain line endings.
#[expect(clippy::disallowed_methods, reason = "a user's file, not a node's")]
pub(super) fn read_text(path: &Path) -> anyhow::Result<String> {
    let (mut bytes, name) = (Vec::new(), path.display());
    let file = std::fs::File::open(path);
    file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .with_context(|| name.to_string())?;
    ensure!(
        bytes.len() as u64 <= FILE_BYTES_MAX,
        "{name}: larger than 4 MiB"
    );
    let text = hedgerow_env::text::decode(&bytes)
        .ok()
        .filter(|text| !text.contains('\0'));
    let text = text.with_context(|| format!("{name}: not UTF-8 text; save it as UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

impl RemoteOptions {
    /// Refuses those that mean nothing for `address`; `None` is a cluster that the test starts.
    pub(crate) fn check(&self, address: Option<&Address>) -> anyhow::Result<()> {
        let is_cluster = address == Some(&Address::Cluster);
        let is_device = matches!(address, Some(Address::Device(_)));
        let is_export = matches!(address, Some(Address::Export(_)));
        let is_s3_url = matches!(address, Some(Address::Bucket { endpoint: None, .. }));
        refuse(&[
            ("--api", !self.api.is_empty() && !is_cluster),
            ("--protocol", self.protocol.is_some() && !is_cluster),
            ("--token-file", self.token_file.is_some() && !is_cluster),
            (
                "--s3-endpoint",
                !(self.s3_endpoint.is_empty() || is_cluster || is_s3_url),
            ),
            (
                "--ca-file",
                self.ca_file.is_some() && (is_device || is_export || address.is_none()),
            ),
            ("--destroy-data", self.destroy_data && !is_device),
            ("--faults", self.faults.is_some() && address.is_none()),
        ])
    }

    /// The block size that --protocol needs, if it does not serve every size.
    pub(crate) fn block_size(&self) -> Option<u32> {
        self.protocol.and_then(BlockProtocol::block_size)
    }

    pub(super) fn token(&self) -> anyhow::Result<String> {
        let token = match &self.token_file {
            Some(path) => read_text(path)?,
            None => variable(&["HEDGEROW_TOKEN"])
                .context("--target cluster needs a token, in HEDGEROW_TOKEN or --token-file")?,
        };
        Ok(token.trim().to_owned())
    }

    pub(super) fn ca_pem(&self) -> anyhow::Result<Option<String>> {
        self.ca_file.as_deref().map(read_text).transpose()
    }

    /// The endpoints of a bucket whose URL names `own`, or none.
    pub(super) fn endpoints(&self, own: Option<&String>) -> anyhow::Result<Vec<String>> {
        if !self.s3_endpoint.is_empty() {
            return Ok(self.s3_endpoint.clone());
        }
        let usual = || variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
        let endpoint = own.cloned().or_else(usual);
        Ok(vec![
            endpoint.context("an s3:// target needs --s3-endpoint URL")?,
        ])
    }

    /// Region and authorities, without an endpoint or a key.
    pub(super) fn s3_settings(&self) -> anyhow::Result<S3Access> {
        let region = variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
        Ok(S3Access {
            region: region.unwrap_or_else(|| S3_REGION_DEFAULT.into()),
            ca_pem: self.ca_pem()?,
            ..S3Access::default()
        })
    }

    /// The same with the key in the environment.
    pub(super) fn s3_access(&self) -> anyhow::Result<S3Access> {
        let key =
            |name| variable(&[name]).with_context(|| format!("a bucket needs the variable {name}"));
        Ok(S3Access {
            access_key_id: key("AWS_ACCESS_KEY_ID")?,
            secret_access_key: S3Secret(key("AWS_SECRET_ACCESS_KEY")?),
            session_token: variable(&["AWS_SESSION_TOKEN"]).map(S3Secret),
            ..self.s3_settings()?
        })
    }
}

/// The CHAP login, in the variables that libiscsi and qemu read.
pub(super) fn chap() -> Option<(String, String)> {
    variable(&["LIBISCSI_CHAP_USERNAME"]).zip(variable(&["LIBISCSI_CHAP_PASSWORD"]))
}

pub(super) fn check(options: &Options, address: &Address) -> anyhow::Result<()> {
    options.remote.check(Some(address))?;
    refuse(&[
        ("--nodes", options.nodes.is_some()),
        ("--network", options.network.is_some()),
        ("--aim", options.aim > 0),
        ("--slow-disks", options.slow_disks > 0),
        ("--small-stores", options.small_stores),
        (
            "--services",
            !options.services.is_empty() && *address != Address::Cluster,
        ),
        ("--tries", options.tries > 1),
        ("--keep-data", options.keep_data),
        ("--program", options.program.is_some()),
        ("--serializable-reads", options.serializable_reads),
        ("--mutant", options.mutant.is_some()),
    ])?;
    match address {
        Address::Cluster if options.remote.api.is_empty() => {
            bail!("--target cluster needs --api, such as https://node-1:7480")
        }
        Address::Device(url) if !options.remote.destroy_data => {
            bail!("the test overwrites {url}: if its contents may be lost, add --destroy-data")
        }
        _ => Ok(()),
    }
}

/// The number of nodes that faults are drawn for.
pub(super) fn nodes(options: &Options, file: &FaultFile) -> anyhow::Result<u16> {
    ensure!(
        options.nemesis == "none" || options.remote.faults.is_some(),
        "faults on this target need --faults FILE, with your commands"
    );
    Ok(u16::try_from(file.names().count().max(1))?)
}

pub(super) fn check_workload(address: &Address, plan: &TestPlan) -> anyhow::Result<()> {
    let possible = match (address, &plan.workload) {
        (Address::Cluster | Address::Device(_), WorkloadPlan::Block(_))
        | (Address::Cluster, WorkloadPlan::Snapshot(_))
        | (Address::Cluster | Address::Export(_), WorkloadPlan::Share(_))
        | (Address::Cluster | Address::Bucket { .. }, WorkloadPlan::S3(_)) => return Ok(()),
        (Address::Cluster, _) => "block, snapshot, share or s3",
        (Address::Export(_), _) => "share",
        (Address::Device(_), _) => "block",
        (Address::Bucket { .. }, _) => "s3",
    };
    bail!(
        "this --target takes the workload {possible}, not {}",
        plan.workload.name()
    )
}
