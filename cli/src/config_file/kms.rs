//! The table `[kms]` of a node's configuration.

use std::path::{Path, PathBuf};

use anyhow::bail;
use hedgerow_kms::{KeyCommand, KeyFile, KmipConfig, Provider};
use hedgerow_node::check_address;
use hedgerow_protocol::Roles;
use serde::Deserialize;
use toml::Spanned;

use super::Places;

/// The port that IANA has assigned to KMIP.
const KMIP_PORT: u16 = 5696;
/// They share the time of one call.
const SERVERS_MAX: usize = 4;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KmsTable {
    file: Option<Spanned<String>>,
    command: Option<Spanned<Vec<String>>>,
    kmip: Option<KmipTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KmipTable {
    servers: Spanned<Vec<String>>,
    server_name: Option<Spanned<String>>,
    ca: Spanned<String>,
    certificate: Spanned<String>,
    private_key: Spanned<String>,
}

/// `directory` holds the configuration file.
pub(super) fn resolve(
    places: &mut Places<'_>,
    table: Option<KmsTable>,
    (roles, data_directory): (Roles, &str),
    directory: &Path,
) -> anyhow::Result<Option<Provider>> {
    let Some(table) = table else { return Ok(None) };
    if !roles.contains(Roles::PROXY) {
        let problem = "only a node with the role proxy may have [kms]: others never see a key";
        return Err(places.wrong("roles", 0, problem));
    }
    Ok(Some(match (table.file, table.command, table.kmip) {
        (Some(file), None, None) => {
            let path = path(places, "kms.file", file, directory)?;
            if is_within(&path, Path::new(data_directory)) {
                let problem = "it is within data_directory, so a copy of the data would have its \
                               keys: keep it on another device, such as in /etc/hedgerow";
                return Err(places.wrong("kms.file", 0, problem));
            }
            Provider::File(KeyFile::new(path))
        }
        (None, Some(words), None) => Provider::Command(command(places, words, directory)?),
        (None, None, Some(table)) => Provider::Kmip(kmip(places, table, directory)?),
        _ => bail!("[kms]: give exactly one of `file`, `command` and the table [kms.kmip]"),
    }))
}

pub(crate) fn is_within(path: &Path, directory: &Path) -> bool {
    let real = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path));
    matches!((real(path), real(directory)), (Ok(path), Ok(directory)) if path.starts_with(&directory))
}

fn path(
    places: &mut Places<'_>,
    key: &'static str,
    value: Spanned<String>,
    directory: &Path,
) -> anyhow::Result<PathBuf> {
    match places.take(key, 0, value) {
        path if path.trim().is_empty() => Err(places.wrong(key, 0, "it needs a path")),
        path => Ok(directory.join(path)),
    }
}

fn command(
    places: &mut Places<'_>,
    words: Spanned<Vec<String>>,
    directory: &Path,
) -> anyhow::Result<KeyCommand> {
    let words = places.take("kms.command", 0, words);
    let Some((program, arguments)) = words.split_first().filter(|(first, _)| !first.is_empty())
    else {
        let problem = "name a program and its arguments, such as [\"/usr/local/bin/keys\"]";
        return Err(places.wrong("kms.command", 0, problem));
    };
    Ok(KeyCommand {
        program: match program.contains('/') {
            true => directory.join(program),
            false => program.into(),
        },
        arguments: arguments.to_vec(),
        directory: directory.to_owned(),
    })
}

fn kmip(places: &mut Places<'_>, table: KmipTable, directory: &Path) -> anyhow::Result<KmipConfig> {
    const SERVERS: &str = "kms.kmip.servers";
    const NAME: &str = "kms.kmip.server_name";
    let mut servers = places.take(SERVERS, 0, table.servers);
    if !(1..=SERVERS_MAX).contains(&servers.len()) {
        let problem = format!("list 1 to {SERVERS_MAX} servers that have the same keys");
        return Err(places.wrong(SERVERS, 0, &problem));
    }
    for server in &mut servers {
        if hedgerow_pki::is_host(server) && !server.contains(':') {
            *server = format!("{server}:{KMIP_PORT}");
        }
        check_address(server, false).map_err(|problem| places.wrong(SERVERS, 0, &problem))?;
    }
    let server_name = table.server_name.map(|name| places.take(NAME, 0, name));
    if (server_name.as_ref()).is_some_and(|name| !hedgerow_pki::is_host(name)) {
        return Err(places.wrong(NAME, 0, "give a host name or an IP address, without a port"));
    }
    Ok(KmipConfig {
        servers,
        server_name,
        ca: path(places, "kms.kmip.ca", table.ca, directory)?,
        certificate: path(places, "kms.kmip.certificate", table.certificate, directory)?,
        private_key: path(places, "kms.kmip.private_key", table.private_key, directory)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = include_str!("../../../docs/operations/node.example.toml");
    const KMIP: &str = "[kms.kmip]\nca = 'ca'\ncertificate = 'c'\nprivate_key = '/k'\n";

    fn check(text: &str) -> Result<Option<Provider>, String> {
        let file = super::super::parse_in(text, Path::new("/etc/h"));
        Ok(file.map_err(|error| format!("{error:#}"))?.kms)
    }

    #[test]
    fn paths_are_relative_to_the_file_and_kmip_has_a_default_port() {
        assert_eq!(check(EXAMPLE), Ok(None));
        let file = Provider::File(KeyFile::new("/etc/h/keys"));
        assert_eq!(
            check(&format!("{EXAMPLE}[kms]\nfile = 'keys'")),
            Ok(Some(file))
        );
        let kmip = Provider::Kmip(KmipConfig {
            servers: vec!["a.example:5696".into(), "[::1]:7".into()],
            server_name: None,
            ca: "/etc/h/ca".into(),
            certificate: "/etc/h/c".into(),
            private_key: "/k".into(),
        });
        let text = format!("{EXAMPLE}{KMIP}servers = ['a.example', '[::1]:7']");
        assert_eq!(check(&text), Ok(Some(kmip)));
    }

    #[test]
    fn a_wrong_value_names_its_key_and_what_is_allowed() {
        for (table, cause) in [
            ("[kms]", "exactly one of"),
            ("[kms]\nfile = 'a'\ncommand = ['b']", "exactly one of"),
            ("[kms]\nfile = ''", "kms.file: it needs a path"),
            (
                "[kms]\nfile = '/var/lib/hedgerow/k'",
                "within data_directory",
            ),
            ("[kms]\ncommand = []", "kms.command: name a program"),
            ("[kms]\ncommand = 'a b'", "expected a sequence"),
            (
                &format!("{KMIP}servers = []"),
                "kms.kmip.servers: list 1 to 4",
            ),
            (&format!("{KMIP}servers = ['a:b']"), "HOST:PORT"),
            ("[kms.kmip]\nservers = ['a']", "missing field `ca`"),
        ] {
            let error = check(&format!("{EXAMPLE}{table}")).unwrap_err();
            assert!(error.contains(cause), "{table}: {error}");
        }
        let roles = r#"roles = ["pages", "hblock", "proxy"]"#;
        let (storage, _) = EXAMPLE.split_once("[iscsi]").unwrap();
        let storage = storage.replace(roles, "roles = ['hblock']");
        let error = check(&format!("{storage}[kms]\nfile = 'keys'")).unwrap_err();
        assert!(
            error.contains("roles: only a node with the role proxy"),
            "{error}"
        );
    }
}
