//! The arguments that say where backups are.
//!
//! Invariant: S3 keys come from the environment alone, so that no list of processes shows them.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use hedgerow_admin::{AdminError, BackupTarget, ErrorCode};
use hedgerow_backup::{S3_REGION_DEFAULT, Target};
use hedgerow_protocol::{S3Access, S3Secret};

/// A target, and how to reach it if it is at S3.
#[derive(Args, Debug)]
pub(crate) struct Location {
    /// A directory, or s3://BUCKET/PREFIX with the keys in AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY. Except in `target add`, a target's name will do
    target: String,
    #[command(flatten)]
    s3: S3Flags,
}

/// How to reach a target at S3.
#[derive(Args, Debug)]
pub(crate) struct S3Flags {
    /// The S3 service, such as https://s3.example.org:9000 [default: AWS_ENDPOINT_URL_S3,
    /// AWS_ENDPOINT_URL, or the region's at AWS]
    #[arg(long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// The S3 region [default: AWS_REGION, AWS_DEFAULT_REGION, or us-east-1]
    #[arg(long, value_name = "NAME")]
    s3_region: Option<String>,
    /// Trust the certificates in this PEM file for S3 [default: AWS_CA_BUNDLE, or the system's]
    #[arg(long, value_name = "FILE")]
    s3_ca_file: Option<PathBuf>,
}

/// The first of these variables that is set and not empty.
fn variable(names: &[&str]) -> Option<String> {
    let values = names.iter().filter_map(std::env::var_os);
    let mut values = values.map(|value| value.to_string_lossy().into_owned());
    values.find(|value| !value.is_empty())
}

fn key(name: &str) -> Result<String, AdminError> {
    let text = || format!("an s3:// target needs the environment variable {name}");
    variable(&[name]).ok_or_else(|| AdminError::new(ErrorCode::Invalid, text()))
}

#[expect(clippy::disallowed_methods, reason = "a user's file, not a node's")]
fn read_ca_file(path: &Path) -> anyhow::Result<String> {
    let file = std::fs::File::open(path);
    file.and_then(crate::text_file::read_exactly)
        .with_context(|| format!("cannot read the CA file {}", path.display()))
}

impl Location {
    pub(crate) fn new(target: String, s3: S3Flags) -> Self {
        Self { target, s3 }
    }

    fn access(&self) -> anyhow::Result<S3Access> {
        let given = |flag: &Option<String>, names| flag.clone().or_else(|| variable(names));
        let region = given(&self.s3.s3_region, &["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let bundle = || variable(&["AWS_CA_BUNDLE"]).map(PathBuf::from);
        let ca_file = self.s3.s3_ca_file.clone().or_else(bundle);
        Ok(S3Access {
            endpoint: given(
                &self.s3.s3_endpoint,
                &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
            ),
            region: region.unwrap_or_else(|| S3_REGION_DEFAULT.into()),
            access_key_id: key("AWS_ACCESS_KEY_ID")?,
            secret_access_key: S3Secret(key("AWS_SECRET_ACCESS_KEY")?),
            session_token: variable(&["AWS_SESSION_TOKEN"]).map(S3Secret),
            ca_pem: ca_file.as_deref().map(read_ca_file).transpose()?,
        })
    }

    /// The URL as it was typed, and the access to it. They have not been checked.
    pub(super) fn parts(&self) -> anyhow::Result<(String, Option<S3Access>)> {
        let has_flags = self.s3.s3_endpoint.is_some()
            || self.s3.s3_region.is_some()
            || self.s3.s3_ca_file.is_some();
        match Target::is_s3(&self.target) {
            true => Ok((self.target.clone(), Some(self.access()?))),
            // `bucket/prefix` would silently become a local directory.
            false if has_flags => {
                let text = "the flags --s3-* need a target that starts with s3://";
                Err(AdminError::new(ErrorCode::Invalid, text).into())
            }
            false => Ok((self.target.clone(), None)),
        }
    }

    /// What was typed, if that could be the name of a target.
    pub(super) fn name(&self) -> Option<&str> {
        let name = self.target.as_str();
        let is_name = hedgerow_protocol::check_label("backup target", name, "").is_ok();
        (is_name && !name.starts_with('.')).then_some(name)
    }

    /// The place that `named` stands for. The cluster gives no secret away, so keys come from the
    /// environment.
    pub(super) fn named(&self, named: BackupTarget) -> anyhow::Result<Target> {
        let (name, url) = (&named.name, &named.url);
        if !Target::is_s3(url) {
            anyhow::ensure!(
                Path::new(url).is_dir(),
                "the target {name} is the nodes' directory {url}, which this machine lacks: mount \
                 it here, or run the command on a node"
            );
            return Target::new(url, None).map_err(super::failure);
        }
        let access = self.access();
        let mut access = access.with_context(|| format!("the target {name} is {url}"))?;
        access.endpoint = named.endpoint;
        access.region = named.region.unwrap_or(access.region);
        Target::new(url, Some(access)).map_err(super::failure)
    }

    /// A relative path starts at the working directory.
    pub(crate) fn target(&self) -> anyhow::Result<Target> {
        let (mut url, access) = self.parts()?;
        if !url.is_empty() && !url.contains("://") {
            let path = std::path::absolute(&url)?;
            url = (path.to_str().context("the path is not UTF-8")?).to_owned();
        }
        Target::new(&url, access).map_err(super::failure)
    }
}
