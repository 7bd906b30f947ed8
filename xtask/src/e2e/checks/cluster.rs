//! A running cluster under its operator's fault commands, and what Ctrl-C leaves of a test.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{Daemons, await_that, ends, names, run};
use crate::cluster::Gateway::{Api, Iscsi, S3};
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

impl<'a> Site<'a> {
    fn start(folder: &'a Path) -> anyhow::Result<Self> {
        // The fault file's commands start and kill the nodes, so the fixture only configures them.
        let plan = Cluster::plan(folder).serve(.., &[Iscsi, Api, S3]);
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
