//! [`OidcConfig`]: the identity provider, and what its groups may do.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use hedgerow_admin::RoleName;
use serde_json::Value;

/// Login by OpenID Connect.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct OidcConfig {
    /// The provider's issuer URL, exactly as its discovery document has it.
    pub issuer: String,
    /// As registered there.
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<String>,
    /// Where browsers reach the web UI, without a slash at its end.
    pub public_url: String,
    /// Asked for beside `openid`.
    pub scopes: Vec<String>,
    /// The claim that lists a user's groups. Dots lead into objects.
    pub groups_claim: String,
    /// By group: its role, and the tenant of the role `tenant`.
    pub roles: BTreeMap<String, (RoleName, Option<String>)>,
    /// How long a login lasts.
    pub session: Duration,
    /// Who signs the provider's certificate, in PEM; by default the system's authorities.
    pub ca_pem: Option<String>,
}

impl fmt::Debug for OidcConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("OidcConfig")
            .field("issuer", &self.issuer)
            .finish_non_exhaustive()
    }
}

impl OidcConfig {
    /// `None` if `claims` lack the claim.
    pub(super) fn groups<'a>(&self, claims: &'a Value) -> Option<Vec<&'a str>> {
        let nested = || {
            self.groups_claim
                .split('.')
                .try_fold(claims, |value, key| value.get(key))
        };
        match claims.get(&self.groups_claim).or_else(nested)? {
            Value::Array(groups) => Some(groups.iter().filter_map(Value::as_str).collect()),
            single => Some(vec![single.as_str()?]),
        }
    }

    /// The highest role of these groups; among tenants, the first by name.
    pub(super) fn role(&self, groups: &[&str]) -> Option<&(RoleName, Option<String>)> {
        let roles = groups.iter().filter_map(|group| self.roles.get(*group));
        roles.min_by_key(|(role, tenant)| (*role as u8, tenant))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_user_gets_the_highest_role_of_the_groups_in_the_claim() {
        let config = OidcConfig {
            groups_claim: "realm.roles".into(),
            roles: BTreeMap::from([
                ("a".into(), (RoleName::Tenant, Some("acme".into()))),
                ("b".into(), (RoleName::Viewer, None)),
                ("c".into(), (RoleName::Admin, None)),
            ]),
            ..OidcConfig::default()
        };
        let role = |claims: Value| Some(config.role(&config.groups(&claims)?)?.0);
        assert_eq!(
            role(json!({ "realm": { "roles": ["a", "c", "b"] } })),
            Some(RoleName::Admin)
        );
        assert_eq!(role(json!({ "realm.roles": "a" })), Some(RoleName::Tenant));
        assert_eq!(role(json!({ "realm": { "roles": ["C", 1] } })), None);
        assert_eq!(role(json!({ "groups": ["c"] })), None);
    }
}
