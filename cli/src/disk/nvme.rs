//! The commands that connect a Linux host to a disk over NVMe/TCP (docs/operations/nvme.md).
//!
//! Invariant: they work with nvme-cli 2.3 and later. It has no option for `fast_io_fail_tmo` before
//! 2.9, so that time-out is set through sysfs.

use hedgerow_admin::{DiskAccess, DiskDetails, DiskKind};

use crate::client::shell_word;
use crate::render::printable;

/// A host notices a dead node in seconds, and never gives a path up.
const OPTIONS: &str = "--reconnect-delay=1 --keep-alive-tmo=3 --ctrl-loss-tmo=-1";
/// Without it, I/O to a disk that has no path left would wait for ever.
const FAST_IO_FAIL_SECONDS: u32 = 600;
/// Each path costs its node up to five connections, and four outlive the loss of three nodes.
const PATHS_MAX: usize = 4;
/// Linux takes no larger blocks than a page.
const BLOCK_BYTES_MAX: u32 = 4096;

/// The portal and the subsystem's name in `nvme://HOST:PORT/NQN`.
fn parts(url: &str) -> Option<(&str, &str)> {
    url.strip_prefix("nvme://")?.split_once('/')
}

/// `nvme connect` for one URL, with Linux's default time-outs; `None` for another protocol's URL.
pub(crate) fn connect_command(url: &str) -> Option<String> {
    let (portal, name) = parts(url)?;
    let (host, port) = portal.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']);
    let is_numeric = host.parse::<std::net::IpAddr>().is_ok();
    let [mut host, port, name] = [host, port, name].map(shell_word);
    if !is_numeric {
        // Debian's nvme-cli resolves no names.
        host = format!("$(getent ahosts {host} | sed 's/ .*//;q')");
    }
    Some(format!(
        "nvme connect --transport=tcp --traddr={host} --trsvcid={port} --nqn={name}"
    ))
}

/// The NVMe/TCP URLs to connect to, in their order. Of too many it keeps those with the lowest
/// FNV-1a hashes, as the web UI does: a disk's hosts then agree, and disks spread over the nodes.
fn chosen(urls: &[String]) -> Vec<&String> {
    let mix = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let mut lowest = Vec::from_iter(urls.iter().filter(|url| parts(url).is_some()));
    lowest.sort_by_cached_key(|url| url.bytes().fold(0x811c_9dc5, mix));
    lowest.truncate(PATHS_MAX);
    urls.iter().filter(|url| lowest.contains(url)).collect()
}

/// The commands that connect to the NVMe/TCP portals among `urls`; `None` if there is none.
fn script(urls: &[String]) -> Option<Vec<String>> {
    let urls = chosen(urls);
    let name = shell_word(parts(urls.first()?)?.1);
    let connects = urls.iter().filter_map(|url| connect_command(url));
    let mut lines = vec!["modprobe nvme-tcp".to_owned()];
    lines.extend(connects.map(|command| format!("{command} {OPTIONS}")));
    lines.push(format!(
        "for f in $(grep -lxF {name} /sys/class/nvme/*/subsysnqn); \
         do echo {FAST_IO_FAIL_SECONDS} > \"${{f%/*}}/fast_io_fail_tmo\"; done"
    ));
    Some(lines)
}

/// `lines`, with the options for the secrets that the disk has.
fn with_secrets(mut lines: Vec<String>, access: &DiskAccess) -> Vec<String> {
    for line in lines.iter_mut().filter(|it| it.starts_with("nvme connect")) {
        if access.has_nvme_secret {
            line.push_str(" --dhchap-secret=$(cat host.key)");
        }
        if access.has_nvme_controller_secret {
            line.push_str(" --dhchap-ctrl-secret=$(cat controller.key)");
        }
    }
    lines
}

/// The commands `lines` and the hosts that may run them, or why the access rules admit no NVMe host.
fn for_admitted(
    lines: &[String],
    (initiators, ip_ranges): (&[String], &[String]),
    is_closed: bool,
) -> String {
    let is_nqn = |name: &String| name.to_ascii_lowercase().starts_with("nqn.");
    if is_closed {
        return "The disk is closed: no host can connect until it has an access rule.".into();
    } else if !initiators.is_empty() && !initiators.iter().any(is_nqn) {
        return "The disk admits only iSCSI initiators. For NVMe/TCP, add the host's NQN to \
                --allow-initiator."
            .into();
    }
    let lines = Vec::from_iter(lines.iter().map(|line| printable(line)));
    let mut text = format!(
        "To connect a Linux host over NVMe/TCP, run as root:\n  {}",
        lines.join("\n  ")
    );
    if !initiators.is_empty() {
        text.push_str(
            "\nThe host's NQN, in /etc/nvme/hostnqn, must be among the disk's initiators.",
        );
    }
    if !ip_ranges.is_empty() {
        text.push_str("\nThe host's address must be within the disk's IP ranges.");
    }
    text
}

/// The last paragraph of `disk show`, after an empty line: the commands, or why a block disk cannot
/// have any.
pub(super) fn advice(details: &DiskDetails) -> String {
    if let Some(lines) = script(&details.disk.urls) {
        let access = &details.access.named();
        let hosts = (&access.initiators[..], &access.ip_ranges[..]);
        let text = for_admitted(&with_secrets(lines, access), hosts, details.closed);
        return format!("\n\n{text}");
    }
    let obstacle = match &details.disk.policy {
        _ if details.kind != DiskKind::Block => return String::new(),
        _ if details.access.chap_user.is_some() && !details.access.has_nvme_secret => {
            "demands CHAP and has no NVMe secret"
        }
        _ if details.access.require_tls && !details.access.has_nvme_secret => {
            "demands TLS and has no NVMe secret"
        }
        policy if policy.clustered => "is clustered",
        policy if policy.block_size > BLOCK_BYTES_MAX => "has blocks of 64 KiB",
        _ => return String::new(),
    };
    format!("\n\nThe disk {obstacle}, so it is not served over NVMe/TCP.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_shows_the_commands_for_every_portal() {
        let name = "nqn.2026-11.io.hedgerow:db-1:5f0c2a9e41d7836b0000000000000007";
        let mut urls = vec!["iscsi://10.0.0.1:3260/iqn.2026-11.io.hedgerow:db-1/0".to_owned()];
        assert_eq!(script(&urls), None);
        urls.extend((1..=3).map(|node| format!("nvme://10.0.0.{node}:4420/{name}")));
        let text = script(&urls).unwrap().join("\n");
        let manual = include_str!("../../../docs/operations/nvme.md");
        assert!(manual.contains(&text), "not in nvme.md:\n{text}");
    }

    /// `tests/ui/unit.test.js` expects the same choice.
    #[test]
    fn a_large_cluster_gives_four_paths() {
        let url = |node| format!("nvme://10.0.0.{node}:4420/nqn.x:db");
        let urls = Vec::from_iter((1..=9).map(url));
        assert_eq!(chosen(&urls), [1, 2, 4, 6].map(url).each_ref());
    }

    #[test]
    fn a_host_name_is_resolved_by_the_shell() {
        let command = connect_command("nvme://node-1:4420/a").unwrap();
        let address = "--traddr=$(getent ahosts node-1 | sed 's/ .*//;q') ";
        assert!(command.contains(address), "{command}");
    }

    #[test]
    fn an_ipv6_address_loses_its_brackets_and_a_name_is_quoted() {
        let command = connect_command("nvme://[fd00::1]:4421/a;b").unwrap();
        let end = "--traddr=fd00::1 --trsvcid=4421 --nqn='a;b'";
        assert!(command.ends_with(end), "{command}");
    }

    #[test]
    fn commands_are_shown_only_if_the_rules_admit_an_nvme_host() {
        let (lines, names) = (["run".to_owned()], ["iqn.a", "nqn.b"].map(String::from));
        let text = |initiators, closed| for_admitted(&lines, (initiators, &[]), closed);
        assert!(text(&[], false).ends_with("\n  run"));
        assert!(text(&[], true).starts_with("The disk is closed"));
        assert!(text(&names[..1], false).starts_with("The disk admits only iSCSI"));
        assert!(text(&names, false).contains("\n  run\nThe host's NQN"));
    }
}
