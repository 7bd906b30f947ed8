//! The table `[tls]` of a node's configuration.

use std::path::{Path, PathBuf};

use hedgerow_protocol::{CERTIFICATE_HOSTS_MAX, TlsMode};
use serde::Deserialize;
use toml::Spanned;

use super::Places;
use crate::pki::{LIFETIME_DEFAULT, parse_lifetime};
use crate::tls::{NODE_CREDENTIAL, OutsideFiles, TlsConfig};

/// Leaves room in the certificate for the node's name and its three addresses.
const HOSTS_MAX: usize = CERTIFICATE_HOSTS_MAX - 4;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsTable {
    mode: Option<TlsMode>,
    credential: Option<Spanned<String>>,
    lifetime: Option<Spanned<String>>,
    #[serde(default)]
    hosts: Vec<Spanned<String>>,
    host_authorities: Option<Spanned<String>>,
    gateway_certificate: Option<Spanned<String>>,
    gateway_key: Option<Spanned<String>>,
}

/// `directory` holds the configuration file.
pub(super) fn resolve(
    places: &mut Places<'_>,
    table: Option<TlsTable>,
    data_directory: &str,
    directory: &Path,
) -> anyhow::Result<Option<TlsConfig>> {
    const KEY: &str = "tls.credential";
    let Some(table) = table else { return Ok(None) };
    let credential = match table.credential.map(|path| places.take(KEY, 0, path)) {
        Some(path) if path.is_empty() => return Err(places.wrong(KEY, 0, "it needs a path")),
        Some(path) => directory.join(path),
        None => PathBuf::from(data_directory).join(NODE_CREDENTIAL),
    };
    let lifetime = table
        .lifetime
        .map(|text| places.take("tls.lifetime", 0, text));
    let lifetime = lifetime
        .as_deref()
        .map_or(Ok(LIFETIME_DEFAULT), parse_lifetime);
    let lifetime = lifetime.map_err(|problem| places.wrong("tls.lifetime", 0, &problem))?;
    let hosts = hosts(places, table.hosts)?;
    let mut file = |key, path: Option<Spanned<String>>| match path.map(|it| places.take(key, 0, it))
    {
        Some(path) if path.is_empty() => Err(places.wrong(key, 0, "it needs a path")),
        path => Ok(path.map(|path| directory.join(path))),
    };
    let authorities = file("tls.host_authorities", table.host_authorities)?;
    let (certificate, key) = ("tls.gateway_certificate", "tls.gateway_key");
    let server = match (
        file(certificate, table.gateway_certificate)?,
        file(key, table.gateway_key)?,
    ) {
        (Some(_), None) => return Err(places.wrong(certificate, 0, "it needs tls.gateway_key")),
        (None, Some(_)) => return Err(places.wrong(key, 0, "it needs tls.gateway_certificate")),
        (certificate, key) => certificate.zip(key),
    };
    Ok(Some(TlsConfig {
        mode: table.mode.unwrap_or(TlsMode::Required),
        credential,
        lifetime,
        hosts,
        outside: OutsideFiles {
            authorities,
            server,
        },
    }))
}

fn hosts(places: &mut Places<'_>, list: Vec<Spanned<String>>) -> anyhow::Result<Vec<String>> {
    const KEY: &str = "tls.hosts";
    let mut hosts = Vec::new();
    for (position, host) in list.into_iter().enumerate() {
        let host = places.take(KEY, position, host);
        if !hedgerow_pki::is_host(&host) {
            let problem = format!("{host:?} is not a host name or an IP address, without a port");
            return Err(places.wrong(KEY, position, &problem));
        }
        if position >= HOSTS_MAX {
            return Err(places.wrong(KEY, position, &format!("at most {HOSTS_MAX}")));
        }
        hosts.push(host);
    }
    Ok(hosts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(table: &str) -> Result<Option<(TlsMode, PathBuf)>, String> {
        let example = include_str!("../../../docs/operations/node.example.toml");
        let (example, _) = example.split_once("\n[tls]").unwrap();
        let file = super::super::parse_in(&format!("{example}\n{table}"), Path::new("/etc/h"));
        let tls = file.map_err(|error| format!("{error:#}"))?.tls;
        Ok(tls.map(|tls| (tls.mode, tls.credential)))
    }

    #[test]
    fn the_table_alone_requires_tls() {
        assert_eq!(check(""), Ok(None));
        assert_eq!(check("[tls]\nmode = 'off'"), Ok(None));
        let default = "/var/lib/hedgerow/tls/node.pem".into();
        assert_eq!(check("[tls]"), Ok(Some((TlsMode::Required, default))));
        let own = check("[tls]\nmode = 'permissive'\ncredential = 'n.pem'");
        assert_eq!(own, Ok(Some((TlsMode::Permissive, "/etc/h/n.pem".into()))));
    }

    #[test]
    fn a_wrong_value_names_what_is_allowed() {
        let error = check("[tls]\nmode = 'on'").unwrap_err();
        assert!(error.contains("`permissive`"), "{error}");
        let error = check("[tls]\ncredential = ''").unwrap_err();
        assert!(error.contains("tls.credential: it needs a path"), "{error}");
        let error = check("[tls]\ngateway_key = 'k.pem'").unwrap_err();
        assert!(
            error.contains("it needs tls.gateway_certificate"),
            "{error}"
        );
        let error = check("[tls]\nlifetime = '29s'").unwrap_err();
        assert!(error.contains("tls.lifetime: 30s to 730d"), "{error}");
        let error = check("[tls]\nhosts = ['a', 'b:443']").unwrap_err();
        assert!(error.contains("tls.hosts: \"b:443\""), "{error}");
    }
}
