//! The table `[tls]` of a node's configuration.

use std::path::{Path, PathBuf};

use hedgerow_protocol::TlsMode;
use serde::Deserialize;
use toml::Spanned;

use super::Places;
use crate::tls::{NODE_CREDENTIAL, TlsConfig};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsTable {
    mode: Option<TlsMode>,
    credential: Option<Spanned<String>>,
}

/// `None` if TLS is off. `directory` holds the configuration file.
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
    let mode = table.mode.unwrap_or(TlsMode::Required);
    Ok((mode != TlsMode::Off).then_some(TlsConfig { mode, credential }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(table: &str) -> Result<Option<(TlsMode, PathBuf)>, String> {
        let example = include_str!("../../../docs/operations/node.example.toml");
        let file = super::super::parse_in(&format!("{example}{table}"), Path::new("/etc/h"));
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
    }
}
