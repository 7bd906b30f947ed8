//! A running cluster under its operator's fault commands, and what Ctrl-C leaves of a test.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{Daemons, await_that, ends, names, run};
use crate::cluster::Gateway::{Api, Iscsi, Nbd, Nfs, Nvme, S3};
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, Node, program};
use crate::e2e::step;
use crate::run::Background;

/// Three nodes with an API and S3, a disk that is not the test's, a token and a fault file.
struct Site<'a> {
    folder: &'a Path,
    cluster: Cluster,
    api: String,
    s3: String,
    _daemons: Daemons<'a>,
}

pub(in crate::e2e) fn tell(folder: &Path) -> anyhow::Result<String> {
    let site = step("start three nodes", || Site::start(folder))?;
    let faults = "--nemesis kill,pause --faults faults.toml --time 30 --seed 4";
    step(
        "faults are listed, and refused without --allow-faults",
        || {
            ends(&mut site.test(faults), 2, "resume kill -CONT")?;
            ensure!(!folder.join("store").exists(), "a test began");
            Ok(())
        },
    )?;
    let blocks = step("blocks are valid under kills and pauses", || {
        ends(site.test(faults).arg("--allow-faults"), 0, "valid: ")
    })?;
    site.is_as_before()?;
    block_protocols(&site)?;
    shares(&site)?;
    let s3 = format!("--workload s3 --s3-endpoint {}", site.s3);
    let objects = step("objects are valid without faults", || {
        ends(site.test(&s3).args(["--time", "10"]), 0, "valid: ")
    })?;
    site.is_as_before()?;
    for (workload, signal) in [("--workload block", "INT"), (&s3, "HUP")] {
        step(
            &format!("SIG{signal} undoes a pause and a cut, and removes the scratch space"),
            || site.interrupt(workload, signal),
        )?;
    }
    step("a partition that dropped nothing is no fault", || {
        let text = std::fs::read_to_string(folder.join("faults.toml"))?;
        let text = text.replace("heal =", "dropped = 'false'\nheal =");
        std::fs::write(folder.join("open.toml"), text)?;
        let faults = "--nemesis isolate --faults open.toml --allow-faults --time 14";
        ends(&mut site.test(faults), 3, "no fault of isolate struck")
    })?;
    step(
        "a fault that cannot be undone is named, and the test is not valid",
        || {
            let text = std::fs::read_to_string(folder.join("faults.toml"))?;
            std::fs::write(folder.join("broken.toml"), text.replace("'rm -f", "'false"))?;
            let faults = "--nemesis isolate --faults broken.toml --allow-faults --time 14";
            ends(
                &mut site.test(faults),
                3,
                "a fault is not undone, since `heal on node-",
            )
        },
    )?;
    Ok(format!("blocks: {blocks}; objects: {objects}"))
}

/// The steps over NVMe/TCP and NBD, and with snapshots.
fn block_protocols(site: &Site<'_>) -> anyhow::Result<()> {
    let short = "--time 5 --seed 1 --concurrency 4";
    for (protocol, rule, client) in [("nvme", "initiators", "nqn."), ("nbd", "ip_ranges", "127.")] {
        let test = format!("--protocol {protocol} --workload snapshot");
        step(&format!("snapshots are valid over {protocol}"), || {
            ends(&mut site.test(&format!("{test} {short}")), 0, "valid: ")
        })?;
        step(
            "its disk admits only the tester, and Ctrl-C removes it with its snapshots",
            || {
                let mut test = site.test(&format!("{test} --time 600"));
                let mut test = Background::start("jepsen run", &mut test)?;
                await_that(|| site.is_snapshotted(rule, client)).with_context(|| test.tail())?;
                test.stop("INT", CONVERGE_TIMEOUT)?;
                site.is_as_before().with_context(|| test.tail())
            },
        )?;
    }
    step("a disk is valid as anybody's NVMe/TCP target", || {
        let disk = site.cluster.ask("disk create foreign 16MiB")?;
        let urls = disk["disk"]["urls"].as_array().into_iter().flatten();
        let url = (urls.filter_map(|url| url.as_str())).find(|url| url.starts_with("nvme://"));
        let target = format!("{short} --target {}", url.context("no nvme:// URL")?);
        ends(&mut run(site.folder, &target), 2, "add --destroy-data")?;
        let mut other = run(site.folder, &format!("{target}/2 --destroy-data"));
        ends(&mut other, 2, "has no namespace 2")?;
        let mut test = run(site.folder, &format!("{target} --destroy-data"));
        ends(&mut test, 0, "valid: ")?;
        site.cluster.ask("disk delete foreign --yes").map(drop)
    })
}

/// The steps over NFS.
fn shares(site: &Site<'_>) -> anyhow::Result<()> {
    let short = "--time 5 --concurrency 4";
    let logs = |test: &Background, text: &str| {
        await_that(|| test.tail().contains(text)).with_context(|| test.tail())
    };
    step("a scratch share is valid, and is removed", || {
        let mut test = site.test(&format!("--workload share {short}"));
        ends(&mut test, 0, "valid: ")?;
        site.is_as_before()
    })?;
    step("it admits only the tester, and Ctrl-C removes it", || {
        let mut test = site.test("--workload share --time 600");
        let mut test = Background::start("jepsen run", &mut test)?;
        logs(&test, "clients begin")?;
        let disks = names(&site.cluster.ask("disk list")?);
        let mut disks = disks.iter().filter_map(|name| name.as_str());
        let name = disks.find(|name| *name != "precious").context("no share")?;
        let shown = site.cluster.ask(&format!("disk show {name}"))?;
        let exports = &shown["disk"]["access"]["exports"];
        let first = exports[0]["clients"].as_str().unwrap_or_default();
        let is_own = first.trim_end_matches("/32") == "127.0.0.1";
        ensure!(is_own && exports[1].is_null(), "{exports}");
        test.stop("INT", CONVERGE_TIMEOUT)?;
        site.is_as_before().with_context(|| test.tail())
    })?;
    site.cluster
        .ask("disk create files 64MiB --type nfs --export any,no-root-squash,insecure")?;
    let url = format!("nfs://{}/files", site.cluster.nodes[0].endpoint(Nfs));
    step("a share is valid as anybody's NFSv4.1 export", || {
        let mut test = run(site.folder, &format!("{short} --target {url}?version=4"));
        ends(&mut test, 0, "removed the directory")?;
        let mut missing = run(site.folder, &format!("--target {url}/missing"));
        ends(&mut missing, 2, "status NOENT; NFSv4.1: status NOENT").map(drop)
    })?;
    step("an export that loses the test's files is invalid", || {
        let mut test = run(site.folder, &format!("--time 600 --target {url}"));
        let mut test = Background::start("jepsen run", &mut test)?;
        logs(&test, "testing NFSv3 with NLM, and NFSv4.1")?;
        site.cluster.ask("disk delete files --force")?;
        test.wait_line("that nobody removed is stale", CONVERGE_TIMEOUT)?;
        let status = test.wait(CONVERGE_TIMEOUT)?;
        ensure!(status.code() == Some(1), "{status}{}", test.tail());
        Ok(())
    })
}

impl<'a> Site<'a> {
    fn start(folder: &'a Path) -> anyhow::Result<Self> {
        // The fault file's commands start and kill the nodes, so the fixture only configures them.
        let plan = Cluster::plan(folder).serve(.., &[Iscsi, Nbd, Nvme, Nfs, Api, S3]);
        let cluster = plan.prepare()?;
        let script = format!(
            "[ -e $NODE.pid ] || {{ {:?} node --config $NODE.toml >> logs/$NODE.log 2>&1 &\n\
             echo $! > $NODE.pid; }}\n",
            program()
        );
        std::fs::write(folder.join("start.sh"), script)?;
        // Nodes on one address cannot be cut apart, so these two only leave a trace.
        let mut faults = Daemons::SIGNALS.to_owned()
            + "start = 'sh start.sh'\n\
               cut = 'touch $NODE.$PEER.cut'\n\
               heal = 'rm -f $NODE.$PEER.cut'\n";
        let daemons = Daemons(folder);
        for Node { name, .. } in &cluster.nodes {
            daemons.start(name)?;
            faults.push_str(&format!("[[node]]\nname = {name:?}\n"));
        }
        std::fs::write(folder.join("faults.toml"), faults)?;
        cluster.wait_until_whole()?;
        cluster.open_new_disks()?;
        cluster.ask("disk create precious 1GiB")?;
        std::fs::write(folder.join("token"), cluster.token("tester", "operator")?)?;
        let urls = |gateway| {
            let urls = cluster.nodes.iter().map(|node| node.http_url(gateway));
            Vec::from_iter(urls).join(",")
        };
        Ok(Self {
            folder,
            api: urls(Api),
            s3: urls(S3),
            cluster,
            _daemons: daemons,
        })
    }

    fn test(&self, arguments: &str) -> Command {
        let mut command = run(self.folder, arguments);
        command.args([
            "--target",
            "cluster",
            "--token-file",
            "token",
            "--api",
            &self.api,
        ]);
        command
    }

    /// Whether a fault has left a file with this extension.
    fn has(&self, extension: &str) -> bool {
        let mut entries = std::fs::read_dir(self.folder)
            .into_iter()
            .flatten()
            .flatten();
        entries.any(|entry| entry.path().extension().is_some_and(|own| own == extension))
    }

    /// Whether a scratch disk has a snapshot, an access `rule`, and clients with `client` in their names.
    fn is_snapshotted(&self, rule: &str, client: &str) -> bool {
        let ask = |line: &str| self.cluster.ask(line).unwrap_or_default();
        let disks = names(&ask("disk list"));
        let mut disks = disks.iter().filter_map(|name| name.as_str());
        disks.find(|name| *name != "precious").is_some_and(|name| {
            let disk = &ask(&format!("disk show {name}"))["disk"];
            let has_client = |name: &str| name.contains(client);
            disk["access"][rule][0].as_str().is_some_and(has_client)
                && disk["clients"][0]["name"].as_str().is_some_and(has_client)
                && ask(&format!("snapshot list {name}"))["snapshots"][0].is_object()
        })
    }

    fn is_as_before(&self) -> anyhow::Result<()> {
        ensure!(
            !self.has("paused") && !self.has("cut"),
            "a fault is still on"
        );
        self.cluster.wait_until_whole()?;
        let (disks, keys) = (
            names(&self.cluster.ask("disk list")?),
            self.cluster.ask("key list")?,
        );
        ensure!(disks == ["precious"], "the disks are {disks:?}");
        ensure!(keys["keys"].as_array().is_some_and(Vec::is_empty), "{keys}");
        Ok(())
    }

    fn interrupt(&self, workload: &str, signal: &str) -> anyhow::Result<()> {
        let faults = "--nemesis pause,isolate --faults faults.toml --allow-faults --time 600";
        let mut test = Background::start(
            "jepsen run",
            &mut self.test(&format!("{workload} {faults}")),
        )?;
        await_that(|| self.has("paused") && self.has("cut")).with_context(|| test.tail())?;
        let status = test.stop(signal, CONVERGE_TIMEOUT)?;
        ensure!(status.code() == Some(2), "{status}{}", test.tail());
        self.is_as_before().with_context(|| test.tail())
    }
}
