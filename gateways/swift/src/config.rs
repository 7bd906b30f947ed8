//! [`SwiftConfig`]: the gateway's settings.

use std::collections::BTreeMap;

/// The section `[swift]`, without what the HTTP server takes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SwiftConfig {
    /// What clients are told that this service's URL begins with; by default what they have used.
    pub public_url: Option<String>,
    /// Accept the tokens of this Keystone.
    pub keystone: Option<KeystoneConfig>,
}

/// The section `[swift.keystone]`. `Default` has the default of each key that has one.
#[derive(Clone, PartialEq, Eq)]
pub struct KeystoneConfig {
    /// Its URL, up to and including `/v3`.
    pub url: String,
    /// The service user that validates tokens.
    pub user: String,
    /// That user's password.
    pub password: String,
    /// The name of that user's domain.
    pub user_domain: String,
    /// The project in which that user has the role `service` or `admin`.
    pub project: String,
    /// The name of that project's domain.
    pub project_domain: String,
    /// The authorities that sign Keystone's certificate, as PEM; `None` for the system's.
    pub ca_pem: Option<String>,
    /// The roles that give full access to a project's account.
    pub operator_roles: Vec<String>,
    /// The roles that give read access to it.
    pub reader_roles: Vec<String>,
    /// Tenants by project id. Any other project has the tenant that is called as its id.
    pub tenants: BTreeMap<String, String>,
}

impl Default for KeystoneConfig {
    fn default() -> Self {
        Self {
            url: String::new(),
            user: String::new(),
            password: String::new(),
            user_domain: "Default".into(),
            project: "service".into(),
            project_domain: "Default".into(),
            ca_pem: None,
            operator_roles: vec!["admin".into(), "swiftoperator".into()],
            reader_roles: Vec::new(),
            tenants: BTreeMap::new(),
        }
    }
}

impl std::fmt::Debug for KeystoneConfig {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (formatter.debug_struct("KeystoneConfig"))
            .field("url", &self.url)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}
