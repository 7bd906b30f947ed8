//! [`Server`]: a real kube-apiserver with its etcd, from conda-forge and Debian.
//!
//! Invariant: its clients read none of the user's own configuration.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use serde_json::{Value, json};

use crate::ci::conda_forge;
use crate::ci::packages::{self, require};
use crate::cluster::{free_ports, wait_for};
use crate::run::{Background, collected, expected};

const VERSION: &str = "1.34.3";
const APISERVER: &str = "--endpoint-reconciler-type=none --cert-dir=. --token-auth-file=tokens.csv \
    --authorization-mode=RBAC --allow-privileged --service-cluster-ip-range=10.96.0.0/16 \
    --service-account-issuer=https://localhost --service-account-key-file=accounts.key \
    --service-account-signing-key-file=accounts.key";
/// What a client needs, in the server's folder.
pub(crate) const CLIENT_FILES: [&str; 2] = ["kubeconfig", "apiserver.crt"];

/// One of Kubernetes' programs.
pub(crate) fn program(name: &str) -> anyhow::Result<PathBuf> {
    let part = if name == "kubectl" {
        "client"
    } else {
        "server"
    };
    conda_forge(name, &format!("kubernetes-{part}={VERSION}"))
}

pub(crate) fn helm() -> anyhow::Result<PathBuf> {
    conda_forge("helm", "kubernetes-helm=4.2.0")
}

pub(crate) struct Server {
    folder: PathBuf,
    _processes: [Background; 2],
}

impl Server {
    /// It listens at the IP address `host`.
    pub(crate) fn start(folder: &Path, host: &str) -> anyhow::Result<Self> {
        require(&[("openssl", "openssl")])?;
        let openssl = |line: &str| {
            let mut openssl = Command::new("openssl");
            expected(openssl.current_dir(folder).args(line.split(' ')))
        };
        openssl("genrsa -out accounts.key 2048")?;
        let token = openssl("rand -hex 16")?.trim().to_owned();
        let account = format!("{token},test,1,system:masters\n");
        std::fs::write(folder.join("tokens.csv"), account)?;
        let ports = free_ports(3)?;
        let config = kubeconfig(&format!("https://{host}:{}", ports[2]), &token);
        std::fs::write(folder.join(CLIENT_FILES[0]), config.to_string())?;
        let [clients, peers] = [0, 1].map(|index| format!("http://127.0.0.1:{}", ports[index]));
        let mut etcd = Command::new(packages::etcd()?);
        etcd.current_dir(folder);
        etcd.args([
            "--listen-peer-urls",
            &peers,
            "--listen-client-urls",
            &clients,
        ]);
        etcd.args(["--advertise-client-urls", &clients]);
        let mut apiserver = Command::new(program("kube-apiserver")?);
        apiserver.current_dir(folder);
        apiserver.args(APISERVER.split_whitespace());
        apiserver.args(["--bind-address", host, "--advertise-address", host]);
        apiserver.args(["--etcd-servers", &clients]);
        apiserver.args(["--secure-port", &ports[2].to_string()]);
        let server = Self {
            folder: folder.to_owned(),
            _processes: [
                Background::start("etcd", &mut etcd)?,
                Background::start("kube-apiserver", &mut apiserver)?,
            ],
        };
        let ask = || server.kubectl("get --raw /readyz").map(Value::from);
        wait_for(ask, |answer| (answer == "ok").then_some(()))?;
        Ok(server)
    }

    /// A program of Kubernetes, as a client of this server. `line` is split at white space.
    pub(crate) fn client(&self, name: &str, line: &str) -> anyhow::Result<Command> {
        let mut command = Command::new(program(name)?);
        command.current_dir(&self.folder).env_clear();
        command.env("HOME", &self.folder);
        command.args(["--kubeconfig", CLIENT_FILES[0]]);
        command.args(line.split_whitespace());
        Ok(command)
    }

    pub(crate) fn kubectl(&self, line: &str) -> anyhow::Result<String> {
        let answer = collected(&mut self.client("kubectl", line)?)?;
        ensure!(answer.status.success(), "kubectl {line}: {}", answer.text);
        Ok(answer.text)
    }

    /// `helm LINE CHART`. `line` is split at white space.
    pub(crate) fn helm(&self, line: &str, chart: Option<&Path>) -> anyhow::Result<String> {
        let mut command = Command::new(helm()?);
        command.current_dir(&self.folder).env_clear();
        command.env("HOME", &self.folder);
        command.args(["--kubeconfig", CLIENT_FILES[0]]);
        expected(command.args(line.split_whitespace()).args(chart))
    }

    /// `kubectl LINE` on `manifests`.
    pub(crate) fn with_manifests(&self, line: &str, manifests: &str) -> anyhow::Result<String> {
        let file = self.folder.join("manifests.yaml");
        std::fs::write(file, format!("---\n{manifests}"))?;
        self.kubectl(&format!("{line} -f manifests.yaml"))
    }

    pub(crate) fn get(&self, what: &str) -> anyhow::Result<Value> {
        let text = self.kubectl(&format!("get {what} --output json"))?;
        Ok(serde_json::from_str(&text)?)
    }
}

fn kubeconfig(url: &str, token: &str) -> Value {
    let cluster = json!({ "server": url, "certificate-authority": CLIENT_FILES[1] });
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{ "name": "test", "cluster": cluster }],
        "users": [{ "name": "test", "user": { "token": token } }],
        "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "test" } }],
        "current-context": "test",
    })
}
