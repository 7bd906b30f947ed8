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

/// Claims that a user can set to anything, unless the second claim is true (Core 5.1).
const PROOFS: [(&str, &str); 2] = [
    ("email", "email_verified"),
    ("phone_number", "phone_number_verified"),
];

/// Why a user's claims give no groups.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoGroups {
    #[error("the provider sends no such claim in the ID token or in UserInfo")]
    Missing,
    #[error("the provider does not send {0} as true")]
    Unverified(&'static str),
    /// Entra ID refers to its own API instead, above 200 groups.
    #[error(
        "the provider leaves it out, as for a user with too many groups: have it send only the \
         groups that are assigned to this application, or use roles"
    )]
    Withheld,
}

/// Some providers send a boolean as text.
pub(super) fn is_true(value: &Value) -> bool {
    value.as_bool() == Some(true) || value == "true"
}

impl OidcConfig {
    /// The values of the claim `groups_claim`.
    pub(super) fn groups<'a>(&self, claims: &'a Value) -> Result<Vec<&'a str>, NoGroups> {
        let name = &self.groups_claim;
        let nested = || {
            name.split('.')
                .try_fold(claims, |value, key| value.get(key))
        };
        let groups = match claims.get(name).or_else(nested) {
            Some(Value::Array(groups)) => groups.iter().filter_map(Value::as_str).collect(),
            // Zitadel's roles are the keys of an object.
            Some(Value::Object(groups)) => {
                let granted = groups
                    .iter()
                    .filter(|(_, it)| it.is_object() || **it == true);
                granted.map(|(name, _)| name.as_str()).collect()
            }
            Some(Value::String(single)) => vec![single.as_str()],
            // Core 5.6.2.
            _ if claims["_claim_names"].get(name).is_some() => return Err(NoGroups::Withheld),
            _ => return Err(NoGroups::Missing),
        };
        match PROOFS.into_iter().find(|(claim, _)| claim == name) {
            Some((_, proof)) if !is_true(&claims[proof]) => Err(NoGroups::Unverified(proof)),
            _ => Ok(groups),
        }
    }

    /// The highest role of these groups; among tenants, the first by name.
    pub(super) fn role(&self, groups: &[&str]) -> Option<&(RoleName, Option<String>)> {
        // Keycloak sends paths. Elsewhere `/admins` could be another group than `admins`.
        let is_keycloak = self.issuer.contains("/realms/");
        let roles = groups.iter().filter_map(|group| {
            let relative = group.strip_prefix('/').filter(|_| is_keycloak);
            let in_other_case = || {
                let mut roles = self.roles.iter().filter(|_| self.groups_claim == "email");
                Some(roles.find(|(name, _)| name.eq_ignore_ascii_case(group))?.1)
            };
            (self.roles.get(*group))
                .or_else(|| self.roles.get(relative?))
                .or_else(in_other_case)
        });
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
        let role = |claims: Value| Some(config.role(&config.groups(&claims).ok()?)?.0);
        assert_eq!(
            role(json!({ "realm": { "roles": ["a", "c", "b"] } })),
            Some(RoleName::Admin)
        );
        assert_eq!(role(json!({ "realm.roles": "a" })), Some(RoleName::Tenant));
        assert_eq!(role(json!({ "realm": { "roles": ["C", 1] } })), None);
        assert_eq!(role(json!({ "groups": ["c"] })), None);
    }

    fn reading(groups_claim: &str) -> OidcConfig {
        OidcConfig {
            groups_claim: groups_claim.into(),
            roles: BTreeMap::from([("admins".into(), (RoleName::Admin, None))]),
            ..OidcConfig::default()
        }
    }

    #[test]
    fn only_addresses_match_in_any_case() {
        assert!(reading("email").role(&["Admins"]).is_some());
        assert!(reading("groups").role(&["Admins"]).is_none());
    }

    #[test]
    fn an_address_counts_only_if_the_provider_has_verified_it() {
        for (claim, proof) in PROOFS {
            let config = reading(claim);
            for verified in [json!(true), json!("true")] {
                let claims = json!({ claim: "a", proof: verified });
                assert_eq!(config.groups(&claims), Ok(vec!["a"]));
            }
            for verified in [json!(false), json!("false"), Value::Null] {
                let claims = json!({ claim: "a", proof: verified });
                assert_eq!(config.groups(&claims), Err(NoGroups::Unverified(proof)));
            }
        }
    }

    #[test]
    fn groups_are_read_as_keycloak_zitadel_and_entra_send_them() {
        let mut config = reading("groups");
        assert_eq!(config.role(&["/admins"]), None);
        config.issuer = "https://id.example.org/realms/staff".into();
        assert_eq!(config.role(&["/admins"]), Some(&(RoleName::Admin, None)));
        assert_eq!(config.role(&["/sales/admins", "/admins/guests"]), None);

        let zitadel = json!({ "groups": { "admins": { "1": "example.org" } } });
        assert_eq!(config.groups(&zitadel), Ok(vec!["admins"]));
        let entra = json!({ "_claim_names": { "groups": "src1" } });
        assert_eq!(config.groups(&entra), Err(NoGroups::Withheld));
        assert_eq!(config.groups(&json!({})), Err(NoGroups::Missing));
    }
}
