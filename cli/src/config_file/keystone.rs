//! The section `[swift.keystone]` of a node's configuration file.

use std::collections::BTreeMap;
use std::path::Path;

use hedgerow_swift::KeystoneConfig;
use serde::Deserialize;
use toml::Spanned;

use super::Places;
use crate::gateway::SecretFile;

const USER: &str = "swift.keystone.user";
const PASSWORD_FILE: &str = "swift.keystone.password_file";
const CA_FILE: &str = "swift.keystone.ca_file";
/// Keystone's own limit on a password.
const PASSWORD_BYTES_MAX: usize = 4096;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeystoneTable {
    url: Spanned<String>,
    user: Spanned<String>,
    password: Option<String>,
    password_file: Option<Spanned<String>>,
    user_domain: Option<String>,
    project: Option<String>,
    project_domain: Option<String>,
    ca_file: Option<Spanned<String>>,
    operator_roles: Option<Vec<String>>,
    reader_roles: Option<Vec<String>>,
    #[serde(default)]
    tenants: BTreeMap<String, String>,
}

impl KeystoneTable {
    /// Which file holds the password.
    pub(super) fn secret_file(&self, directory: &Path) -> SecretFile {
        match &self.password_file {
            Some(path) => SecretFile::Own(directory.join(path.get_ref())),
            None => SecretFile::Configuration,
        }
    }

    /// Reads the files that it names, whose paths are relative to `directory`.
    pub(super) fn resolve(
        self,
        places: &mut Places<'_>,
        directory: &Path,
    ) -> anyhow::Result<KeystoneConfig> {
        let url = places.url("swift.keystone.url", self.url)?;
        let user = places.take(USER, 0, self.user);
        let password_file = places.path(PASSWORD_FILE, self.password_file, directory);
        let password = match (self.password, password_file) {
            (Some(password), None) => password,
            (None, Some(path)) => read_password(&path).map_err(|problem| {
                places.wrong(PASSWORD_FILE, 0, &format!("{}: {problem}", path.display()))
            })?,
            _ => return Err(places.wrong(USER, 0, "set either `password` or `password_file`")),
        };
        let ca_file = places.path(CA_FILE, self.ca_file, directory);
        let ca_pem = ca_file.as_deref().map(hedgerow_pki::read_pem).transpose();
        let usual = KeystoneConfig::default();
        Ok(KeystoneConfig {
            url,
            user,
            password,
            user_domain: self.user_domain.unwrap_or(usual.user_domain),
            project: self.project.unwrap_or(usual.project),
            project_domain: self.project_domain.unwrap_or(usual.project_domain),
            ca_pem: ca_pem.map_err(|error| places.wrong(CA_FILE, 0, &error.to_string()))?,
            operator_roles: self.operator_roles.unwrap_or(usual.operator_roles),
            reader_roles: self.reader_roles.unwrap_or(usual.reader_roles),
            tenants: self.tenants,
        })
    }
}

/// The file's one line, without a byte order mark, its line ending and blank lines.
#[expect(clippy::disallowed_methods, reason = "read before there is a node")]
pub(crate) fn read_password(path: &Path) -> Result<String, String> {
    let text = std::fs::File::open(path).and_then(crate::text_file::read_exactly);
    let text = text.map_err(|error| error.to_string())?;
    let fits = |line: &str| line.len() <= PASSWORD_BYTES_MAX && !line.contains(char::is_control);
    match Vec::from_iter(text.lines().filter(|line| !line.trim().is_empty()))[..] {
        [line] if fits(line) => Ok(line.to_owned()),
        _ => Err("it must hold the password alone, as one line of UTF-8".into()),
    }
}
