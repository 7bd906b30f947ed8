//! [`Exposure`]: whether a node's file leaves TLS out although other machines can reach the node.
//!
//! It reads the file's TOML on the node, and the JSON that a node reports of its file, so that
//! `cluster upgrade --plan` applies the rule of the node's start.
//! Does not: resolve names, or count the listeners that `[tls]` alone does not secure (iSCSI, NVMe,
//! NBD and NFS).

use std::net::IpAddr;

use hedgerow_protocol::TlsMode;
use serde::Deserialize;

use crate::pki::host_of;

/// The keys that decide it.
#[derive(Deserialize)]
pub(crate) struct Exposure {
    listen: String,
    advertise: Option<String>,
    tls: Option<TlsTable>,
    api: Option<HttpTable>,
    s3: Option<HttpTable>,
    swift: Option<HttpTable>,
    #[serde(default)]
    inherited: Inherited,
}

#[derive(Deserialize)]
struct TlsTable {
    #[expect(dead_code, reason = "a misspelt mode must not pass for a choice")]
    mode: Option<TlsMode>,
}

#[derive(Deserialize, Default)]
struct Inherited {
    s3: Option<HttpTable>,
    swift: Option<HttpTable>,
}

#[derive(Deserialize)]
struct HttpTable {
    listen: String,
    certificate: Option<String>,
    https: Option<bool>,
}

impl Exposure {
    /// Why the node does not start with this file; `None` if it does.
    pub(crate) fn problem(&self) -> Option<String> {
        if self.tls.is_some() {
            return None;
        }
        let mut listeners = vec![("listen", &self.listen)];
        listeners.extend(self.advertise.iter().map(|address| ("advertise", address)));
        let inherited = &self.inherited;
        for (key, table) in [
            ("api.listen", self.api.as_ref()),
            ("s3.listen", self.s3.as_ref().or(inherited.s3.as_ref())),
            (
                "swift.listen",
                self.swift.as_ref().or(inherited.swift.as_ref()),
            ),
        ] {
            let has_no_choice = |it: &&HttpTable| it.certificate.is_none() && it.https.is_none();
            listeners.extend(table.filter(has_no_choice).map(|it| (key, &it.listen)));
        }
        let (key, address) = listeners.iter().find(|(_, it)| !is_loopback(it))?;
        Some(format!(
            "other machines can reach the node at {address} ({key}), and its file has no [tls]"
        ))
    }
}

/// Whether only this machine can reach `HOST:PORT`. Any name but `localhost` may lead elsewhere.
pub(crate) fn is_loopback(address: &str) -> bool {
    let host = host_of(address);
    match host.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback(),
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_address_or_a_name_is_not_loopback() {
        for address in [
            "127.0.3.1:1",
            "[::1]:1",
            "[::ffff:127.0.0.1]:1",
            "localhost:1",
        ] {
            assert!(is_loopback(address), "{address}");
        }
        for address in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "localhost.example:1"] {
            assert!(!is_loopback(address), "{address}");
        }
    }

    #[test]
    fn a_reachable_node_needs_the_table() {
        const LOCAL: &str = "listen = '127.0.0.1:1'\n";
        let problem = |text: &str| toml::from_str::<Exposure>(text).unwrap().problem();
        for (text, key) in [
            ("listen = '10.0.0.1:1'".into(), "listen"),
            ("listen = '[::]:1'\nadvertise = '[::1]:1'".into(), "listen"),
            (format!("{LOCAL}advertise = 'relay:1'"), "advertise"),
            (format!("{LOCAL}api.listen = '0.0.0.0:2'"), "api.listen"),
            (format!("{LOCAL}swift.listen = 'a:2'"), "swift.listen"),
            (format!("{LOCAL}inherited.s3.listen = 'a:2'"), "s3.listen"),
        ] {
            let found = problem(&text).unwrap_or_default();
            assert!(found.contains(&format!("({key})")), "{text}: {found}");
            let saved = format!("\u{feff}{text}\r\n[tls]\r\nmode = 'off'\r\n");
            assert_eq!(problem(&saved), None, "{text}");
        }
        for rest in [
            "api.listen = 'localhost:2'",
            "api = { listen = 'a:2', certificate = 'own.pem' }",
            "s3 = { listen = 'a:2', https = false }",
            "s3.listen = '[::1]:2'\ninherited.s3.listen = 'a:2'",
            "iscsi.listen = '0.0.0.0:2'",
        ] {
            assert_eq!(problem(&format!("{LOCAL}{rest}")), None, "{rest}");
        }
    }
}
