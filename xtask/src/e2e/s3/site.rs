//! [`Site`]: three nodes that each serve S3, and the clients' environment.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

use crate::e2e::cluster::{Node, READY_TIMEOUT, ask_node, free_ports, program, wait_until, whole};
use crate::repository;
use crate::run::expected;

/// Only bounds a hang.
const CLIENT_TIMEOUT_SECONDS: &str = "600";
/// For virtual-host style. The tests resolve it to loopback themselves.
const DOMAIN: &str = "s3.test";
const DIRECT_BYTES: &str = "hedgerow_object_direct_bytes_total";

/// A running cluster. The first node also serves Swift, and the second speaks HTTPS.
pub(super) struct Site {
    pub(super) folder: PathBuf,
    pub(super) nodes: Vec<Node>,
    /// Of each node's S3 gateway.
    pub(super) urls: Vec<String>,
    swift_url: String,
    /// The address of each node's REST API.
    apis: Vec<String>,
    access_key: String,
    secret_key: String,
}

impl Site {
    pub(super) fn start(folder: &Path) -> anyhow::Result<Self> {
        let ports = free_ports(10)?.into_iter();
        let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        let (rpc, s3, swift) = (&addresses[..3], &addresses[3..6], &addresses[6]);
        let apis = addresses[7..].to_vec();
        make_certificate(folder)?;
        let keys = folder.join("master.keys");
        expected(Command::new(program()).args(["kms", "keygen"]).arg(&keys))?;
        let more = [
            format!("[swift]\nlisten = {swift:?}\n"),
            "certificate = \"s3.crt\"\nkey = \"s3.key\"\n".into(),
            String::new(),
        ];
        let mut nodes = Vec::new();
        for (index, (listen, more)) in s3.iter().zip(more).enumerate() {
            let mut node = Node::configure(folder, index + 1, rpc, None)?;
            node.append(&format!(
                "[s3]\nlisten = {listen:?}\ndomains = [{DOMAIN:?}]\n{more}"
            ))?;
            node.append(&format!("[api]\nlisten = {:?}\n", apis[index]))?;
            node.append(&format!("[kms]\nfile = {keys:?}\n"))?;
            node.start()?;
            nodes.push(node);
        }
        let status = || ask_node(&rpc[0], &["status"]);
        wait_until(READY_TIMEOUT, status, |status| whole(status, 3))?;
        let key = ask_node(&rpc[0], &["key", "create", "test"])?;
        let urls = ["http", "https", "http"].into_iter().zip(s3);
        Ok(Self {
            folder: folder.to_owned(),
            nodes,
            urls: urls
                .map(|(scheme, address)| format!("{scheme}://{address}"))
                .collect(),
            apis,
            swift_url: format!("http://{swift}"),
            access_key: text(&key, "/id")?,
            secret_key: text(&key, "/secret")?,
        })
    }

    /// `program`, with the site's access key.
    pub(super) fn client(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = isolated(&self.folder, program);
        command.env("AWS_ACCESS_KEY_ID", &self.access_key);
        command.env("AWS_SECRET_ACCESS_KEY", &self.secret_key);
        command
    }

    /// rclone, whose remote `:s3:` is the gateway at `url`.
    pub(super) fn rclone(&self, url: &str) -> Command {
        let mut command = self.client("rclone");
        command.args([
            "--s3-provider",
            "Other",
            "--s3-env-auth",
            "--s3-endpoint",
            url,
        ]);
        command
    }

    /// What `tests/s3/harness.py` reads.
    pub(super) fn description(&self) -> anyhow::Result<[(&str, String); 6]> {
        let pids = self.nodes.iter().map(|node| Ok(node.pid()?.to_string()));
        Ok([
            ("HEDGEROW", program().display().to_string()),
            ("HEDGEROW_CONNECT", self.nodes[0].address.clone()),
            (
                "NODE_PIDS",
                pids.collect::<anyhow::Result<Vec<_>>>()?.join(" "),
            ),
            ("S3_URLS", self.urls.join(" ")),
            ("S3_DOMAIN", DOMAIN.into()),
            ("SWIFT_URL", self.swift_url.clone()),
        ])
    }

    /// The bytes that each node has stored for buckets that another one holds.
    pub(super) fn direct_bytes(&self) -> anyhow::Result<Vec<f64>> {
        let create = ["token", "create", "metrics", "--role", "viewer"];
        let token = text(&ask_node(&self.nodes[0].address, &create)?, "/secret")?;
        let of = |api: &String| {
            let mut curl = isolated(&self.folder, "curl");
            curl.args(["--silent", "--fail", "--oauth2-bearer", &token]);
            let page = expected(curl.arg(format!("http://{api}/metrics")))?;
            let samples = page.lines();
            let samples = samples.filter(|line| line.starts_with(DIRECT_BYTES));
            let values = samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
            Ok(values.sum())
        };
        self.apis.iter().map(of).collect()
    }

    /// The newest lines of each node's log.
    pub(super) fn logs(&self) -> String {
        let logs = self
            .nodes
            .iter()
            .map(|node| format!("{}:{}\n", node.name, node.tail()));
        logs.collect()
    }

    pub(super) fn stop(&mut self) -> anyhow::Result<()> {
        self.nodes.iter_mut().try_for_each(Node::terminate)
    }
}

/// `program` in `folder`, with none of this user's settings, credentials or proxies.
pub(in crate::e2e) fn isolated(folder: &Path, program: impl AsRef<OsStr>) -> Command {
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

/// The string at `pointer` in a command's JSON.
pub(super) fn text(value: &Value, pointer: &str) -> anyhow::Result<String> {
    let text = value.pointer(pointer).and_then(Value::as_str);
    Ok(text
        .with_context(|| format!("{pointer} in {value}"))?
        .to_owned())
}

pub(in crate::e2e) fn same_trees(one: &Path, other: &Path) -> anyhow::Result<()> {
    expected(Command::new("diff").arg("-rq").args([one, other])).map(drop)
}

fn make_certificate(folder: &Path) -> anyhow::Result<()> {
    let arguments = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout s3.key -out s3.crt \
         -days 2 -subj /CN=s3 -addext subjectAltName=IP:127.0.0.1,DNS:{DOMAIN},DNS:*.{DOMAIN}"
    );
    expected(
        Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(folder),
    )
    .map(drop)
}
