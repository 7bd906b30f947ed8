//! A running cluster under its operator's fault commands, and what Ctrl-C leaves of a test.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{Daemons, WAIT_TIMEOUT, await_that, ends, names, run};
use crate::e2e::cluster::{Node, ask_node, free_ports, program, wait_until, whole};
use crate::e2e::step;
use crate::run::Background;

const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];

/// Three nodes with an API and S3, a disk that is not the test's, a token and a fault file.
struct Site<'a> {
    folder: &'a Path,
    rpc: String,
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
        let ports = free_ports(12)?.into_iter();
        let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        let [rpc, iscsi, api, s3] = [0, 3, 6, 9].map(|first| &addresses[first..first + 3]);
        let script = format!(
            "[ -e $NODE.pid ] || {{ {:?} node --config $NODE.toml >> $NODE.log 2>&1 &\n\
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
        for (at, name) in NODES.into_iter().enumerate() {
            let node = Node::configure(folder, at + 1, rpc, Some(&iscsi[at]))?;
            node.append(&format!(
                "[api]\nlisten = {:?}\n[s3]\nlisten = {:?}\n",
                api[at], s3[at]
            ))?;
            daemons.start(name)?;
            faults.push_str(&format!("[[node]]\nname = {name:?}\n"));
        }
        std::fs::write(folder.join("faults.toml"), faults)?;
        let urls = |addresses: &[String]| format!("http://{}", addresses.join(",http://"));
        let site = Self {
            folder,
            rpc: rpc[0].clone(),
            api: urls(api),
            s3: urls(s3),
            _daemons: daemons,
        };
        site.await_whole()?;
        site.ask("disk create precious 1GiB")?;
        let token = site.ask("token create tester --role operator")?;
        std::fs::write(
            folder.join("token"),
            token["secret"].as_str().context("no secret")?,
        )?;
        Ok(site)
    }

    fn ask(&self, arguments: &str) -> anyhow::Result<Value> {
        ask_node(&self.rpc, &Vec::from_iter(arguments.split(' ')))
    }

    fn await_whole(&self) -> anyhow::Result<()> {
        wait_until(
            WAIT_TIMEOUT,
            || self.ask("status"),
            |status| whole(status, NODES.len()),
        )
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
        self.await_whole()?;
        let (disks, keys) = (names(&self.ask("disk list")?), self.ask("key list")?);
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
        let status = test.stop(signal, WAIT_TIMEOUT)?;
        ensure!(status.code() == Some(2), "{status}{}", test.tail());
        self.is_as_before().with_context(|| test.tail())
    }
}
