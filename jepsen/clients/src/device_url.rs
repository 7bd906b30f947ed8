//! [`DeviceUrl`]: `iscsi://HOST[:PORT]/TARGET/LUN` and `nbd://HOST[:PORT][/EXPORT]`, as in qemu,
//! and `nvme://HOST[:PORT]/SUBSYSTEM-NQN[/NSID]`.

use std::fmt;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

const ISCSI_PORT: u16 = 3260;
const NBD_PORT: u16 = 10809;
const NVME_PORT: u16 = 4420;
/// A longer NQN would be cut short in Connect, and might then name another subsystem.
const NQN_BYTES_MAX: usize = 223;
/// The highest LUN of flat space addressing (SAM-5 4.7.7.3).
const UNIT_MAX: u16 = 0x3fff;

/// Where a block device is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceUrl {
    /// `HOST:PORT`.
    pub(crate) address: String,
    /// The iSCSI target, the NVMe subsystem, or the NBD export.
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Iscsi { unit: u16 },
    Nvme { namespace: u32 },
    Nbd,
}

impl DeviceUrl {
    /// `HOST:PORT`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }
}

impl FromStr for DeviceUrl {
    type Err = &'static str;

    fn from_str(url: &str) -> Result<Self, Self::Err> {
        const FORMS: &str = "write iscsi://HOST[:PORT]/TARGET/LUN, \
            nvme://HOST[:PORT]/SUBSYSTEM-NQN[/NSID] or nbd://HOST[:PORT][/EXPORT]";
        let (scheme, rest) = url.split_once("://").ok_or(FORMS)?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        if authority.contains('@') && scheme == "nvme" {
            return Err("authentication is not supported over NVMe/TCP");
        }
        if authority.contains('@') {
            return Err("put a CHAP login in LIBISCSI_CHAP_USERNAME and LIBISCSI_CHAP_PASSWORD");
        }
        let (port, name, protocol) = match (scheme, path.split_once('/')) {
            _ if path.contains(['?', '#']) => return Err(FORMS),
            ("nbd", _) => (NBD_PORT, path, Protocol::Nbd),
            ("nvme", parts) => {
                let (subsystem, namespace) = parts.unwrap_or((path, "1"));
                // 0 names no namespace, and the highest NSID names all.
                let namespace = namespace.parse().ok();
                let namespace = namespace.filter(|id| (1..u32::MAX).contains(id));
                let namespace = namespace.ok_or(FORMS)?;
                (NVME_PORT, subsystem, Protocol::Nvme { namespace })
            }
            ("iscsi", Some((target, unit))) if !target.is_empty() => {
                let unit = unit.parse().ok().filter(|unit| *unit <= UNIT_MAX);
                let unit = unit.ok_or(FORMS)?;
                (ISCSI_PORT, target, Protocol::Iscsi { unit })
            }
            _ => return Err(FORMS),
        };
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => {
                (host, port.parse().map_err(|_| FORMS)?)
            }
            _ => (authority, port),
        };
        let name = percent_decode_str(name).decode_utf8().map_err(|_| FORMS)?;
        if host.is_empty() || name.contains(char::is_control) {
            return Err(FORMS);
        }
        if scheme == "nvme" && !(1..=NQN_BYTES_MAX).contains(&name.len()) {
            return Err("write nvme://HOST[:PORT]/SUBSYSTEM-NQN[/NSID]; an NQN has 1 to 223 bytes");
        }
        Ok(Self {
            address: format!("{host}:{port}"),
            name: name.into_owned(),
            protocol,
        })
    }
}

impl fmt::Display for DeviceUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (address, name) = (&self.address, &self.name);
        match self.protocol {
            Protocol::Iscsi { unit } => write!(f, "iscsi://{address}/{name}/{unit}"),
            Protocol::Nvme { namespace } => write!(f, "nvme://{address}/{name}/{namespace}"),
            Protocol::Nbd => write!(f, "nbd://{address}/{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_get_their_default_ports_and_partial_ones_are_refused() {
        for (url, whole) in [
            ("iscsi://h/iqn.a%3Ab/1", "iscsi://h:3260/iqn.a:b/1"),
            ("iscsi://[::1]:1/t/0", "iscsi://[::1]:1/t/0"),
            ("nbd://[::1]", "nbd://[::1]:10809/"),
            ("nbd://h:5/a/b", "nbd://h:5/a/b"),
            ("nvme://h/nqn.a:b", "nvme://h:4420/nqn.a:b/1"),
            ("nvme://[::1]:5/nqn.a/7", "nvme://[::1]:5/nqn.a/7"),
        ] {
            assert_eq!(url.parse::<DeviceUrl>().unwrap().to_string(), whole);
        }
        for url in [
            "iscsi://h/t",
            "iscsi://h//1",
            "iscsi://h/t/65536",
            "iscsi://u%p@h/t/1",
            "nbd://",
            "nbd://h:x",
            "nbd://h/a?tls=on",
            "nvme://h",
            "nvme://h//1",
            "nvme://h/nqn.a/",
            "nvme://h/nqn.a/0",
            "nvme://h/nqn.a/4294967295",
            "nvme://u@h/nqn.a",
            &format!("nvme://h/{}", "n".repeat(224)),
        ] {
            url.parse::<DeviceUrl>().unwrap_err();
        }
    }
}
