//! The programs of the machine that the steps need: found, installed through apt, or asked for.
//!
//! Invariants: a step never finds one of these missing. As root on a machine with apt what lacks
//! is installed; elsewhere the run ends here and says what to install. No installation starts or
//! enables a system service.

use std::ffi::OsString;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};

use super::{Tally, Tool};
use crate::run::{collected, expected, is_root, set_up, typed};
use crate::{namespace, repository};

/// Seconds that apt waits while another process holds its lock.
const APT_LOCK_SECONDS: u32 = 400;

/// The output of apt and micromamba, in the target folder.
const LOG: &str = "set-up.log";
const UPDATING: &str = "updating apt's package lists";
/// Lines of that log in the message of a failure.
const REPORTED_LINES: usize = 20;
/// What packages' scripts call to enable and start their services.
const SERVICE_TOOLS: [&str; 4] = [
    "deb-systemd-helper",
    "deb-systemd-invoke",
    "invoke-rc.d",
    "update-rc.d",
];

/// (program, Debian package that has it).
const PROGRAMS: &[(&str, &str)] = &[
    ("git", "git"),
    ("timeout", "coreutils"),
    // They unpack the fixture of the end-to-end test `old-store`.
    ("tar", "tar"),
    ("xz", "xz-utils"),
    ("mke2fs", "e2fsprogs"),
    ("e2fsck", "e2fsprogs"),
    ("debugfs", "e2fsprogs"),
    ("losetup", "mount"),
    ("mount", "mount"),
    ("qemu-img", QEMU),
    ("qemu-io", QEMU),
    ("nbdfuse", "libnbd-bin"),
    ("iscsi-test-cu", "libiscsi-bin"),
    ("iscsi-inq", "libiscsi-bin"),
    ("nbdinfo", "libnbd-bin"),
    ("nbdcopy", "libnbd-bin"),
    ("nfs-cp", "libnfs-utils"),
    ("fio", "fio"),
    // Clients of the API, its metrics and its web UI.
    ("curl", "curl"),
    ("openssl", "openssl"),
    ("chromium", "chromium"),
    // Clients of S3, and what compares the trees that they copy.
    ("rclone", "rclone"),
    ("restic", "restic"),
    ("diff", "diffutils"),
    // Cables, partitions and hanging drives.
    ("fsfreeze", "util-linux"),
    ("ip", "iproute2"),
    ("nft", "nftables"),
    // The servers of the runbooks, and their package.
    ("systemctl", "systemd"),
    ("sudo", "sudo"),
    ("ssh", "openssh-client"),
    ("sshd", "openssh-server"),
    ("pgrep", "procps"),
    ("jq", "jq"),
    ("strip", "binutils"),
    ("dpkg-shlibdeps", "dpkg-dev"),
    // The linter of the Proxmox VE plug-in.
    ("perlcritic", "libperl-critic-perl"),
];

pub(crate) const QEMU: &str = "qemu-utils";
/// qemu's iSCSI and NFS drivers. They load only into a qemu of exactly their own version.
pub(crate) const QEMU_DRIVERS: &str = "qemu-block-extra";

/// Process tests mount file systems and create networks. Said now, not after the build.
pub(super) fn check_user(is_root: bool, skipped: &[&str]) -> anyhow::Result<()> {
    if !is_root && !skipped.contains(&"e2e") {
        bail!("the step e2e mounts a file system: run this as root, or leave it out: --skip e2e");
    }
    Ok(())
}

/// Finds what is missing and installs it; returns the number of programs that are there.
/// Unless `is_strict`, a program from conda-forge may stay missing.
pub(super) fn install(is_strict: bool) -> anyhow::Result<Tally> {
    let lacking = Tool::ALL.into_iter().find(|tool| !tool.is_available());
    if let Some(tool) = lacking.filter(|_| is_strict) {
        bail!("with CI set no test is left out, and {}", tool.advice());
    }
    let missing = missing();
    if !missing.is_empty() {
        ensure!(can_install(), advice(&missing));
        installing(install_with_apt)?;
    }
    promtool()?;
    for tool in Tool::ALL.into_iter().filter(|tool| tool.is_available()) {
        tool.path()?;
    }
    if Tool::Node.is_available() {
        crate::e2e::ui::install()?;
    }
    object_clients()?;
    virtual_environment("api")?;
    virtual_environment("applications")?;
    virtual_environment("cinder")?;
    virtual_environment("kmip")?;
    Ok(Tally::passed(PROGRAMS.len()))
}

/// Runs an installation with access to the network, and never beside another, also of another
/// process. Its failure is one of set-up. Not reentrant.
pub(crate) fn installing<T: Send>(
    install: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<T> {
    std::fs::create_dir_all(repository::target())?;
    let lock = File::create(repository::target().join("set-up.lock"))?;
    lock.lock()?;
    let result = set_up("an installation", || namespace::outside(install));
    // A child that another thread has just forked may still share the descriptor.
    lock.unlock()?;
    result
}

/// Runs an installer with its output in [`LOG`], and prints only `activity`.
pub(super) fn logged(activity: &str, command: &mut Command) -> anyhow::Result<()> {
    std::fs::create_dir_all(repository::target())?;
    let (path, line) = (repository::target().join(LOG), typed(command));
    eprintln!("{activity}; see {}", path.display());
    let mut log = File::options().create(true).append(true).open(&path)?;
    writeln!(log, "$ {line}")?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?);
    let status = command.stderr(log).status().context(line.clone())?;
    if !status.success() {
        let text = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
        let lines = Vec::from_iter(text.lines());
        let end = lines[lines.len().saturating_sub(REPORTED_LINES)..].join("\n");
        bail!("{line}: {status}\n{end}");
    }
    Ok(())
}

/// Checks metrics and alerting rules. Debian 12 has it in the package of the server.
pub(crate) fn promtool() -> anyhow::Result<PathBuf> {
    unpacked("promtool", &["promtool", "prometheus"])
}

/// A known system for the fault tests, and the store of kube-apiserver.
pub(crate) fn etcd() -> anyhow::Result<PathBuf> {
    unpacked("etcd", &["etcd-server"])
}

/// A program from the first of these packages that apt has. Each is a server's, and so is unpacked
/// below the target folder instead of installed.
fn unpacked(program: &str, packages: &[&str]) -> anyhow::Result<PathBuf> {
    let folder = repository::target().join(format!("debian-{program}"));
    let own = folder.join("root/usr/bin").join(program);
    installing(|| {
        if let Some(path) = find(program).or(own.is_file().then(|| own.clone())) {
            return Ok(path);
        }
        if !can_install() {
            bail!(
                "put {program} in PATH: Debian has it in {}",
                packages.join(" or ")
            );
        }
        logged(UPDATING, apt()?.arg("update"))?;
        let is_offered = |package: &&&str| {
            let offers = expected(Command::new("apt-cache").args(["madison", package]));
            offers.is_ok_and(|offers| offers.contains(" Packages"))
        };
        let package = packages.iter().find(is_offered);
        let package = package.with_context(|| format!("apt has none of {packages:?}"))?;
        // Only a complete directory gets the name `root`.
        let script =
            r#"rm -rf ./* && apt-get download "$0" && dpkg-deb -x ./*.deb new && mv new root"#;
        std::fs::create_dir_all(&folder)?;
        let mut shell = Command::new("sh");
        logged(
            &format!("unpacking {package}"),
            shell.args(["-c", script, package]).current_dir(&folder),
        )?;
        Ok(own.clone())
    })
}

/// `PATH`, with the directory of `program` first.
pub(crate) fn path_with(program: &Path) -> anyhow::Result<OsString> {
    let others = std::env::var_os("PATH").unwrap_or_default();
    let first = program.parent().map(Path::to_owned).into_iter();
    Ok(std::env::join_paths(
        first.chain(std::env::split_paths(&others)),
    )?)
}

/// The interpreter of a virtual environment with boto3, aws-cli, python-swiftclient and pytest.
pub(crate) fn object_clients() -> anyhow::Result<PathBuf> {
    virtual_environment("s3")
}

/// The interpreter of a virtual environment with the packages that `tests/NAME/requirements.txt`
/// pins, installed when they change.
pub(crate) fn virtual_environment(name: &str) -> anyhow::Result<PathBuf> {
    installing(|| {
        let venv = repository::target().join(format!("venv-{name}"));
        let (python, installed) = (venv.join("bin/python"), venv.join("requirements.txt"));
        let wanted = repository::root().join(format!("tests/{name}/requirements.txt"));
        if !python.exists() || std::fs::read(&installed).ok() != Some(std::fs::read(&wanted)?) {
            eprintln!("installing the Python packages of tests/{name}");
            expected(
                Command::new("python3")
                    .args(["-m", "venv", "--clear"])
                    .arg(&venv),
            )?;
            let install = ["-m", "pip", "install", "--quiet", "--no-compile", "-r"];
            expected(Command::new(&python).args(install).arg(&wanted))?;
            std::fs::copy(&wanted, &installed)?;
        }
        Ok(python)
    })
}

fn install_with_apt() -> anyhow::Result<()> {
    logged(UPDATING, apt()?.arg("update"))?;
    install_plain()?;
    if missing()
        .iter()
        .any(|package| [QEMU, QEMU_DRIVERS].contains(package))
    {
        install_qemu()?;
    }
    let left = missing();
    if !left.is_empty() {
        bail!("apt installed what it had, and yet: {}", advice(&left));
    }
    Ok(())
}

/// Fails, naming what to install, unless these (program, package) are there.
/// Installs nothing, since some packages that the benchmark uses start services of their own.
pub(crate) fn require(programs: &[(&str, &str)]) -> anyhow::Result<()> {
    let lacking = programs.iter().filter(|(program, _)| !installed(program));
    let mut packages: Vec<&str> = lacking.map(|(_, package)| *package).collect();
    packages.dedup();
    if !packages.is_empty() {
        bail!("install these packages first: {}", packages.join(" "));
    }
    Ok(())
}

/// Installs those of these packages that are missing, for a test that few runs include.
pub(crate) fn install_packages(packages: &[&str]) -> anyhow::Result<()> {
    installing(|| {
        if collected(Command::new("dpkg").arg("--status").args(packages))?
            .status
            .success()
        {
            return Ok(());
        }
        if !can_install() {
            bail!("{}", advice(packages));
        }
        logged(UPDATING, apt()?.arg("update"))?;
        apt_install(packages)
    })
}

/// The packages that lack, each once.
fn missing() -> Vec<&'static str> {
    let mut packages: Vec<&str> = PROGRAMS
        .iter()
        .filter(|(program, _)| !installed(program))
        .map(|(_, package)| *package)
        .collect();
    if !qemu_speaks_iscsi() {
        packages.push(QEMU_DRIVERS);
    }
    // Debian's `python3` can make no virtual environment without this package.
    let venv = collected(Command::new("python3").args(["-c", "import ensurepip"]));
    if !venv.is_ok_and(|finished| finished.status.success()) {
        packages.push("python3-venv");
    }
    packages.sort_unstable();
    packages.dedup();
    packages
}

fn advice(packages: &[&str]) -> String {
    let mut text = format!("install these packages first: {}", packages.join(" "));
    if packages.contains(&QEMU_DRIVERS) {
        text.push_str(" (qemu-block-extra of exactly the version of qemu-utils)");
    }
    text.push_str("; on Debian and Ubuntu this command does it by itself when root");
    text
}

/// In PATH or one of the usual folders; users that are not root often lack the sbin folders.
pub(super) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let usual = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"].map(PathBuf::from);
    let folders = std::env::split_paths(&path).chain(usual);
    folders
        .map(|folder| folder.join(program))
        .find(|path| path.is_file())
}

fn installed(program: &str) -> bool {
    find(program).is_some()
}

/// Asks qemu itself, with an address where nobody listens: the error tells whether it has a driver.
fn qemu_speaks_iscsi() -> bool {
    let url = "iscsi://127.0.0.1:1/iqn.2026-11.org.example:none/0";
    let mut command = Command::new("qemu-img");
    let asked = collected(command.args(["info", "-f", "raw", url]));
    asked.is_ok_and(|answer| speaks_iscsi(&answer.text))
}

fn speaks_iscsi(answer: &str) -> bool {
    !answer.contains("Unknown protocol") && answer.contains("iSCSI")
}

fn can_install() -> bool {
    installed("apt-get") && is_root().is_ok_and(|is_root| is_root)
}

/// apt-get, whose packages' scripts find programs that do nothing in the place of [`SERVICE_TOOLS`].
fn apt() -> anyhow::Result<Command> {
    let stand_ins = repository::target().join("no-services");
    std::fs::create_dir_all(&stand_ins)?;
    for link in SERVICE_TOOLS.map(|tool| stand_ins.join(tool)) {
        if !link.exists() {
            std::os::unix::fs::symlink("/bin/true", link)?;
        }
    }
    let path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", stand_ins.display());
    let mut command = Command::new("apt-get");
    command.env("DEBIAN_FRONTEND", "noninteractive");
    command.args(["-q", "-o", &format!("DPkg::Path={path}")]);
    command.args(["-o", &format!("DPkg::Lock::Timeout={APT_LOCK_SECONDS}")]);
    Ok(command)
}

fn apt_install(packages: &[&str]) -> anyhow::Result<()> {
    let mut apt = apt()?;
    apt.args(["install", "-y", "--no-install-recommends"]);
    logged(
        &format!("installing {}", packages.join(" ")),
        apt.args(packages),
    )
}

fn install_plain() -> anyhow::Result<()> {
    let plain: Vec<&str> = missing()
        .into_iter()
        .filter(|package| ![QEMU, QEMU_DRIVERS].contains(package))
        .collect();
    if plain.is_empty() {
        return Ok(());
    }
    apt_install(&plain)
}

/// Both packages in one version, out of one suite; the version that is installed already if any.
fn install_qemu() -> anyhow::Result<()> {
    let mut query = Command::new("dpkg-query");
    let known = collected(query.args(["-W", "-f", "${Version}", QEMU]))?;
    let known = known.status.success().then(|| known.text.trim().to_owned());
    let mut sources = None;
    let mut found = offered(sources.as_deref(), known.as_deref())?;
    if found.is_none() {
        // An image may hold a qemu of the backports without naming these among its sources.
        sources = Some(sources_with_backports()?);
        logged(
            UPDATING,
            with_sources(&mut apt()?, sources.as_deref()).arg("update"),
        )?;
        found = offered(sources.as_deref(), known.as_deref())?;
    }
    let Some((version, suite)) = found else {
        bail!(
            "no version of {QEMU_DRIVERS} fits {QEMU} {}",
            known.unwrap_or_default()
        );
    };
    let both = [
        format!("{QEMU}={version}"),
        format!("{QEMU_DRIVERS}={version}"),
    ];
    let install = [
        "install",
        "-y",
        "--no-install-recommends",
        "--allow-downgrades",
    ];
    let both = if known.as_deref() == Some(version.as_str()) {
        &both[1..]
    } else {
        &both
    };
    let mut command = apt()?;
    with_sources(&mut command, sources.as_deref()).args(install);
    logged(
        "installing qemu's drivers",
        command.args(["-t", &suite]).args(both),
    )
}

/// Lets apt read `list` in the place of its main list; the lists in its folder count all the same.
fn with_sources<'a>(command: &'a mut Command, list: Option<&Path>) -> &'a mut Command {
    match list {
        Some(list) => command.args(["-o", &format!("Dir::Etc::sourcelist={}", list.display())]),
        None => command,
    }
}

/// What the sources offer of both packages.
fn offered(list: Option<&Path>, known: Option<&str>) -> anyhow::Result<Option<(String, String)>> {
    let madison = |package: &str| {
        let mut command = Command::new("apt-cache");
        expected(with_sources(&mut command, list).args(["madison", package]))
    };
    Ok(same_version(
        &madison(QEMU)?,
        &madison(QEMU_DRIVERS)?,
        known,
    ))
}

/// The main list of the machine and the backports of its release, from the mirror that it uses.
fn sources_with_backports() -> anyhow::Result<PathBuf> {
    let release = std::fs::read_to_string("/etc/os-release")?;
    let offers = expected(Command::new("apt-cache").args(["madison", QEMU_DRIVERS]))?;
    let Some(backports) = backports_of(&release, &offers) else {
        bail!("apt names no mirror of this release: install {QEMU_DRIVERS} by hand");
    };
    let main = std::fs::read_to_string("/etc/apt/sources.list").unwrap_or_default();
    let list = repository::target().join("apt-sources.list");
    std::fs::create_dir_all(repository::target())?;
    std::fs::write(&list, format!("{main}\n{backports}\n"))?;
    Ok(list)
}

/// The source line of a release's backports, on the mirror from which `offers` has the release.
fn backports_of(os_release: &str, offers: &str) -> Option<String> {
    let name = os_release
        .lines()
        .find_map(|line| line.strip_prefix("VERSION_CODENAME="))?
        .trim_matches('"');
    let mirror = offers.lines().find_map(|line| {
        let mut words = line.split('|').nth(2)?.split_whitespace();
        let mirror = words.next()?;
        (words.next()? == format!("{name}/main")).then_some(mirror)
    })?;
    Some(format!("deb {mirror} {name}-backports main"))
}

/// The first version that both packages are offered in, with its suite. Lines are
/// `qemu-utils | 1:7.2+dfsg-7 | http://deb.debian.org/debian bookworm/main amd64 Packages`.
fn same_version(tools: &str, drivers: &str, known: Option<&str>) -> Option<(String, String)> {
    let parse = |text: &str| -> Vec<(String, String)> {
        let lines = text.lines().filter_map(|line| {
            let mut columns = line.split('|').map(str::trim);
            let version = columns.nth(1)?.to_owned();
            let suite = columns
                .next()?
                .split_whitespace()
                .nth(1)?
                .split('/')
                .next()?;
            Some((version, suite.to_owned()))
        });
        lines.collect()
    };
    let tools = parse(tools);
    let fits = |version: &str| {
        known.is_none_or(|known| known == version)
            && (known.is_some() || tools.iter().any(|(offered, _)| offered == version))
    };
    parse(drivers)
        .into_iter()
        .find(|(version, _)| fits(version))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOOLS: &str = "\
qemu-utils | 1:10.0.2~bpo12+1 | http://deb.example.org/debian bookworm-backports/main amd64 Packages
qemu-utils | 1:7.2+deb12u18 | http://deb.example.org/debian bookworm/main amd64 Packages
";

    fn drivers() -> String {
        let newer = "qemu-block-extra | 1:10.1~bpo12+1 | http://deb.example.org/debian \
                     bookworm-backports/main amd64 Packages\n";
        format!("{newer}{}", TOOLS.replace("qemu-utils", "qemu-block-extra"))
    }

    #[test]
    fn the_driver_has_the_version_of_the_installed_tools() {
        let chosen = same_version(TOOLS, &drivers(), Some("1:7.2+deb12u18"));
        assert_eq!(chosen, Some(("1:7.2+deb12u18".into(), "bookworm".into())));
    }

    #[test]
    fn a_machine_without_either_gets_the_newest_common_version() {
        let chosen = same_version(TOOLS, &drivers(), None);
        assert_eq!(
            chosen,
            Some(("1:10.0.2~bpo12+1".into(), "bookworm-backports".into()))
        );
        assert_eq!(same_version(TOOLS, "", None), None);
    }

    #[test]
    fn backports_come_from_the_mirror_of_the_release() {
        let release = "PRETTY_NAME=\"Debian\"\nVERSION_CODENAME=bookworm\n";
        let offers = "\
qemu-block-extra | 1:7.2-2 | http://security.example.org/debian-security bookworm-security/main amd64 Packages
qemu-block-extra | 1:7.2-1 | http://deb.example.org/debian bookworm/main amd64 Packages
";
        assert_eq!(
            backports_of(release, offers).as_deref(),
            Some("deb http://deb.example.org/debian bookworm-backports main")
        );
        assert_eq!(backports_of(release, ""), None);
        assert_eq!(backports_of("ID=debian\n", offers), None);
    }

    #[test]
    fn qemu_tells_whether_it_has_the_driver() {
        assert!(!speaks_iscsi(
            "qemu-img: Could not open 'iscsi://...': Unknown protocol 'iscsi'"
        ));
        assert!(speaks_iscsi(
            "iSCSI: Failed to connect to LUN : connect failed"
        ));
        assert!(!speaks_iscsi("sh: qemu-img: not found"));
    }

    #[test]
    fn every_program_that_a_step_runs_is_seen_to() {
        for step in ["qemu-img", "losetup", "iscsi-test-cu", "nft"] {
            let found = PROGRAMS.iter().any(|(program, _)| *program == step);
            assert!(found, "{step}");
        }
    }

    #[test]
    fn advice_names_every_package() {
        let text = advice(&["libiscsi-bin", QEMU_DRIVERS]);
        assert!(text.contains("libiscsi-bin qemu-block-extra") && text.contains("exactly"));
    }
}
