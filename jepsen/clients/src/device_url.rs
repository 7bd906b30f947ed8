//! [`DeviceUrl`]: `iscsi://HOST[:PORT]/TARGET/LUN` and `nbd://HOST[:PORT][/EXPORT]`, as in qemu.

use std::fmt;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

const ISCSI_PORT: u16 = 3260;
const NBD_PORT: u16 = 10809;
/// The highest LUN of flat space addressing (SAM-5 4.7.7.3).
const UNIT_MAX: u16 = 0x3fff;

/// Where a block device is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceUrl {
    /// `HOST:PORT`.
    pub(crate) address: String,
    /// The iSCSI target, or the NBD export.
    pub(crate) name: String,
    /// The LUN; `None` for NBD.
    pub(crate) unit: Option<u16>,
}

impl FromStr for DeviceUrl {
    type Err = &'static str;

    fn from_str(url: &str) -> Result<Self, Self::Err> {
        const FORMS: &str = "write iscsi://HOST[:PORT]/TARGET/LUN or nbd://HOST[:PORT][/EXPORT]";
        let (scheme, rest) = url.split_once("://").ok_or(FORMS)?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        if authority.contains('@') {
            return Err("put a CHAP login in LIBISCSI_CHAP_USERNAME and LIBISCSI_CHAP_PASSWORD");
        }
        let (port, name, unit) = match (scheme, path.split_once('/')) {
            _ if path.contains(['?', '#']) => return Err(FORMS),
            ("nbd", _) => (NBD_PORT, path, None),
            ("iscsi", Some((target, unit))) if !target.is_empty() => {
                let unit = unit.parse().ok().filter(|unit| *unit <= UNIT_MAX);
                (ISCSI_PORT, target, Some(unit.ok_or(FORMS)?))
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
        Ok(Self {
            address: format!("{host}:{port}"),
            name: name.into_owned(),
            unit,
        })
    }
}

impl fmt::Display for DeviceUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unit {
            Some(unit) => write!(f, "iscsi://{}/{}/{unit}", self.address, self.name),
            None => write!(f, "nbd://{}/{}", self.address, self.name),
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
        ] {
            url.parse::<DeviceUrl>().unwrap_err();
        }
    }
}
