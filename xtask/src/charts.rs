//! `cargo xtask charts`: `helm lint`, and a server-side dry run of each chart in `integrations/helm`
//! against a real kube-apiserver, once for each file of values in the chart's `ci` folder.
//!
//! Does not: run a pod. There is no kubelet.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;

use crate::ci::packages::{conda_forge, require};
use crate::e2e::cluster::{free_ports, wait_until};
use crate::e2e::{empty_folder, step};
use crate::repository;
use crate::run::{Background, collected, expected};

const CHARTS: [&str; 2] = ["hedgerow", "hedgerow-csi"];
const KUBERNETES: &str = "1.34.3";
const READY_TIMEOUT: Duration = Duration::from_secs(300);
const APISERVER: &str = "--bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
    --endpoint-reconciler-type=none --cert-dir=certificates --token-auth-file=tokens.csv \
    --authorization-mode=RBAC --allow-privileged --service-cluster-ip-range=10.96.0.0/16 \
    --service-account-issuer=https://localhost --service-account-key-file=accounts.key \
    --service-account-signing-key-file=accounts.key";
/// It has the right form, so only a server refuses it.
const INVALID: &str = "{apiVersion: v1, kind: Service, metadata: {name: x}, \
    spec: {ports: [{port: 70000}]}}";

pub(crate) fn command() -> anyhow::Result<()> {
    require(&[("etcd", "etcd-server"), ("openssl", "openssl")])?;
    let helm = conda_forge("helm", "kubernetes-helm=4.2.0")?;
    let folder = empty_folder("charts")?;
    let server = step("start kube-apiserver", || Server::start(&folder))?;
    let refusal = server.dry_run(INVALID).err().map(|error| error.to_string());
    let is_refused = refusal.as_ref().is_some_and(|text| text.contains("65535"));
    ensure!(is_refused, "the server accepts a wrong port: {refusal:?}");
    for name in CHARTS {
        let chart = repository::root().join("integrations/helm").join(name);
        for values in std::fs::read_dir(chart.join("ci"))? {
            let values = values?;
            let helm = |arguments: &[&str]| {
                let mut command = Command::new(&helm);
                command.args(arguments).arg(&chart).arg("--values");
                expected(command.arg(values.path()).args(["--namespace", "default"]))
            };
            step(&format!("{name}, {}", values.file_name().display()), || {
                helm(&["lint", "--strict"])?;
                eprint!("{}", server.dry_run(&helm(&["template", name])?)?);
                Ok(())
            })?;
        }
    }
    drop(server);
    Ok(std::fs::remove_dir_all(folder)?)
}

/// kube-apiserver and its etcd, on loopback.
struct Server {
    folder: PathBuf,
    kubectl: PathBuf,
    /// Those with which kubectl reaches it.
    options: [String; 3],
    _processes: [Background; 2],
}

impl Server {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let kubectl = conda_forge("kubectl", &format!("kubernetes-client={KUBERNETES}"))?;
        let apiserver = conda_forge("kube-apiserver", &format!("kubernetes-server={KUBERNETES}"))?;
        let openssl = |line: &str| {
            expected(
                Command::new("openssl")
                    .current_dir(folder)
                    .args(line.split(' ')),
            )
        };
        openssl("genrsa -out accounts.key 2048")?;
        let token = openssl("rand -hex 16")?.trim().to_owned();
        std::fs::write(
            folder.join("tokens.csv"),
            format!("{token},test,1,system:masters\n"),
        )?;
        let ports = free_ports(3)?;
        let [clients, peers] = [0, 1].map(|index| format!("http://127.0.0.1:{}", ports[index]));
        let mut etcd = Command::new("etcd");
        etcd.current_dir(folder)
            .args(["--listen-peer-urls", &peers]);
        etcd.args([
            "--listen-client-urls",
            &clients,
            "--advertise-client-urls",
            &clients,
        ]);
        let mut apiserver = Command::new(apiserver);
        apiserver
            .current_dir(folder)
            .args(APISERVER.split_whitespace());
        apiserver.args([
            "--etcd-servers",
            &clients,
            "--secure-port",
            &ports[2].to_string(),
        ]);
        let server = Self {
            folder: folder.to_owned(),
            kubectl,
            options: [
                format!("--server=https://127.0.0.1:{}", ports[2]),
                format!("--token={token}"),
                "--certificate-authority=certificates/apiserver.crt".into(),
            ],
            _processes: [
                Background::start("etcd", &mut etcd)?,
                Background::start("kube-apiserver", &mut apiserver)?,
            ],
        };
        let ask = || server.kubectl("get --raw /readyz").map(Value::from);
        wait_until(READY_TIMEOUT, ask, |answer| (answer == "ok").then_some(()))?;
        Ok(server)
    }

    fn dry_run(&self, manifests: &str) -> anyhow::Result<String> {
        std::fs::write(
            self.folder.join("manifests.yaml"),
            format!("---\n{manifests}"),
        )?;
        self.kubectl(
            "apply --dry-run=server --validate=strict --warnings-as-errors -f manifests.yaml",
        )
    }

    /// Reads none of the user's own configuration.
    fn kubectl(&self, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(&self.kubectl);
        command.current_dir(&self.folder).env_clear();
        command.env("HOME", &self.folder).args(&self.options);
        let answer = collected(command.args(line.split(' ')))?;
        ensure!(answer.status.success(), "kubectl {line}: {}", answer.text);
        Ok(answer.text)
    }
}
