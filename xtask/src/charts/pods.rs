//! Runs the rendered commands and configurations of the chart `hedgerow` with the real program.
//!
//! Each pod has a [`Server`], in which `tests/helm/pod.sh` stands in for the kubelet, and
//! `/etc/hosts` for the cluster's DNS.
//!
//! Does not: test scheduling, Services, network policies or the container image.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::cluster::logs::Log;
use crate::cluster::{
    SHARED, STOP_TIMEOUT, Server, Switch, User, list, program, url_of, wait_for,
    wait_while_running, whole,
};
use crate::e2e::step;
use crate::repository;
use crate::run::Background;

/// `ci/pair.yaml` names this interface, and an address on it.
const SWITCH: Switch = Switch {
    name: "storage",
    network: [10, 0, 0],
};
/// In the order of their servers.
const PODS: [&str; 5] = [
    "hedgerow-0",
    "hedgerow-1",
    "hedgerow-2",
    "hedgerow-proxy-0",
    "hedgerow-proxy-1",
];
const DOMAIN: &str = "default.svc.cluster.local";
/// Far more than the steps of one release take on a busy machine.
const POD_LIFETIME: Duration = Duration::from_secs(900);
/// As in the manual.
const MAKE_AUTHORITY: &str = "hedgerow cluster init --listen 127.0.0.1 --pool unused:2GiB \
    --data-directory authority/data --config authority/node.toml --kms authority/master.keys";
/// For jq: the path and the contents of each file in the chart's own Secrets.
const SECRET_FILES: &str = r#".items[] | select(.kind == "Secret") | .metadata.name as $name
    | .data | to_entries[] | "\($name)/\(.key) \(.value)""#;

/// The objects are those that `ci/minimal.yaml`, `ci/tls.yaml` and `ci/pair.yaml` give.
pub(super) fn run(
    folder: &Path,
    default: &Value,
    secured: &Value,
    paired: &Value,
) -> anyhow::Result<()> {
    SWITCH.create()?;
    std::fs::copy(program(), folder.join("hedgerow"))?;
    let script = repository::root().join("tests/helm/pod.sh");
    std::fs::copy(script, folder.join("pod.sh"))?;
    let boot = |index| boot(folder, index);
    let servers = Result::<Vec<_>, _>::from_iter((0..PODS.len()).map(boot))?;

    let mut release = Release::install(folder, &servers, "default", default)?;
    step("the chart's own keys secure a cluster", || {
        release.form(3)?;
        release.check_own_keys()
    })?;
    release.finish()?;

    let mut release = Release::install(folder, &servers, "secured", secured)?;
    let url = step("three pods form a cluster with TLS", || release.form(3))?;
    step("the API's certificate has its Service's name", || {
        release.check_api()
    })?;
    step("pods restart, and keep their authority", || {
        release.restart_all(&url)
    })?;
    release.finish()?;

    let mut release = Release::install(folder, &servers, "paired", paired)?;
    let url = step("five pods form a cluster with a pair", || release.form(5))?;
    step("the pair's address outlives each of its pods", || {
        release.fail_over(&url)
    })?;
    release.finish()
}

fn boot(folder: &Path, index: usize) -> anyhow::Result<Server> {
    let server = Server::boot(folder, index + 1, SWITCH)?;
    let mut hosts = format!("{} hedgerow-api.default.svc\n", SWITCH.host(1));
    for (index, pod) in PODS.into_iter().enumerate() {
        let (address, set) = (SWITCH.host(index), &pod[..pod.len() - 2]);
        hosts += &format!("{address} {pod}.{set}-rpc.{DOMAIN} {pod}.{DOMAIN}\n");
    }
    let script = format!("echo '{hosts}' >> /etc/hosts; ln -sf {SHARED}/hedgerow /usr/bin");
    server.run(User::Root, &script)?;
    Ok(server)
}

/// One installation of the chart.
struct Release<'a> {
    folder: &'a Path,
    servers: &'a [Server],
    name: &'a str,
    /// By index in [`PODS`].
    running: BTreeMap<usize, Background>,
}

impl<'a> Release<'a> {
    /// Creates its Secrets and objects.
    fn install(
        folder: &'a Path,
        servers: &'a [Server],
        name: &'a str,
        objects: &Value,
    ) -> anyhow::Result<Self> {
        std::fs::create_dir(folder.join(name))?;
        std::fs::write(folder.join(name).join("objects.json"), objects.to_string())?;
        let release = Self {
            folder,
            servers,
            name,
            running: BTreeMap::new(),
        };
        release.outside(&format!(
            "{MAKE_AUTHORITY}
            install -D -t secrets/hedgerow-authority authority/data/tls/authority.pem
            install -D -t secrets/hedgerow-keys authority/master.keys
            jq -r '{SECRET_FILES}' objects.json | while read -r file data; do
                base64 -d <<< $data | install -D /dev/stdin secrets/$file
            done"
        ))?;
        Ok(release)
    }

    /// Runs `script` in the release's folder, on the first server and in no pod.
    fn outside(&self, script: &str) -> anyhow::Result<String> {
        self.servers[0].run(User::Root, &format!("cd {SHARED}/{}\n{script}", self.name))
    }

    fn pod(&self, index: usize) -> String {
        format!("{SHARED}/pod.sh {SHARED}/{} {}", self.name, PODS[index])
    }

    /// What `hedgerow ARGUMENTS --json` prints in the second pod.
    fn ask(&self, arguments: &str) -> anyhow::Result<Value> {
        let command = format!("{} hedgerow --log error {arguments} --json", self.pod(1));
        let text = self.servers[1].run(User::Root, &command)?;
        serde_json::from_str(&text).context(text)
    }

    fn start(&mut self, index: usize) -> anyhow::Result<()> {
        let script = format!("exec {}", self.pod(index));
        let mut pod = self.servers[index].shell_within(POD_LIFETIME, User::Root, &script);
        let name = format!("{}-{}", self.name, PODS[index]);
        let started = Log::new(self.folder, &name)?.start(&name, &mut pod)?;
        self.running.insert(index, started);
        Ok(())
    }

    fn stop(&mut self, index: usize, signal: &str) -> anyhow::Result<()> {
        self.servers[index].run(User::Root, &format!("kill -{signal} $(< /run/pod.pid)"))?;
        let mut pod = self.running.remove(&index).context("it does not run")?;
        pod.wait(STOP_TIMEOUT).map(drop)
    }

    fn wait_until_healthy(&self) -> anyhow::Result<()> {
        let ask = || self.ask("status");
        let must_run = || self.running.values().try_for_each(Background::must_run);
        wait_while_running(must_run, ask, |status| {
            let is_secured = list(status, "nodes")
                .iter()
                .all(|it| it["tls"] == "required");
            whole(status, self.running.len()).filter(|()| is_secured && status["health"] == "ok")
        })
    }

    /// Starts so many pods and writes an encrypted disk. Returns the disk's URL.
    fn form(&mut self, pods: usize) -> anyhow::Result<String> {
        (0..pods).try_for_each(|index| self.start(index))?;
        self.wait_until_healthy()?;
        let is_stored = |authority: &Value| (authority["replicated"] == true).then_some(());
        wait_for(|| self.ask("cluster authority"), is_stored)?;
        self.ask("disk create db 1GiB --encryption --allow-ip 10.0.0.0/24")?;
        let url = wait_for(|| self.ask("disk list"), |disks| url_of(disks, "db"))?;
        self.outside(&format!("qemu-io -f raw -c 'write -P 7 0 1M' {url}"))?;
        Ok(url)
    }

    fn read(&self, url: &str) -> anyhow::Result<()> {
        let read = format!("qemu-io -f raw -c 'read -P 7 0 1M' {url}");
        wait_for(|| self.outside(&read).map(Value::from), |_| Some(()))
    }

    /// Follows the chart's notes. No pod's volume has a copy of the authority's file.
    fn check_own_keys(&self) -> anyhow::Result<()> {
        let script = format!(
            "{} hedgerow cluster authority --pem > ca.pem
            curl -fsS --cacert ca.pem https://hedgerow-api.default.svc:7480/readyz
            test -z \"$(find hedgerow-?/data -type f -name authority.pem)\"",
            self.pod(0)
        );
        self.outside(&script).map(drop)
    }

    fn check_api(&self) -> anyhow::Result<()> {
        let curl = "curl -fsS --cacert authority/ca.pem";
        self.outside(&format!(
            "{curl} https://hedgerow-api.default.svc:7480/readyz"
        ))?;
        let status = "hedgerow status --connect 10.0.0.2:7100";
        self.outside(&format!("{status} --credential authority/credential.pem"))?;
        let refusal = self
            .outside(status)
            .err()
            .context("plaintext is accepted")?;
        ensure!(format!("{refusal:#}").contains("TLS"), "{refusal:#}");
        Ok(())
    }

    fn restart_all(&mut self, url: &str) -> anyhow::Result<()> {
        let before = self.ask("cluster authority")?;
        (0..3).try_for_each(|index| self.stop(index, "KILL"))?;
        let secret = "secrets/hedgerow-authority";
        let other = MAKE_AUTHORITY.replace(" authority", " other");
        self.outside(&format!(
            "{other}; cp other/data/tls/authority.pem {secret}"
        ))?;
        let refusal = self.servers[0].run(User::Root, &self.pod(0)).err();
        let refusal = format!("{:#}", refusal.context("a second authority is accepted")?);
        ensure!(refusal.contains("not the authority of"), "{refusal}");
        self.outside(&format!("cp authority/data/tls/authority.pem {secret}"))?;
        (0..3).try_for_each(|index| self.start(index))?;
        self.wait_until_healthy()?;
        ensure!(self.ask("cluster authority")? == before);
        self.read(url)?;

        // The first seed comes back with an empty volume, and must join rather than found a cluster.
        let cluster = self.ask("status")?["cluster"].clone();
        self.stop(0, "TERM")?;
        self.outside("rm -r hedgerow-0")?;
        self.start(0)?;
        let is_replaced = |status: &Value| {
            let mut nodes = list(status, "nodes").iter();
            nodes.any(|it| it["replaced_by"].is_string()).then_some(())
        };
        wait_for(|| self.ask("status"), is_replaced)?;
        let own = self.outside(&format!("{} hedgerow status --wait --json", self.pod(0)))?;
        ensure!(own.contains(&cluster.to_string()), "{own}");
        ensure!(self.ask("cluster authority")? == before);
        self.read(url)
    }

    fn fail_over(&mut self, url: &str) -> anyhow::Result<()> {
        ensure!(url.starts_with("iscsi://10.0.0.50:"), "{url}");
        let active = |proxies: &Value| {
            let members = list(&proxies["pairs"][0], "members");
            let with = |role: &str| members.iter().find(|it| it["role"] == role);
            let name = &with("standby").and(with("active"))?["name"];
            PODS.iter().position(|pod| name == pod)
        };
        for signal in ["KILL", "TERM"] {
            let index = wait_for(|| self.ask("proxy list"), active)?;
            self.stop(index, signal)?;
            self.read(url)?;
            self.start(index)?;
            self.wait_until_healthy()?;
        }
        Ok(())
    }

    /// Stops the pods, and fails if an object or a log has a line of a private key or a master key.
    fn finish(mut self) -> anyhow::Result<()> {
        for index in Vec::from_iter(self.running.keys().copied()) {
            self.stop(index, "KILL")?;
        }
        let search = "sed -n '/BEGIN.*KEY/,/END/p' authority/data/tls/authority.pem > wanted
            grep -oE '[0-9a-f]{64}' authority/master.keys >> wanted
            grep -rlFf wanted objects.json ../logs || [ $? = 1 ]";
        let found = self.outside(search)?;
        ensure!(found.trim().is_empty(), "a secret is in {found}");
        Ok(())
    }
}
