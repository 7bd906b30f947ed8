//! The checks of one server's configuration, and of the files and file systems that it names.
//!
//! Invariant: a finding quotes no value from a file.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hedgerow_env::{ByteCount, Env, WallTime};
use hedgerow_kms::Provider;
use hedgerow_protocol::{InspectionFinding as Finding, TlsMode};

use super::{broken, ownership, redact, warning};
use crate::api::{CertificateFiles, Https, is_loopback};
use crate::config_file::{self, NodeFile};
use crate::secret_file;

/// A drive that hangs must not hang the checks.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
const EXPIRY_WARNING_MS: u64 = 14 * 86_400_000;
const COPY_ON_WRITE: &str = "copies on write, so it can fill up although space is reserved";
const IN_MEMORY: &str = "loses everything at a reboot";
const REMOTE: &str = "is a network file system, which may not keep what was synced";
/// By their magic numbers in statfs(2).
const UNFIT_FILE_SYSTEMS: [(u32, &str, &str); 7] = [
    (0x2fc1_2fc1, "ZFS", COPY_ON_WRITE),
    (0x9123_683e, "Btrfs", COPY_ON_WRITE),
    (0x0102_1994, "tmpfs", IN_MEMORY),
    (0x8584_58f6, "ramfs", IN_MEMORY),
    (0x6969, "NFS", REMOTE),
    (0xfe53_4d42, "SMB", REMOTE),
    (0x794c_7630, "overlayfs", "goes with its container"),
];

/// Who runs the checks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checker {
    Node,
    /// The command line, whose account may lack permissions that the node has.
    Command,
}

/// `members` are the RPC addresses of the cluster's nodes, if they are known.
pub(super) async fn check(
    env: &Env,
    checker: Checker,
    config: PathBuf,
    members: Vec<String>,
) -> Vec<Finding> {
    let (now, shown) = (env.wall(), config.display().to_string());
    let checking = env.blocking("doctor", move || {
        match config_file::read_without_snitch(&config) {
            Ok(file) => all(&file, &members, now, checker),
            Err(error) => vec![unreadable(&error, checker)],
        }
    });
    env.timeout(CHECK_TIMEOUT, checking)
        .await
        .unwrap_or_else(|_| {
            let message = format!("a file or a pool that {shown} names does not answer");
            vec![broken(
                "file_systems",
                message,
                "look for a hung drive or mount in `dmesg`",
            )]
        })
}

fn unreadable(error: &anyhow::Error, checker: Checker) -> Finding {
    // The parser's further lines quote the file, and only then give the cause.
    let text = format!("{error:#}");
    let mut line = text.lines().next().unwrap_or_default().to_owned();
    if let Some(syntax) = error.downcast_ref::<toml::de::Error>() {
        line = format!("{line}: {}", syntax.message().replace('\n', "; "));
    }
    let message = redact::log(std::iter::once(line.as_str()));
    let message = message.trim_end();
    // The errors of files that the configuration names are only text.
    if checker == Checker::Command && hedgerow_node::is_access_denied(&line) {
        let cure = "this account cannot check it: run this as the node's user";
        return warning("configuration", message, cure);
    }
    broken(
        "configuration",
        message,
        "the node cannot start with it: correct it, or the permissions of the file that it names",
    )
}

fn all(file: &NodeFile, members: &[String], now: WallTime, checker: Checker) -> Vec<Finding> {
    let mut findings = [
        seeds(file, members),
        certificates(file, now),
        keys(file),
        pools(file),
        listeners(file),
    ]
    .concat();
    if let Ok(space) = rustix::fs::statvfs(&file.data_directory) {
        findings.extend(inodes(&file.data_directory, space.f_favail, space.f_files));
    }
    if checker == Checker::Command {
        findings.extend(ownership::check(file));
    }
    for finding in &mut findings {
        finding.message = format!("{}: {}", file.node.name, finding.message);
    }
    findings
}

fn seeds(file: &NodeFile, members: &[String]) -> Vec<Finding> {
    let node = &file.node;
    let others = Vec::from_iter(
        members
            .iter()
            .filter(|it| **it != node.advertise)
            .take(3)
            .cloned(),
    );
    let cure = format!("add {} to `seeds`", others.join(", "));
    let gone = Vec::from_iter(
        node.seeds
            .iter()
            .filter(|seed| !members.contains(seed))
            .cloned(),
    );
    if others.is_empty() {
        Vec::new()
    } else if node.seeds == [node.advertise.clone()] && file.tls.is_none() {
        let message = "it is its own only seed, so after losing its data directory it would found a new cluster";
        vec![warning("seeds", message, cure)]
    } else if gone.len() == node.seeds.len() {
        vec![warning(
            "seeds",
            "none of its seeds is a node of the cluster",
            cure,
        )]
    } else if !gone.is_empty() {
        let message = format!("no node of the cluster is at its seed {}", gone.join(", "));
        vec![warning(
            "seeds",
            message,
            "replace that in `seeds` by the address of a node",
        )]
    } else {
        Vec::new()
    }
}

fn certificates(file: &NodeFile, now: WallTime) -> Vec<Finding> {
    const REPLACE: &str = "replace it; the node reads it again by itself";
    let servers = file
        .api
        .iter()
        .map(|api| &api.https)
        .chain(file.gateways.iter().map(|it| &it.https));
    let own = servers.filter_map(|https| match https {
        Https::Own(files) => Some((files.clone(), REPLACE)),
        _ => None,
    });
    let credential = file.tls.as_ref().map(|tls| {
        let files = CertificateFiles {
            certificate: tls.credential.clone(),
            key: tls.credential.clone(),
        };
        (
            files,
            "the node's log says why it is not renewed; `hedgerow cluster join` gets a new one",
        )
    });
    let outside = file.tls.as_ref().map(|tls| &tls.outside);
    let gateway = outside.and_then(|files| files.server.clone());
    let gateway =
        gateway.map(|(certificate, key)| (CertificateFiles { certificate, key }, REPLACE));
    let authorities = outside.and_then(|files| files.authorities.as_deref());
    let authorities = authorities.filter(|path| !is_forbidden(path));
    let mut findings = authorities.map_or(Vec::new(), |path| super::hosts::authorities(path, now));
    for (files, cure) in credential.into_iter().chain(own).chain(gateway) {
        let path = files.certificate.display();
        findings.extend(private(file, "certificates", &files.key));
        findings.extend(match files.load() {
            Err(_) if is_forbidden(&files.key) => None,
            Err(error) => Some(broken("certificates", format!("{error:#}"), cure)),
            Ok((_, end)) if end <= now => Some(broken(
                "certificates",
                format!("{path} expired at {end}"),
                cure,
            )),
            Ok((_, end)) if end.0 - now.0 < EXPIRY_WARNING_MS => Some(warning(
                "certificates",
                format!("{path} expires at {end}"),
                cure,
            )),
            Ok(_) => None,
        });
    }
    findings
}

/// Whether the user who runs this may not read it, which says nothing of the node's user.
fn is_forbidden(path: &Path) -> bool {
    rustix::fs::access(path, rustix::fs::Access::READ_OK) == Err(rustix::io::Errno::ACCESS)
}

/// A file with a secret must be readable by the node's user, and by no other.
fn private(file: &NodeFile, check: &str, path: &Path) -> Option<Finding> {
    let (shown, user) = (path.display(), file.data_directory.metadata().ok()?.uid());
    if is_forbidden(path) {
        let cure = format!(
            "give it to the node's user (`chown {user} {shown}`), or run this as that user"
        );
        return Some(warning(check, format!("{shown} cannot be read"), cure));
    }
    let found = path.metadata().ok()?;
    if user != 0 && found.uid() != user && found.mode() & 0o044 == 0 {
        let message = format!("the node's user cannot read {shown}");
        return Some(broken(check, message, format!("`chown {user} {shown}`")));
    }
    secret_file::warning(path)?;
    Some(warning(
        check,
        format!("other users can read {shown}"),
        format!("`chmod 600 {shown}`"),
    ))
}

fn keys(file: &NodeFile) -> Vec<Finding> {
    let path = match &file.kms {
        Some(Provider::File(keys)) => keys.path(),
        Some(Provider::Kmip(kmip)) => &kmip.private_key,
        _ => return Vec::new(),
    };
    let error = file.kms.as_ref().and_then(|kms| kms.check_files().err());
    let cure = "put the right file there, from its backup, with mode 0600 for the node's user";
    let failure = error
        .filter(|_| !is_forbidden(path))
        .map(|it| broken("keys", it.to_string(), cure));
    let mut findings = Vec::from_iter(failure.or_else(|| private(file, "keys", path)));
    if let Some(pool) = crate::pki::pool_with(path, &file.data_directory, &file.node) {
        let (path, pool) = (path.display(), pool.display());
        let message = format!("{path} is on the same drive as the pool {pool}");
        let cure = "move it to another drive, or erase that drive before you discard it";
        findings.push(warning("keys", message, cure));
    }
    findings
}

/// A file system that makes inodes as it needs them, such as Btrfs, reports a `total` of 0.
fn inodes(directory: &Path, free: u64, total: u64) -> Option<Finding> {
    (total > 0 && free == 0).then(|| {
        let shown = directory.display();
        let message = format!("the data directory {shown} is full: it has no free inodes");
        let cure = "delete other files on its file system: `du --inodes -x` finds them";
        broken("file_systems", message, cure)
    })
}

fn pools(file: &NodeFile) -> Vec<Finding> {
    const CHECK: &str = "file_systems";
    let (mut findings, mut devices) = (Vec::new(), BTreeMap::new());
    for pool in &file.node.pools {
        let path = file.data_directory.join(&pool.directory);
        let (shown, found) = (path.display(), rustix::fs::statfs(&path));
        let (found, device) = match (found, path.metadata()) {
            (Ok(found), Ok(metadata)) => (found, metadata.dev()),
            (Err(rustix::io::Errno::ACCESS), _) => {
                findings.push(warning(
                    CHECK,
                    format!("{shown} cannot be read"),
                    "run this as the node's user",
                ));
                continue;
            }
            _ => {
                findings.push(broken(
                    CHECK,
                    format!("the pool {shown} is missing"),
                    "mount its drive there",
                ));
                continue;
            }
        };
        let is_it = |(magic, ..): &&(u32, _, _)| i128::from(found.f_type) == i128::from(*magic);
        if let Some((_, name, why)) = UNFIT_FILE_SYSTEMS.iter().find(is_it) {
            findings.push(warning(
                CHECK,
                format!("{shown} is on {name}, which {why}"),
                "use ext4 or XFS on a local drive",
            ));
        }
        let size = found
            .f_blocks
            .saturating_mul(found.f_bsize.try_into().unwrap_or(0));
        let (names, promised, _) = devices.entry(device).or_insert((Vec::new(), 0_u64, size));
        names.push(&*pool.directory);
        *promised = promised.saturating_add(pool.capacity_bytes);
    }
    for (names, promised, size) in devices
        .into_values()
        .filter(|(_, promised, size)| promised > size)
    {
        let (names, promised, size) = (names.join(" and "), ByteCount(promised), ByteCount(size));
        let message = format!("{names}: a capacity of {promised} on a file system of {size}");
        findings.push(warning(
            CHECK,
            message,
            "mount the pool's own drive there, or lower its `capacity`",
        ));
    }
    findings
}

fn listeners(file: &NodeFile) -> Vec<Finding> {
    let mut findings = Vec::new();
    let is_secured = file
        .tls
        .as_ref()
        .is_some_and(|tls| tls.mode == TlsMode::Required);
    let rpc = [&file.node.listen, &file.node.advertise];
    if let Some(problem) = &file.tls_problem {
        let cure = "the node cannot start with it: see `hedgerow cluster secure --help`, or add \
                    the lines `[tls]` and `mode = \"off\"`";
        findings.push(broken("configuration", problem.clone(), cure));
    } else if !is_secured && !rpc.iter().all(|it| config_file::is_loopback(it)) {
        let message = "whoever reaches its RPC port can read and delete every disk";
        findings.push(warning(
            "exports",
            message,
            "require TLS: `hedgerow cluster secure --help`",
        ));
    }
    let api = file.api.iter().map(|api| ("api", &api.listen, &api.https));
    let gateways = file
        .gateways
        .iter()
        .map(|it| (it.protocol.name(), &it.listen, &it.https));
    for (section, listen, https) in api.chain(gateways) {
        let is_plain = matches!(https, Https::Off)
            || (matches!(https, Https::IfSecured) && file.tls.is_none());
        if is_plain && !is_loopback(listen) {
            let cure = format!(
                "set `certificate` and `key` in [{section}], unless a proxy in front ends TLS"
            );
            findings.push(warning(
                "exports",
                format!("[{section}] is plain HTTP at {listen}"),
                cure,
            ));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_directory_without_free_inodes_is_full_unless_it_counts_none() {
        let directory = Path::new("/data");
        assert!(inodes(directory, 0, 100).unwrap().is_broken);
        assert!(inodes(directory, 1, 100).is_none());
        assert!(inodes(directory, 0, 0).is_none());
    }

    #[test]
    fn a_syntax_error_has_its_cause_but_no_value() {
        let message = |text| {
            let error = config_file::parse_in(text, Path::new("/")).unwrap_err();
            unreadable(&error.context("node.toml"), Checker::Node).message
        };
        let missing = message("seeds = []");
        assert!(missing.ends_with("missing field `name`"), "{missing}");
        for text in ["name = 12345", "name = x12345"] {
            assert!(!message(text).contains("12345"), "{}", message(text));
        }
    }

    #[test]
    fn a_file_that_only_the_command_cannot_read_is_not_broken() {
        let error = anyhow::Error::new(std::io::Error::from(rustix::io::Errno::ACCESS));
        assert!(unreadable(&error, Checker::Node).is_broken);
        assert!(!unreadable(&error, Checker::Command).is_broken);
    }
}
