//! [`NfsUrl`]: `nfs://HOST[:PORT]/EXPORT`, with some of the options that libnfs's URLs have.

use std::fmt;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

const NFS_PORT: u16 = 2049;
/// `MNTPATHLEN` (RFC 1813 5.1.4).
const PATH_BYTES_MAX: usize = 1024;
const FORM: &str = "write nfs://HOST[:PORT]/EXPORT";
const OPTIONS: &str = "the options of an nfs:// URL are version=3 or 4, uid=N, gid=N, nfsport=PORT \
                       and mountport=PORT";

/// Where an NFS export is, and how to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NfsUrl {
    /// An IPv6 address has its brackets.
    pub(super) host: String,
    pub(super) port: u16,
    /// The export, or a directory in it. It begins with a slash.
    pub(super) path: String,
    /// The only version to use: 3 or 4.
    pub(super) version: Option<u32>,
    pub(super) mount_port: Option<u16>,
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
}

impl NfsUrl {
    /// `HOST:PORT` of the NFS program.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    pub(super) fn components(&self) -> Vec<&str> {
        let names = self.path.split('/');
        names.filter(|name| !name.is_empty()).collect()
    }

    fn set(&mut self, option: &str) -> Option<()> {
        match option.split_once('=')? {
            ("version", "3") => self.version = Some(3),
            ("version", "4" | "4.1") => self.version = Some(4),
            ("uid", id) => self.uid = Some(id.parse().ok()?),
            ("gid", id) => self.gid = Some(id.parse().ok()?),
            ("nfsport", port) => self.port = parse_port(port)?,
            ("mountport", port) => self.mount_port = Some(parse_port(port)?),
            _ => return None,
        }
        Some(())
    }
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0)
}

impl FromStr for NfsUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let rest = text.strip_prefix("nfs://").ok_or(FORM)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_once('/').ok_or(FORM)?;
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => {
                (host, parse_port(port).ok_or(FORM)?)
            }
            _ => (authority, NFS_PORT),
        };
        let path = percent_decode_str(path).decode_utf8().map_err(|_| FORM)?;
        let is_host = !host.is_empty() && !host.contains('@');
        if !is_host || path.contains(char::is_control) || path.len() >= PATH_BYTES_MAX {
            return Err(FORM);
        }
        let mut url = Self {
            host: host.to_owned(),
            port,
            path: format!("/{}", path.trim_matches('/')),
            version: None,
            mount_port: None,
            uid: None,
            gid: None,
        };
        for option in query.split('&').filter(|option| !option.is_empty()) {
            url.set(option).ok_or(OPTIONS)?;
        }
        Ok(url)
    }
}

impl fmt::Display for NfsUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "nfs://{}{}", self.address(), self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_nfs_url_gets_its_default_port_and_a_partial_one_is_refused() {
        for (url, whole) in [
            ("nfs://h/", "nfs://h:2049/"),
            ("nfs://h//srv/a%20b/", "nfs://h:2049/srv/a b"),
            ("nfs://[::1]/a", "nfs://[::1]:2049/a"),
            ("nfs://[::1]:5/a", "nfs://[::1]:5/a"),
            ("nfs://h/a?nfsport=7&mountport=8&version=3", "nfs://h:7/a"),
        ] {
            assert_eq!(url.parse::<NfsUrl>().unwrap().to_string(), whole);
        }
        for url in ["nfs://h", "nfs:///a", "nfs://h:/a", "nfs://u@h/a"] {
            assert_eq!(url.parse::<NfsUrl>(), Err(FORM), "{url}");
        }
        for url in ["nfs://h/a?version=2", "nfs://h/a?uid=me", "nfs://h/a?sec"] {
            assert_eq!(url.parse::<NfsUrl>(), Err(OPTIONS), "{url}");
        }
    }
}
