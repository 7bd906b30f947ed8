//! The environment of the clients that a test runs against its cluster.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

use super::{Cluster, Gateway};
use crate::repository;
use crate::run::expected;

/// Only bounds a hang.
const CLIENT_TIMEOUT_SECONDS: &str = "600";

/// `program` in `folder`, with none of this user's settings, credentials or proxies.
pub(crate) fn isolated(folder: &Path, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("timeout");
    command.arg(CLIENT_TIMEOUT_SECONDS).arg(program);
    command.current_dir(folder).env_clear().env("HOME", folder);
    command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.env("PYTHONPYCACHEPREFIX", repository::target().join("pycache"));
    command.envs([
        ("LC_ALL", "C.UTF-8"),
        ("AWS_DEFAULT_REGION", "us-east-1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ]);
    command
}

impl Cluster {
    /// The answer of `key create`, which is run on first use.
    pub(crate) fn access_key(&self) -> anyhow::Result<&Value> {
        if let Some(key) = self.access_key.get() {
            return Ok(key);
        }
        let key = self.ask("key create test")?;
        Ok(self.access_key.get_or_init(|| key))
    }

    /// `program`, with the access key in the variables that S3 clients read.
    pub(crate) fn s3_client(&self, program: impl AsRef<OsStr>) -> anyhow::Result<Command> {
        let (mut command, key) = (
            isolated(&self.working_directory, program),
            self.access_key()?,
        );
        command.env("AWS_ACCESS_KEY_ID", text(key, "/id")?);
        command.env("AWS_SECRET_ACCESS_KEY", text(key, "/secret")?);
        Ok(command)
    }

    /// `rclone LINE`, whose remote `:s3:` is the gateway of the node at `index`.
    pub(crate) fn rclone_at(&self, index: usize, line: &str) -> anyhow::Result<Command> {
        let mut command = self.s3_client("rclone")?;
        command.args(["--s3-provider=Other", "--s3-env-auth", "--s3-endpoint"]);
        command.arg(self.nodes[index].http_url(Gateway::S3));
        command.args(line.split(' '));
        Ok(command)
    }

    /// Runs `rclone LINE` through the first node.
    pub(crate) fn rclone(&self, line: &str) -> anyhow::Result<()> {
        expected(&mut self.rclone_at(0, line)?).map(drop)
    }

    /// The page `/metrics` of the node at `index`.
    pub(crate) fn metrics(&self, index: usize, token: &str) -> anyhow::Result<String> {
        let mut curl = isolated(&self.working_directory, "curl");
        curl.args(["--silent", "--fail", "--oauth2-bearer", token]);
        expected(curl.arg(self.nodes[index].http_url(Gateway::Api) + "/metrics"))
    }

    /// Creates a token for the REST API, and returns its secret.
    pub(crate) fn token(&self, name: &str, role: &str) -> anyhow::Result<String> {
        let created = self.ask(&format!("token create {name} --role {role}"))?;
        text(&created, "/secret")
    }
}

/// The string at `pointer` in a command's JSON.
pub(crate) fn text(value: &Value, pointer: &str) -> anyhow::Result<String> {
    let text = value.pointer(pointer).and_then(Value::as_str);
    let text = text.with_context(|| format!("{pointer} in {value}"))?;
    Ok(text.to_owned())
}

pub(crate) fn same_trees(one: &Path, other: &Path) -> anyhow::Result<()> {
    expected(Command::new("diff").arg("-rq").args([one, other])).map(drop)
}

/// Writes `NAME.crt` and `NAME.key`, valid for two days. `options` are those of `openssl req`.
pub(crate) fn make_certificate(folder: &Path, name: &str, options: &str) -> anyhow::Result<()> {
    let arguments = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN={name} \
         -keyout {name}.key -out {name}.crt {options}"
    );
    let mut openssl = Command::new("openssl");
    expected(openssl.args(arguments.split(' ')).current_dir(folder)).map(drop)
}
