//! [`NbdAddress`]: where `hedgerow dev` serves NBD.
//!
//! Invariant: unless `--nbd` asks for an address, NBD never keeps `dev` from starting: when its port
//! is taken it moves to a free one. The address has a file of its own, because earlier releases
//! refuse unknown keys in `dev.toml`.

use std::net::{TcpListener, UdpSocket};
use std::path::Path;

use anyhow::Context as _;
use hedgerow_node::check_address;
use serde::Deserialize;

use super::ANY_FREE_PORT;
use crate::config_file::with_nbd_port;

const FILE: &str = "dev-nbd.toml";
/// NBD's usual port, on loopback because NBD has no authentication.
pub(super) const USUAL: &str = "127.0.0.1:10809";

#[derive(Deserialize)]
struct Saved {
    listen: String,
}

/// The address for this start.
pub(super) struct NbdAddress {
    pub(super) listen: String,
    /// The saved address, if it is taken. It stays saved, for the next start.
    pub(super) taken: Option<String>,
    /// The node listens only once its cluster has formed. Until then this UDP socket, on the same
    /// port number, keeps another `dev` from choosing the port too.
    _claim: Option<UdpSocket>,
}

impl NbdAddress {
    /// Checks the value of `--nbd`.
    pub(super) fn parse(option: String) -> anyhow::Result<String> {
        let address = with_nbd_port(option);
        check_address(&address, true).map_err(|problem| anyhow::anyhow!("--nbd: {problem}"))?;
        Ok(address)
    }

    /// Takes `asked`; else the saved address or `usual`, unless it is taken or has `portal`'s port.
    pub(super) fn choose(
        directory: &Path,
        asked: Option<String>,
        usual: &str,
        portal: &str,
    ) -> anyhow::Result<Self> {
        if let Some(listen) = asked {
            return Ok(Self {
                _claim: UdpSocket::bind(&listen).ok(),
                listen,
                taken: None,
            });
        }
        let saved = read(&directory.join(FILE))?;
        let wanted = saved.as_deref().unwrap_or(usual);
        let claim = UdpSocket::bind(wanted).ok();
        let claim =
            claim.filter(|_| port(wanted) != port(portal) && TcpListener::bind(wanted).is_ok());
        let (listen, taken) = match claim {
            Some(_) => (wanted.to_owned(), None),
            None => (ANY_FREE_PORT.to_owned(), saved),
        };
        Ok(Self {
            listen,
            taken,
            _claim: claim,
        })
    }

    /// Saves the address, with the port of `endpoint`, at which the server really listens.
    pub(super) fn save(&self, directory: &Path, endpoint: &str) -> anyhow::Result<()> {
        let host = self.listen.rsplit_once(':').map_or("", |(host, _)| host);
        let listen = format!("{host}:{}", port(endpoint));
        let path = directory.join(FILE);
        if self.taken.is_some() || read(&path).is_ok_and(|saved| saved.as_ref() == Some(&listen)) {
            return Ok(());
        }
        let text = format!("# Written by `hedgerow dev`.\nlisten = {listen:?}\n");
        super::write_durably(directory, &path, &text).with_context(|| path.display().to_string())
    }
}

fn port(address: &str) -> &str {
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
        let name = format!("hedgerow-dev-nbd-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        let other = TcpListener::bind(ANY_FREE_PORT).unwrap();
        let usual = other.local_addr().unwrap().to_string();
        let choose = |portal: &str| NbdAddress::choose(&directory, None, &usual, portal).unwrap();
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
        let again = NbdAddress::choose(&directory, None, "unused:1", "a:1").unwrap();
        assert_eq!(again.listen, usual);
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn the_option_has_a_default_port_and_is_checked() {
        assert_eq!(NbdAddress::parse("127.0.0.1".into()).unwrap(), USUAL);
        let error = NbdAddress::parse("a:b".into()).unwrap_err().to_string();
        assert!(
            error.starts_with("--nbd: \"a:b\" is not HOST:PORT"),
            "{error}"
        );
    }
}
