//! The section `[api.oidc]` of a node's configuration file.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use hedgerow_admin::RoleName;
use hedgerow_api::{OidcConfig, is_secure_url};
use serde::Deserialize;
use toml::Spanned;

use super::Places;
use super::keystone::read_password;

const SECRET_FILE: &str = "api.oidc.client_secret_file";
const CA_FILE: &str = "api.oidc.ca_file";
const ROLES: &str = "api.oidc.roles";
const SESSION: &str = "api.oidc.session";
/// A working day.
const SESSION_DEFAULT: Duration = Duration::from_secs(8 * 3600);
/// A user who has left a group keeps its role that long.
const SESSION_MAX: Duration = Duration::from_secs(30 * 86_400);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OidcTable {
    issuer: Spanned<String>,
    client_id: String,
    client_secret_file: Option<Spanned<String>>,
    public_url: Spanned<String>,
    scopes: Option<Vec<String>>,
    groups_claim: Option<String>,
    session: Option<Spanned<String>>,
    ca_file: Option<Spanned<String>>,
    roles: BTreeMap<String, Spanned<String>>,
}

fn role(text: &str) -> Option<(RoleName, Option<String>)> {
    Some(match text {
        "admin" => (RoleName::Admin, None),
        "operator" => (RoleName::Operator, None),
        "viewer" => (RoleName::Viewer, None),
        _ => {
            let tenant = text
                .strip_prefix("tenant:")
                .filter(|name| !name.is_empty())?;
            (RoleName::Tenant, Some(tenant.into()))
        }
    })
}

fn secure_url(
    places: &mut Places<'_>,
    key: &'static str,
    value: Spanned<String>,
) -> anyhow::Result<String> {
    let url = places.url(key, value)?;
    if !is_secure_url(&url) || !url.is_ascii() || url.contains(['?', '#', '@']) {
        let problem = "it must be a plain URL with https://, or http:// on this machine";
        return Err(places.wrong(key, 0, problem));
    }
    Ok(url)
}

impl OidcTable {
    /// Reads the files that it names, whose paths are relative to `directory`.
    pub(super) fn resolve(
        self,
        places: &mut Places<'_>,
        directory: &Path,
    ) -> anyhow::Result<OidcConfig> {
        let mut config = OidcConfig::default();
        config.issuer = secure_url(places, "api.oidc.issuer", self.issuer)?;
        config.public_url = secure_url(places, "api.oidc.public_url", self.public_url)?
            .trim_end_matches('/')
            .into();
        config.client_id = self.client_id;
        config.scopes = self
            .scopes
            .unwrap_or_else(|| vec!["profile".into(), "email".into()]);
        config.groups_claim = self.groups_claim.unwrap_or_else(|| "groups".into());
        if let Some(path) = places.path(SECRET_FILE, self.client_secret_file, directory) {
            let wrong =
                |problem| places.wrong(SECRET_FILE, 0, &format!("{}: {problem}", path.display()));
            config.client_secret = Some(read_password(&path).map_err(wrong)?);
        }
        let ca_file = places.path(CA_FILE, self.ca_file, directory);
        let ca_pem = ca_file.as_deref().map(hedgerow_pki::read_pem).transpose();
        config.ca_pem = ca_pem.map_err(|error| places.wrong(CA_FILE, 0, &error.to_string()))?;
        let session = self
            .session
            .map(|text| crate::duration::parse_long(&places.take(SESSION, 0, text)));
        config.session = match session.unwrap_or(Ok(SESSION_DEFAULT)) {
            Ok(time) if time.as_secs() >= 60 && time <= SESSION_MAX => time,
            _ => return Err(places.wrong(SESSION, 0, "use a time from 1m to 30d, such as \"8h\"")),
        };
        for (entry, (group, text)) in self.roles.into_iter().enumerate() {
            let role = role(&places.take(ROLES, entry, text));
            let problem = "a role is admin, operator, viewer or tenant:NAME";
            config.roles.insert(
                group,
                role.ok_or_else(|| places.wrong(ROLES, entry, problem))?,
            );
        }
        Ok(config)
    }
}
