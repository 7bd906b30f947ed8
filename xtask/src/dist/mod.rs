//! `cargo xtask dist`: a tarball for `/usr/local` and a Debian package, with the same files.
//! The Proxmox VE plug-in has a Debian package of its own.
//!
//! Invariant: each package of the workspace is built by its own cargo command. Built together, the
//! simulator's feature `mutants` would be turned on in the node.

mod generator;
mod links;
mod manual;
pub(crate) mod proxmox;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::ci::packages::require;
use crate::repository;
use crate::run::{expected, shown};

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The workspace's packages that have programs for users.
pub(crate) const PACKAGES: [&str; 3] = ["hedgerow", "hedgerow-sim", "hedgerow-volumes"];
pub(crate) const PROGRAMS: [&str; 4] = [
    "hedgerow",
    "hedgerow-sim",
    "hedgerow-docker",
    "hedgerow-csi",
];

const NEEDRESTART_SOURCE: &str = "packaging/needrestart.conf";
/// Where the Debian package installs that file. needrestart reads no directory below `/usr`.
const NEEDRESTART_CONFFILE: &str = "etc/needrestart/conf.d/hedgerow.conf";

/// The installed manual, below the prefix.
const MANUAL: &str = "share/doc/hedgerow/";

/// (a file or folder of the repository, its place below the prefix).
const COPIED: &[(&str, &str)] = &[
    ("packaging/sysusers.conf", "lib/sysusers.d/hedgerow.conf"),
    ("packaging/tmpfiles.conf", "lib/tmpfiles.d/hedgerow.conf"),
    ("packaging/collect-smart", "lib/hedgerow/collect-smart"),
    ("packaging/server-hook", "lib/hedgerow/server-hook"),
    (NEEDRESTART_SOURCE, "share/hedgerow/needrestart.conf"),
    ("LICENSE", "share/doc/hedgerow/copyright"),
    ("CHANGELOG.md", "share/doc/hedgerow/CHANGELOG.md"),
    ("README.md", "share/doc/hedgerow/README.md"),
    ("SECURITY.md", "share/doc/hedgerow/SECURITY.md"),
    ("ARCHITECTURE.md", "share/doc/hedgerow/ARCHITECTURE.md"),
    ("CONTRIBUTING.md", "share/doc/hedgerow/CONTRIBUTING.md"),
    ("LICENSE", "share/doc/hedgerow/LICENSE"),
    ("docs/", "share/doc/hedgerow/docs/"),
    ("integrations/ansible/", "share/hedgerow/ansible/"),
    ("integrations/cinder/", "share/hedgerow/cinder/"),
    ("integrations/monitoring/", "share/hedgerow/monitoring/"),
    (
        "integrations/volumes/multipath.conf",
        "share/hedgerow/multipath.conf",
    ),
    ("integrations/vsphere/", "share/hedgerow/vsphere/"),
];

/// `release` with link-time optimisation. Its folder is not `target/dist`, which gets the packages.
const PROFILE: &str = "lto";

/// `cargo xtask dist`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Package the programs in this folder, instead of building a release
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// Where to write the packages [default: target/dist]
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
}

pub(crate) struct Packages {
    pub(crate) tarball: PathBuf,
    pub(crate) deb: PathBuf,
    proxmox: PathBuf,
}

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    require_tools()?;
    let programs = options.programs.clone().map_or_else(build, Ok)?;
    let out = options.out.clone();
    let out = out.unwrap_or_else(|| repository::target().join("dist"));
    let packages = make(&programs, &out)?;
    for package in [packages.tarball, packages.deb, packages.proxmox] {
        println!("{}", package.display());
    }
    Ok(())
}

/// Builds the programs of the packages, and returns their folder.
pub(crate) fn build() -> anyhow::Result<PathBuf> {
    for package in PACKAGES {
        let build = ["build", "--profile", PROFILE, "--locked", "-p", package];
        shown(repository::cargo().args(build))?;
    }
    Ok(repository::target().join(PROFILE))
}

pub(crate) fn require_tools() -> anyhow::Result<()> {
    require(&[("strip", "binutils"), ("dpkg-shlibdeps", "dpkg-dev")])
}

/// Writes all packages, and their digests, to `out`.
pub(crate) fn make(programs: &Path, out: &Path) -> anyhow::Result<Packages> {
    require_tools()?;
    fs::create_dir_all(out).with_context(|| out.display().to_string())?;
    let out = out.canonicalize()?;
    let stage = out.join(".hedgerow-stage");
    if stage.exists() {
        fs::remove_dir_all(&stage)?;
    }
    let name = format!("hedgerow-{VERSION}-{}-linux", std::env::consts::ARCH);
    let (local, usr) = (stage.join(&name), stage.join("deb/usr"));
    eprintln!("-- stripping the programs, and writing their manual pages");
    stage_common(programs, &local)?;
    fs::create_dir_all(&usr)?;
    expected(Command::new("cp").arg("-alT").args([&local, &usr]))?;
    stage_for_prefix(&local, "/usr/local", "site-functions")?;
    let units = stage_for_prefix(&usr, "/usr", "vendor-completions")?;
    let architecture = stage_control(&stage, &units)?;
    expected(
        Command::new("chmod")
            .args(["-R", "u=rwX,go=rX,a-s"])
            .arg(&stage),
    )?;

    eprintln!("-- compressing");
    let (tarball, deb) = (
        format!("{name}.tar.gz"),
        format!("hedgerow_{VERSION}_{architecture}.deb"),
    );
    let packages = Packages {
        tarball: out.join(&tarball),
        deb: out.join(&deb),
        proxmox: proxmox::make(&out)?,
    };
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "-czf"]);
    expected(tar.arg(&packages.tarball).arg(name).current_dir(&stage))?;
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--root-owner-group", "-Zgzip", "-z6", "--build", "deb"]);
    expected(dpkg.arg(&packages.deb).current_dir(&stage))?;
    let mut sums = Command::new("sha256sum");
    sums.args([tarball, deb]).args(packages.proxmox.file_name());
    let sums = expected(sums.current_dir(&out))?;
    fs::write(out.join("SHA256SUMS"), sums)?;
    fs::remove_dir_all(stage)?;
    Ok(packages)
}

/// Writes a Debian package with only `program` and what the node needs, quickly, to `out`.
pub(crate) fn make_node_package(program: &Path, out: &Path) -> anyhow::Result<PathBuf> {
    require_tools()?;
    let stage = out.join(".hedgerow-stage");
    let usr = stage.join("deb/usr");
    fs::create_dir_all(usr.join("bin"))?;
    expected(
        Command::new("strip")
            .arg("-o")
            .args([&usr.join("bin/hedgerow"), program]),
    )?;
    for (from, to) in COPIED
        .iter()
        .filter(|(from, _)| from.starts_with("packaging/"))
    {
        write(&usr.join(to), fs::read(repository::root().join(from))?)?;
    }
    let units = stage_for_prefix(&usr, "/usr", "vendor-completions")?;
    let architecture = stage_control(&stage, &units)?;
    expected(
        Command::new("chmod")
            .args(["-R", "u=rwX,go=rX,a-s"])
            .arg(&stage),
    )?;
    let deb = out.join(format!("hedgerow_{VERSION}_{architecture}.deb"));
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--root-owner-group", "-Znone", "--build", "deb"]);
    expected(dpkg.arg(&deb).current_dir(&stage))?;
    fs::remove_dir_all(stage)?;
    Ok(deb)
}

fn write(path: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    fs::create_dir_all(path.parent().context("a file has a folder")?)?;
    fs::write(path, content).with_context(|| path.display().to_string())
}

fn stage_common(programs: &Path, prefix: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(prefix.join("bin"))?;
    for name in PROGRAMS {
        let (built, stripped) = (programs.join(name), prefix.join("bin").join(name));
        ensure!(built.is_file(), "{}: no such program", built.display());
        expected(Command::new("strip").arg("-o").args([&stripped, &built]))?;
        let help = |words: &[&str]| expected(Command::new(&stripped).args(words).arg("--help"));
        for (title, page) in manual::pages(name, VERSION, &help)? {
            write(&prefix.join(format!("share/man/man1/{title}.1")), page)?;
        }
    }
    expected(
        Command::new("gzip")
            .arg("-9nr")
            .arg(prefix.join("share/man")),
    )?;
    let root = repository::root();
    for file in repository::files(&root)? {
        for (from, to) in COPIED {
            if let Some(rest) = file.strip_prefix(from) {
                let mut content = fs::read(root.join(&file))?;
                if to.starts_with(MANUAL) && file.rsplit('.').next() == Some("md") {
                    content = links::within_manual(&file, str::from_utf8(&content)?).into();
                }
                write(&prefix.join(format!("{to}{rest}")), content)?;
            }
        }
    }
    Ok(())
}

/// Writes the files that depend on where they are installed. Returns the names of the units.
fn stage_for_prefix(stage: &Path, prefix: &str, zsh_folder: &str) -> anyhow::Result<Vec<String>> {
    for (shell, path) in [
        ("bash", "bash-completion/completions/hedgerow"),
        ("fish", "fish/vendor_completions.d/hedgerow.fish"),
        ("zsh", &format!("zsh/{zsh_folder}/_hedgerow")),
    ] {
        let mut hedgerow = Command::new(stage.join("bin/hedgerow"));
        let script = expected(hedgerow.args(["completions", shell]))?;
        write(&stage.join("share").join(path), script)?;
    }
    generator::stage(stage)?;
    let (root, mut units) = (repository::root(), Vec::new());
    for file in repository::files(&root)? {
        let is_ours = file.starts_with("packaging/") || file.starts_with("integrations/volumes/");
        if is_ours
            && matches!(
                file.rsplit('.').next(),
                Some("service" | "socket" | "timer")
            )
        {
            let name = file.rsplit('/').next().unwrap_or_default();
            let unit = fs::read_to_string(root.join(&file))?;
            let unit = unit.replace("/usr/bin/hedgerow", &format!("{prefix}/bin/hedgerow"));
            let unit = unit.replace("/usr/lib/hedgerow", &format!("{prefix}/lib/hedgerow"));
            write(&stage.join("lib/systemd/system").join(name), unit)?;
            units.push(name.to_owned());
        }
    }
    Ok(units)
}

/// Writes what only the Debian package has: its conffile, and the templates of `packaging/debian`.
/// Returns Debian's name of the architecture.
fn stage_control(stage: &Path, units: &[String]) -> anyhow::Result<String> {
    let run = |line: &str| {
        let output = expected(Command::new("sh").args(["-ec", line]).current_dir(stage))?;
        anyhow::Ok(output.lines().next().unwrap_or_default().to_owned())
    };
    let exemption = fs::read(repository::root().join(NEEDRESTART_SOURCE))?;
    write(&stage.join("deb").join(NEEDRESTART_CONFFILE), exemption)?;
    let conffiles = format!("/{NEEDRESTART_CONFFILE}\n");
    write(&stage.join("deb/DEBIAN/conffiles"), conffiles)?;
    // dpkg-shlibdeps wants to be run in a source package.
    write(&stage.join("debian/control"), "")?;
    let libraries = run("dpkg-shlibdeps -O deb/usr/bin/*")?;
    let libraries = libraries.strip_prefix("shlibs:Depends=");
    let architecture = run("dpkg --print-architecture")?;
    let kibibytes = run("du -sk --apparent-size deb | cut -f1")?;
    let values = [
        ("@VERSION@", VERSION),
        ("@ARCHITECTURE@", &architecture),
        ("@LIBRARIES@", libraries.context("dpkg-shlibdeps")?),
        ("@KIBIBYTES@", &kibibytes),
        ("@UNITS@", &units.join(" ")),
    ];
    for name in ["control", "postinst", "prerm", "postrm"] {
        let mut text = fs::read_to_string(repository::root().join("packaging/debian").join(name))?;
        for (mark, value) in values {
            text = text.replace(mark, value);
        }
        write(&stage.join("deb/DEBIAN").join(name), text)?;
    }
    run("cd deb; chmod +x DEBIAN/p*; find usr -type f -exec md5sum {} + > DEBIAN/md5sums")?;
    Ok(architecture)
}
