//! [`Address`]: where `hedgerow dev` serves NBD, NFS or NVMe/TCP.
//!
//! Invariant: unless an option asks for an address, a service never keeps `dev` from starting: when
//! its port is taken it moves to a free one. Each address has a file of its own, because earlier
//! releases refuse unknown keys in `dev.toml`.

use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use hedgerow_node::{NbdConfig, NfsConfig, NvmeConfig, check_address};
use serde::Deserialize;

use super::ANY_FREE_PORT;
use crate::config_file::with_port;

pub(super) const NBD: Service = Service {
    name: "nbd",
    port: NbdConfig::DEFAULT_PORT,
};
pub(super) const NFS: Service = Service {
    name: "nfs",
    port: NfsConfig::DEFAULT_PORT,
};
pub(super) const NVME: Service = Service {
    name: "nvme",
    port: NvmeConfig::DEFAULT_PORT,
};

#[derive(Clone, Copy)]
pub(super) struct Service {
    /// Also that of its option and of its endpoint.
    pub(super) name: &'static str,
    /// Its usual port, which is used on loopback because no such service authenticates.
    port: u16,
}

impl Service {
    /// Checks the value of its option.
    pub(super) fn parse(self, option: String) -> anyhow::Result<String> {
        let (name, address) = (self.name, with_port(option, self.port));
        check_address(&address, true).map_err(|problem| anyhow::anyhow!("--{name}: {problem}"))?;
        Ok(address)
    }

    fn file(self, directory: &Path) -> PathBuf {
        directory.join(format!("dev-{}.toml", self.name))
    }
}

#[derive(Deserialize)]
struct Saved {
    listen: String,
}

/// The address for this start.
pub(super) struct Address {
    pub(super) service: Service,
    pub(super) listen: String,
    /// The saved address, if it is taken. It stays saved, for the next start.
    pub(super) taken: Option<String>,
    /// The node listens only once its cluster has formed. Until then this UDP socket, on the same
    /// port number, keeps another `dev` from choosing the port too.
    _claim: Option<UdpSocket>,
}

impl Address {
    /// Takes `asked`; else the saved address or the usual one, unless it is taken or has the port of
    /// one of `others`.
    pub(super) fn choose(
        service: Service,
        directory: &Path,
        asked: Option<String>,
        others: &[&str],
    ) -> anyhow::Result<Self> {
        if let Some(listen) = asked {
            return Ok(Self {
                service,
                _claim: UdpSocket::bind(&listen).ok(),
                listen,
                taken: None,
            });
        }
        let saved = read(&service.file(directory))?;
        let usual = format!("127.0.0.1:{}", service.port);
        let wanted = saved.as_deref().unwrap_or(&usual);
        let is_reserved = others.iter().any(|other| port(other) == port(wanted));
        let claim = UdpSocket::bind(wanted).ok();
        let claim = claim.filter(|_| !is_reserved && TcpListener::bind(wanted).is_ok());
        let (listen, taken) = match claim {
            Some(_) => (wanted.to_owned(), None),
            None => (ANY_FREE_PORT.to_owned(), saved),
        };
        Ok(Self {
            service,
            listen,
            taken,
            _claim: claim,
        })
    }

    /// Saves the address, with the port of `endpoint`, at which the server really listens.
    pub(super) fn save(&self, directory: &Path, endpoint: &str) -> anyhow::Result<()> {
        let host = self.listen.rsplit_once(':').map_or("", |(host, _)| host);
        let listen = format!("{host}:{}", port(endpoint));
        let path = self.service.file(directory);
        if self.taken.is_some() || read(&path).is_ok_and(|saved| saved.as_ref() == Some(&listen)) {
            return Ok(());
        }
        let text = format!("# Written by `hedgerow dev`.\nlisten = {listen:?}\n");
        super::write_durably(&path, &text)
    }
}

pub(super) fn port(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(_, port)| port)
}

fn read(path: &Path) -> anyhow::Result<Option<String>> {
    let remedy = || format!("{}: correct it or remove it", path.display());
    match std::fs::read_to_string(path) {
        Ok(text) => {
            let saved: Saved = toml::from_str(&text).with_context(remedy)?;
            check_address(&saved.listen, true)
                .map_err(anyhow::Error::msg)
                .with_context(remedy)?;
            Ok(Some(saved.listen))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| path.display().to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taken_port_is_avoided_and_a_working_one_is_kept() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().to_owned();
        let other = TcpListener::bind(ANY_FREE_PORT).unwrap();
        let usual = other.local_addr().unwrap().to_string();
        let port = other.local_addr().unwrap().port();
        let service = Service { port, ..NBD };
        let choose = |portal: &str| Address::choose(service, &directory, None, &[portal]).unwrap();
        assert_eq!(choose("a:1").listen, ANY_FREE_PORT, "another server has it");
        drop(other);
        assert_eq!(
            choose(&usual).listen,
            ANY_FREE_PORT,
            "the portal will have it"
        );
        let first = choose("a:1");
        assert_eq!(first.listen, usual);
        let second = choose("a:1");
        assert_eq!(
            second.listen, ANY_FREE_PORT,
            "a starting `dev` will have it"
        );

        second.save(&directory, &format!("nbd://{usual}")).unwrap();
        let displaced = choose("a:1");
        assert_eq!(displaced.taken.as_ref(), Some(&usual));
        displaced.save(&directory, "nbd://127.0.0.1:2").unwrap();
        drop(first);
        let again = Address::choose(Service { port: 1, ..NBD }, &directory, None, &[]).unwrap();
        assert_eq!(again.listen, usual);
    }

    #[test]
    fn the_option_has_a_default_port_and_is_checked() {
        assert_eq!(NFS.parse("127.0.0.1".into()).unwrap(), "127.0.0.1:2049");
        let error = NBD.parse("a:b".into()).unwrap_err().to_string();
        assert!(
            error.starts_with("--nbd: \"a:b\" is not HOST:PORT"),
            "{error}"
        );
    }
}
