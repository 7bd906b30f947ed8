//! `cargo xtask trained`: the simulator, optimised by what it does when it runs seeds.
//!
//! Built twice in the profile for sweeps: once so that it counts what it runs, and, when it has run some
//! seeds and an idle cluster, once more by these counts. Where LLVM's BOLT is installed it then lays the
//! program out anew, so that what runs together stands together: no single function takes much of a run, and
//! the processor waits for code more than for anything else. Two builds of minutes.
//!
//! Invariant: no program is handed out whose traces of the training seeds differ from those of the first build.
//!
//! Does not: serve a release of the product, whose load is another.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};

use crate::mutants::source;
use crate::repository;
use crate::run::{expected, shown};

/// The seeds that it is trained with.
const SEEDS: &str = "0..40";

/// Seeds whose branches are counted for the layout.
const LAYOUT_SEEDS: std::ops::Range<u64> = 0..8;
/// What the layout changes.
const LAYOUT: [&str; 6] = [
    "-reorder-blocks=ext-tsp",
    "-reorder-functions=cdsort",
    "-split-functions",
    "-split-all-cold",
    "-split-eh",
    "-icf=1",
];
/// Versions of BOLT that distributions install side by side and that know these words.
const BOLT_OLDEST: u32 = 18;
const BOLT_NEWEST: u32 = 40;

/// What cargo's configuration sets, which flags in the environment replace; and the program never leaves
/// the machine that trained it.
const FLAGS: &str = "--cfg madsim -Ctarget-cpu=native";

/// `cargo xtask trained`.
pub(crate) fn command() -> anyhow::Result<()> {
    let tool = merging_tool()?;
    let home = repository::target().join("trained");
    let counts = home.join("counts");
    if counts.exists() {
        std::fs::remove_dir_all(&counts).with_context(|| counts.display().to_string())?;
    }
    std::fs::create_dir_all(&counts).with_context(|| counts.display().to_string())?;
    let counting = format!("-Cprofile-generate={}", counts.display());
    let first = build(&home.join("counting"), &counting)?;
    shown(Command::new(&first).args(["sweep", "--no-html", "--seeds", SEEDS]))?;
    let idle = repository::root().join("sim/measures/idle.json");
    shown(Command::new(&first).arg("replay").arg(idle))?;
    let profile = home.join("counts.profdata");
    shown(
        Command::new(tool)
            .args(["merge", "-o"])
            .args([&profile, &counts]),
    )?;
    // Relocations let the program be laid out anew.
    let using = format!(
        "-Cprofile-use={} -Clink-arg=-Wl,--emit-relocs",
        profile.display()
    );
    let built = build(&home.join("using"), &using)?;
    let laid_out = match layout_tools() {
        Some(tools) => lay_out(&home, &built, &tools)?,
        None => {
            println!(
                "trained: no llvm-bolt here (package bolt-19): a seventh slower than it could be"
            );
            built
        }
    };
    let mut compare = Command::new(&laid_out);
    compare.args(["determinism", "--seeds", SEEDS, "--against"]);
    shown(compare.arg(&first)).context("trained: optimised, the program behaves differently")?;
    // Under another name first: a sweep may be running the present one.
    let (path, new) = (home.join("hedgerow-sim"), home.join("hedgerow-sim.new"));
    std::fs::copy(&laid_out, &new).with_context(|| laid_out.display().to_string())?;
    std::fs::rename(&new, &path)?;
    println!("trained: {}", path.display());
    Ok(())
}

/// BOLT, and what brings its counts together.
struct LayoutTools {
    bolt: PathBuf,
    merge: PathBuf,
}

/// The newest that is installed. By its real path: it looks for its own library beside that.
fn layout_tools() -> Option<LayoutTools> {
    let folders = std::env::var_os("PATH")?;
    let find = |name: &str| {
        let mut paths = std::env::split_paths(&folders).map(|folder| folder.join(name));
        paths.find_map(|path| path.canonicalize().ok())
    };
    let versions = (BOLT_OLDEST..=BOLT_NEWEST).rev();
    let suffixes =
        std::iter::once(String::new()).chain(versions.map(|number| format!("-{number}")));
    suffixes.into_iter().find_map(|suffix| {
        Some(LayoutTools {
            bolt: find(&format!("llvm-bolt{suffix}"))?,
            merge: find(&format!("merge-fdata{suffix}"))?,
        })
    })
}

/// Has the program count its branches, and puts what runs together next to each other.
fn lay_out(home: &Path, built: &Path, tools: &LayoutTools) -> anyhow::Result<PathBuf> {
    let folder = home.join("layout");
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| folder.display().to_string())?;
    }
    std::fs::create_dir_all(&folder)?;
    let (counting, counts) = (folder.join("counting"), folder.join("counts"));
    shown(
        Command::new(&tools.bolt)
            .arg(built)
            .args(["-instrument", "--instrumentation-file-append-pid", "-o"])
            .arg(&counting)
            .arg(format!("--instrumentation-file={}", counts.display())),
    )?;
    for seed in LAYOUT_SEEDS {
        shown(Command::new(&counting).args(["run", "--seed", &seed.to_string()]))?;
    }
    let mut merge = Command::new(&tools.merge);
    for entry in std::fs::read_dir(&folder)? {
        let path = entry?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "fdata")
        {
            merge.arg(path);
        }
    }
    shown(merge.arg("-o").arg(&counts))?;
    let laid_out = folder.join("hedgerow-sim");
    shown(
        Command::new(&tools.bolt)
            .arg(built)
            .arg(format!("-data={}", counts.display()))
            .args(LAYOUT)
            .arg("-o")
            .arg(&laid_out),
    )?;
    Ok(laid_out)
}

/// The program that brings counts together, of the compiler's own version.
fn merging_tool() -> anyhow::Result<PathBuf> {
    let compiler = || Command::new("rustc");
    let root = expected(compiler().args(["--print", "sysroot"]))?;
    let about = expected(compiler().arg("-vV"))?;
    let host = about.lines().find_map(|line| line.strip_prefix("host: "));
    let host = host.context("rustc -vV names no host")?;
    let tools = Path::new(root.trim()).join("lib/rustlib").join(host);
    let tool = tools.join("bin/llvm-profdata");
    if !tool.exists() {
        bail!("trained: the compiler's tools are missing: run `rustup component add llvm-tools`");
    }
    Ok(tool)
}

/// Builds the simulator in a folder of its own.
fn build(folder: &Path, flag: &str) -> anyhow::Result<PathBuf> {
    let mut cargo = repository::cargo();
    // By these a campaign knows the program, also one of changes that are not committed.
    if let Ok(sources) = source() {
        cargo.env("HEDGEROW_SOURCES", sources);
    }
    cargo
        .env("RUSTFLAGS", format!("{FLAGS} {flag}"))
        .args(["build", "--profile", "sweep", "-p", "hedgerow-sim"])
        .arg("--target-dir")
        .arg(folder);
    shown(&mut cargo)?;
    Ok(folder.join("sweep/hedgerow-sim"))
}
