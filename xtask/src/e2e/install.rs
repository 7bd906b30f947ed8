//! Hedgerow as users get it: from the tarball, the Debian package, the RPM and an apt repository,
//! and by `cargo install`.
//!
//! Invariant: installed programs run outside the checkout, with an empty environment.
//! Does not: run the package's scripts or its unit; the guest job `package` does.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{qemu, step};
use crate::ci::packages::path_with;
use crate::cluster::logs::Log;
use crate::cluster::{START_TIMEOUT, ask_node, free_ports, program, wait_for, whole};
use crate::namespace::isolated;
use crate::run::{expected, shown};
use crate::{dist, release, repository};

/// Installs the RPM `$0` below a new root, beside the unpacked Debian package.
const RPM: &str = r#"rpm --root "$PWD/rpm" --install --nodeps --noscripts "$0"
    diff -r --exclude zsh deb/usr rpm/usr
    test -x rpm/usr/bin/hedgerow -a -s rpm/usr/share/zsh/site-functions/_hedgerow
    rpm --query --requires "$0" | grep '^libc.so.6'
    rpm --query --scripts "$0" | grep 'disable --now .*hedgerow.service'"#;

/// An empty folder outside the checkout, which is removed when it is dropped.
struct Outside(tempfile::TempDir);

impl Outside {
    fn new() -> anyhow::Result<Self> {
        Ok(Self(tempfile::tempdir()?))
    }

    /// A line of shell, with the programs of `prefix` first in its `PATH`.
    fn shell(&self, prefix: &str, line: &str) -> Command {
        let path = format!("{}/bin:/usr/bin:/bin", self.0.path().join(prefix).display());
        let mut command = Command::new("/bin/bash");
        command
            .args(["-ec", line])
            .current_dir(self.0.path())
            .env_clear();
        command.env("PATH", path).env("HOME", self.0.path());
        command
    }

    /// Uses the programs of `prefix`. Returns when the first write had been read back.
    fn check_programs(&self, prefix: &str, log_folder: &Path) -> anyhow::Result<Instant> {
        let ports = free_ports(2)?;
        let line = format!(
            "exec hedgerow dev --json --dir data/{prefix} --iscsi 127.0.0.1:{} --api 127.0.0.1:{}",
            ports[0], ports[1]
        );
        let mut dev =
            Log::new(log_folder, "dev")?.start("hedgerow dev", &mut self.shell(prefix, &line))?;
        let ready = format!("{{{}", dev.wait_line("{", START_TIMEOUT)?);
        let ready: Value = serde_json::from_str(&ready)?;
        let text = |pointer| {
            ready
                .pointer(pointer)
                .and_then(Value::as_str)
                .context(pointer)
        };
        qemu::io(text("/ready/0")?, &["write -P 7 0 4k", "read -P 7 0 4k"])?;
        let first_io = Instant::now();
        let (api, token) = (text("/endpoints/api")?, text("/token")?);
        for (path, wanted) in [
            ("", "ui/main.js"),
            ("ui/main.js", "startSession"),
            ("api/v1/disks", "\"demo\""),
        ] {
            let line = format!("curl -fsS -H 'Authorization: Bearer {token}' {api}/{path}");
            let page = expected(&mut self.shell(prefix, &line))?;
            ensure!(page.contains(wanted), "/{path}: {page}");
        }
        let status = dev.stop("INT", START_TIMEOUT)?;
        ensure!(status.success(), "after Ctrl-C: {status}{}", dev.tail());
        let line = "hedgerow jepsen run --target sim --workload block --nemesis none --time 5 \
                    --seed 1; hedgerow-docker --help; hedgerow-csi --help";
        expected(&mut self.shell(prefix, line))?;
        Ok(first_io)
    }

    /// Checks what the packages have beside the programs. `unit_prefix` is where they belong.
    fn check_files(&self, prefix: &str, unit_prefix: &str) -> anyhow::Result<()> {
        let line = format!(
            "cd {prefix}
             test -z \"$(readelf -S bin/* | grep -e .symtab -e .debug_)\"
             grep -q ^ExecStart={unit_prefix}/bin/hedgerow lib/systemd/system/hedgerow.service
             grep -q ' {unit_prefix}/lib/hedgerow/' lib/systemd/system/hedgerow-smart.service
             test -x lib/systemd/system-generators/hedgerow-generator
             test -s lib/hedgerow/collect-smart -a -s lib/systemd/system/hedgerow-smart.timer
             test -s share/zsh/*/_hedgerow -a -s share/fish/*/hedgerow.fish
             source share/bash-completion/completions/hedgerow
             complete -p hedgerow
             man -w hedgerow hedgerow-sim hedgerow-docker hedgerow-csi
             man --warnings hedgerow-disk"
        );
        let said = expected(self.shell(prefix, &line).env("LC_ALL", "C.UTF-8"))?;
        let is_whole = said.contains("hedgerow disk create") && said.contains("--placement");
        ensure!(is_whole && !said.contains("troff:"), "{said}");
        Ok(())
    }
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let programs = program().with_file_name("");
    let out = std::path::absolute(folder.join("packages"))?;
    let packages = step("make the packages", || dist::make(&programs, &out))?;
    let outside = Outside::new()?;
    let mut seconds = Vec::new();
    let untar = "mkdir local; tar -C local --strip-components=1 -xf \"$0\"";
    for (package, unpack, prefix, installed) in [
        (&packages.tarball, untar, "local", "/usr/local"),
        (&packages.deb, "dpkg-deb -x \"$0\" deb", "deb/usr", "/usr"),
    ] {
        step(&format!("use what is installed in {installed}"), || {
            let began = Instant::now();
            expected(outside.shell(prefix, unpack).arg(package))?;
            let first_io = isolated(|| outside.check_programs(prefix, folder))?;
            seconds.push((first_io - began).as_secs_f64());
            outside.check_files(prefix, installed)
        })?;
    }
    step("needrestart leaves the node alone", || {
        // needrestart evaluates the file as Perl, and looks for a pattern that matches the unit.
        let line = r#"conffile=$(dpkg-deb --info "$0" conffiles)
            test "$conffile" = /etc/needrestart/conf.d/hedgerow.conf
            cmp "deb$conffile" local/share/hedgerow/needrestart.conf
            perl -e 'do shift; %rules = %{$nrconf{override_rc}};
                exit !grep { "hedgerow.service" =~ $_ && !$rules{$_} } keys %rules
                ' "./deb$conffile""#;
        expected(outside.shell("deb/usr", line).arg(&packages.deb)).map(drop)
    })?;
    step("rpm installs the Debian package's files", || {
        let rpm = release::rpm::make(&packages.deb, &out)?;
        expected(outside.shell("deb/usr", RPM).arg(rpm)).map(drop)
    })?;
    step("apt takes only signed and unchanged packages", || {
        let script = repository::root().join("tests/packages/apt.sh");
        let mut shell = outside.shell("deb/usr", r#"bash "$0" "$@""#);
        expected(shell.args([&script, &std::env::current_exe()?, &out])).map(drop)
    })?;
    step("the nodes of the compose file form a cluster", || {
        isolated(|| compose(folder))
    })?;
    Ok(format!(
        "first I/O {:.1} s after unpacking the tarball, {:.1} s after the Debian package",
        seconds[0], seconds[1]
    ))
}

/// Runs the compose file's scripts and configurations at their addresses, without containers.
fn compose(folder: &Path) -> anyhow::Result<()> {
    let read =
        |name: &str| fs::read_to_string(repository::root().join("packaging/container").join(name));
    let file = read("compose.yaml")?;
    let (shared, services) = file.split_once("\nservices:").context("no services")?;
    let builds = [shared, services].map(|part| part.matches("build:").count());
    ensure!(builds == [0, 1], "more than one service builds the image");
    let folder = std::path::absolute(folder)?;
    // Puts folders in the place of the mounts of the service `name`.
    let mounted = |text: &str, name: &str| {
        let own = folder.join(name).display().to_string();
        text.replace("/keys/", &format!("{}/keys/", folder.display()))
            .replace("/var/lib/hedgerow", &own)
            .replace("/etc/hedgerow/node.toml", &format!("{own}.toml"))
    };
    let entrypoint = |part: &str, name: &str| {
        fs::create_dir_all(folder.join(name))?;
        let mut shell = Command::new("sh");
        shell.args(["-euc", &mounted(&first_script(part)?, name)]);
        shell.env("PATH", path_with(&program())?);
        anyhow::Ok(shell)
    };
    let mut keys = Vec::new();
    for _ in 0..2 {
        expected(&mut entrypoint(services, "keys")?)?;
        keys.push(fs::read(folder.join("keys/cluster/master.keys"))?);
    }
    ensure!(keys[0] == keys[1], "a second start replaces the keys");
    let mut nodes = Vec::new();
    for number in 1..=3 {
        let address = format!("172.28.0.1{number}/32");
        expected(Command::new("ip").args(["address", "add", &address, "dev", "lo"]))?;
        let (name, config) = (format!("node-{number}"), format!("node-{number}.toml"));
        fs::write(folder.join(&config), mounted(&read(&config)?, &name))?;
        nodes.push(Log::new(&folder, &name)?.start(&name, &mut entrypoint(shared, &name)?)?);
    }
    for node in &mut nodes {
        node.wait_line("serving node", START_TIMEOUT)?;
    }
    let credential = format!("--credential={}/node-1/tls/node.pem", folder.display());
    let ask = |line: &[&str]| ask_node("172.28.0.11:7100", &[line, &[&credential]].concat());
    wait_for(|| ask(&["status"]), |status| whole(status, nodes.len()))?;
    let stranger = ask_node("172.28.0.11:7100", &["status"]).err();
    let refusal = format!("{:#}", stranger.context("plaintext is accepted")?);
    ensure!(refusal.contains("unauthenticated"), "{refusal}");
    let mut curl = Command::new("curl");
    curl.args(["-fsS", "https://127.0.0.1:7480/readyz"]);
    curl.args(["--connect-to", "::172.28.0.11:", "--cacert"]);
    expected(curl.arg(folder.join("keys/cluster/ca.pem")))?;
    ask(&["disk", "create", "db", "1GiB", "--allow-ip=172.28.0.0/24"])?;
    qemu::io(
        "nbd://172.28.0.12/db",
        &["write -P 7 0 4k", "read -P 7 0 4k"],
    )
}

/// The first literal block of `yaml`.
fn first_script(yaml: &str) -> anyhow::Result<String> {
    let (_, rest) = yaml.split_once("- |\n").context("no script")?;
    let indentation = &rest[..rest.len() - rest.trim_start().len()];
    let lines = rest.lines().map_while(|it| it.strip_prefix(indentation));
    Ok(Vec::from_iter(lines).join("\n"))
}

/// `cargo xtask git-install`.
#[derive(Debug, clap::Args)]
pub(crate) struct GitOptions {
    /// Cargo's profile
    #[arg(long, default_value = "release")]
    profile: String,
    /// Build there, reusing its libraries and replacing its programs [default: target/git-install]
    #[arg(long, value_name = "FOLDER")]
    target_dir: Option<PathBuf>,
}

/// Installs the last commit with the manual's command, and uses it.
pub(crate) fn from_git(options: &GitOptions) -> anyhow::Result<()> {
    let outside = Outside::new()?;
    let target = options.target_dir.clone();
    let target = target.unwrap_or_else(|| repository::target().join("git-install"));
    let mut cargo = Command::new(repository::cargo().get_program());
    cargo
        .current_dir(outside.0.path())
        .env("RUSTFLAGS", "--cfg madsim");
    cargo.args(["install", "--locked", "--root", "cargo", "--git"]);
    cargo.arg(format!("file://{}", repository::root().display()));
    cargo.args(["--profile", &options.profile, "--target-dir"]);
    shown(cargo.arg(std::path::absolute(target)?).args(dist::PACKAGES))?;
    step("use what cargo installed", || {
        outside.check_programs("cargo", outside.0.path()).map(drop)
    })
}
