//! [`Node`]: one `hedgerow node` process, with its log, its cables and its drives.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::drive::Drive;
use super::logs::Log;
use super::network::Host;
use super::{Account, Config, Gateway, START_TIMEOUT, STOP_TIMEOUT, wait_until};
use crate::run::{Background, Finished, send_signal};

pub(crate) struct Node {
    pub(crate) name: String,
    /// Of its RPC endpoint.
    pub(crate) address: String,
    pub(crate) config_file: PathBuf,
    pub(crate) data_directory: PathBuf,
    /// The build that it starts with next.
    pub(crate) program: PathBuf,
    /// Further arguments of `hedgerow node`.
    pub(crate) arguments: &'static [&'static str],
    /// Shell commands, such as `ulimit`, that run before it starts.
    pub(crate) prologue: Option<String>,
    /// The value of `--log`.
    pub(crate) log_level: &'static str,
    /// Adjusts the command of each start.
    pub(crate) before_start: fn(&mut Command),
    config: Config,
    account: Option<Account>,
    host: Option<Host>,
    log: Log,
    process: Option<Background>,
    /// By the pool's directory. After the process, so that they are unmounted when it has ended.
    drives: BTreeMap<String, Drive>,
}

impl Node {
    pub(super) fn create(
        folder: &Path,
        config: Config,
        program: &Path,
        account: Option<Account>,
    ) -> anyhow::Result<Self> {
        let name = config.name();
        let has_cables = !config.cables.is_empty();
        let host = has_cables.then(|| Host::connect(config.index, &config.cables));
        let mut node = Self {
            address: config.address(config.rpc_port),
            config_file: folder.join(format!("{name}.toml")),
            data_directory: folder.join(&name),
            program: program.to_owned(),
            arguments: &[],
            prologue: None,
            log_level: "info",
            before_start: |_| (),
            account,
            host: host.transpose()?,
            log: Log::new(folder, &name)?,
            process: None,
            drives: BTreeMap::new(),
            config,
            name,
        };
        node.reconfigure(|_| ())?;
        if let Some(account) = account {
            std::fs::create_dir_all(&node.data_directory)?;
            account.give(&node.data_directory)?;
        }
        for pool in node.config.pools.clone() {
            if pool.has_drive {
                node.mount_drive(&pool.directory)?;
            }
        }
        Ok(node)
    }

    pub(super) fn config(&self) -> &Config {
        &self.config
    }

    /// Rewrites its configuration file, for its next start.
    pub(crate) fn reconfigure(&mut self, change: impl FnOnce(&mut Config)) -> anyhow::Result<()> {
        change(&mut self.config);
        let text = self.config.to_toml(&self.data_directory);
        Ok(std::fs::write(&self.config_file, text)?)
    }

    /// `HOST:PORT` of one of its gateways.
    pub(crate) fn endpoint(&self, gateway: Gateway) -> String {
        self.config.address(self.port(gateway))
    }

    pub(crate) fn rpc_port(&self) -> u16 {
        self.config.rpc_port
    }

    pub(crate) fn port(&self, gateway: Gateway) -> u16 {
        let port = self.config.gateways.get(&gateway);
        *port.unwrap_or_else(|| panic!("{} does not serve {gateway:?}", self.name))
    }

    pub(crate) fn iscsi_url(&self, disk: &str) -> String {
        let portal = self.endpoint(Gateway::Iscsi);
        format!("iscsi://{portal}/iqn.2026-11.io.hedgerow:{disk}/0")
    }

    pub(crate) fn nbd_url(&self, disk: &str) -> String {
        format!("nbd://{}/{disk}", self.endpoint(Gateway::Nbd))
    }

    pub(crate) fn http_url(&self, gateway: Gateway) -> String {
        format!("http://{}", self.endpoint(gateway))
    }

    /// Its network namespace, where cables are pulled and packets dropped.
    pub(crate) fn host(&self) -> anyhow::Result<&Host> {
        self.host.as_ref().context("the node has no cable")
    }

    /// The drive that is mounted at `directory`.
    pub(crate) fn drive(&mut self, directory: &str) -> anyhow::Result<&mut Drive> {
        let drive = self.drives.get_mut(directory);
        drive.with_context(|| format!("no drive is mounted at {directory}"))
    }

    /// Mounts a new, empty drive at `directory`, in the place of the one that is there.
    pub(crate) fn mount_drive(&mut self, directory: &str) -> anyhow::Result<()> {
        if let Some(mut former) = self.drives.remove(directory) {
            former.unmount()?;
        }
        let image = format!("{}-{directory}.img", self.name);
        let mount_point = self.data_directory.join(directory);
        let drive = Drive::mount(&self.data_directory.with_file_name(image), &mount_point)?;
        self.drives.insert(directory.to_owned(), drive);
        self.account
            .map_or(Ok(()), |account| account.give(&mount_point))
    }

    /// Starts it, and waits for its line `ready`.
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        self.spawn()?;
        self.wait_line("ready").map(drop)
    }

    /// Starts it without waiting.
    pub(crate) fn spawn(&mut self) -> anyhow::Result<()> {
        ensure!(self.process.is_none(), "{} runs already", self.name);
        let mut command = Command::new(&self.program);
        if let Some(prologue) = &self.prologue {
            command = Command::new("sh");
            command.args(["-c", &format!("{prologue} && exec \"$@\""), "sh"]);
            command.arg(&self.program);
        }
        command.args(["--log", self.log_level, "node", "--config"]);
        command.arg(&self.config_file).args(self.arguments);
        if let Some(account) = self.account {
            account.run(&mut command);
        }
        (self.before_start)(&mut command);
        let (name, log) = (&self.name, &mut self.log);
        let mut start = || log.start(name, &mut command);
        self.process = Some(match &self.host {
            Some(host) => host.run(start)?,
            None => start()?,
        });
        Ok(())
    }

    /// Starts a node that is expected to refuse, and returns its exit status and its output.
    pub(crate) fn run_to_end(&mut self) -> anyhow::Result<Finished> {
        self.spawn()?;
        let status = self.take_process("expected to end")?.wait(START_TIMEOUT)?;
        let text = self.log()?;
        Ok(Finished { status, text })
    }

    /// Waits for a line of its standard output that has `mark`, and returns the rest of the line.
    pub(crate) fn wait_line(&mut self, mark: &str) -> anyhow::Result<String> {
        let process = self.process.as_mut().context("it is not running")?;
        process.wait_line(mark, START_TIMEOUT)
    }

    /// What it has printed since it was last started.
    pub(crate) fn log(&self) -> anyhow::Result<String> {
        self.log.since_start()
    }

    /// Waits until its log has `text`. A client can have its answer before the line is written.
    pub(crate) fn wait_for_log(&self, text: &str) -> anyhow::Result<()> {
        wait_until(|| Ok(self.log()?.contains(text)))
            .with_context(|| format!("the log of {} lacks {text:?}", self.name))
    }

    /// Whether it was started, and not stopped by the test.
    pub(crate) fn is_started(&self) -> bool {
        self.process.is_some()
    }

    pub(super) fn is_running(&self) -> bool {
        self.process.as_ref().is_some_and(Background::is_running)
    }

    pub(crate) fn pid(&self) -> anyhow::Result<u32> {
        Ok(self.process.as_ref().context("it is not running")?.pid())
    }

    /// Fails if it has ended by itself.
    pub(crate) fn must_run(&self) -> anyhow::Result<()> {
        let process = self.process.as_ref().context("it is not running")?;
        process.must_run()
    }

    /// Sends a signal that does not end it, such as `STOP`, `CONT` or `HUP`.
    pub(crate) fn signal(&self, signal: &str) -> anyhow::Result<()> {
        self.log.note(&format!("SIG{signal}"))?;
        send_signal(self.pid()?, signal)
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        self.take_process("SIGKILL")?.kill()
    }

    /// Sends SIGKILL, and returns the process.
    pub(super) fn kill_without_waiting(&mut self) -> anyhow::Result<Background> {
        let mut process = self.take_process("SIGKILL")?;
        process.kill_without_waiting().map(|()| process)
    }

    /// SIGTERM, as service managers do: it ends in time with exit code 0.
    pub(crate) fn terminate(&mut self) -> anyhow::Result<()> {
        let status = self.take_process("SIGTERM")?.stop("TERM", STOP_TIMEOUT)?;
        ensure!(status.success(), "{}: after SIGTERM: {status}", self.name);
        Ok(())
    }

    /// Sends SIGTERM, and returns the process. The node can be started again meanwhile.
    pub(crate) fn terminate_without_waiting(&mut self) -> anyhow::Result<Background> {
        self.signal("TERM")?;
        self.take_process("the test does not wait for its end")
    }

    fn take_process(&mut self, why: &str) -> anyhow::Result<Background> {
        let process = self.process.take();
        let process = process.with_context(|| format!("{} is not running", self.name))?;
        self.log.note(why)?;
        Ok(process)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // A process that waits for a frozen file system cannot be killed.
        for drive in self.drives.values_mut() {
            drop(drive.thaw());
        }
    }
}
