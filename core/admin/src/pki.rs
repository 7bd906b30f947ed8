//! Join tokens, credentials and certificates.
//!
//! Invariant: the text of a join token is returned once, by the call that creates it.
//! Does not: make keys. The caller makes one, and sends a signing request.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hedgerow_env::WallTime;
use hedgerow_protocol::{
    AdminReply, AdminRequest, CREDENTIAL_SECONDS_DEFAULT, CredentialRecord,
    JOIN_TOKEN_SECONDS_DEFAULT, JoinSecret, JoinTokenView, NodeSigningRequest, PkiReply,
    PkiRequest, Role,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, ErrorCode};

/// Marks the text of a join token, with the version of its format.
const JOIN_TOKEN_PREFIX: &str = "hrj1_";

/// What the text of a join token holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinTicket {
    /// The token's id.
    pub id: u64,
    /// Its secret.
    pub secret: JoinSecret,
    /// SHA-256 of the authority's certificate. The secret is sent only to a node that it signed.
    pub fingerprint: [u8; 32],
    /// RPC addresses of nodes that accept the token.
    pub addresses: Vec<String>,
}

impl JoinTicket {
    /// The token as one word: the prefix, then the fields in base64url.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut bytes = self.id.to_be_bytes().to_vec();
        bytes.extend_from_slice(&self.secret.0);
        bytes.extend_from_slice(&self.fingerprint);
        for address in &self.addresses {
            bytes.extend_from_slice(address.as_bytes());
            bytes.push(b'\n');
        }
        format!("{JOIN_TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Reads what [`JoinTicket::to_text`] wrote; `None` if it is not a whole token.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let encoded = text.trim().strip_prefix(JOIN_TOKEN_PREFIX)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        let (id, rest) = bytes.split_first_chunk::<8>()?;
        let (secret, rest) = rest.split_first_chunk::<16>()?;
        let (fingerprint, rest) = rest.split_first_chunk::<32>()?;
        let addresses = std::str::from_utf8(rest).ok()?.strip_suffix('\n')?;
        Some(Self {
            id: u64::from_be_bytes(*id),
            secret: JoinSecret(*secret),
            fingerprint: *fingerprint,
            addresses: addresses.split('\n').map(str::to_owned).collect(),
        })
    }
}

/// Whether a join token or a credential can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Validity {
    /// It can be used.
    Valid,
    /// A join token that a node has used.
    Used,
    /// Its time is up.
    Expired,
    /// An operator revoked it.
    Revoked,
    /// A recovery has suspended it, until an admin confirms it.
    Suspended,
}

impl Validity {
    pub(crate) fn of(revoked: bool, expires: WallTime, now: WallTime) -> Self {
        if revoked {
            Self::Revoked
        } else if expires <= now {
            Self::Expired
        } else {
            Self::Valid
        }
    }

    /// With the suspension that the `fields` of its record may state.
    pub(crate) fn unless_suspended(self, fields: &hedgerow_protocol::Extensions) -> Self {
        match self {
            Self::Valid if fields.is_suspended() => Self::Suspended,
            other => other,
        }
    }
}

/// A join token to create.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewJoinToken {
    /// How long it can be used; an hour by default.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 604_800)]
    pub lifetime_seconds: Option<u64>,
}

/// A token with which one server can join the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct JoinToken {
    /// Its id, in hexadecimal.
    pub id: String,
    /// Whether it can be used.
    pub state: Validity,
    /// Who created it.
    pub created_by: String,
    /// When it was created.
    pub created: String,
    /// When it expires.
    pub expires: String,
    /// The name of the node that used it.
    pub used_by: Option<String>,
}

impl JoinToken {
    fn of(view: JoinTokenView, now: WallTime) -> Self {
        Self {
            id: format!("{:016x}", view.id),
            state: match view.used_by {
                Some(_) => Validity::Used,
                None => Validity::of(view.revoked, view.expires, now),
            },
            created_by: view.created_by,
            created: view.created.to_string(),
            expires: view.expires.to_string(),
            used_by: view.used_by,
        }
    }
}

/// A new join token, with its secret text.
#[derive(Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct CreatedJoinToken {
    /// Its id, in hexadecimal.
    pub id: String,
    /// When it expires.
    pub expires: String,
    /// The token. It is shown only now.
    pub token: String,
    /// The command to run on the new server. It holds the token.
    pub command: String,
}

impl fmt::Debug for CreatedJoinToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (formatter.debug_struct("CreatedJoinToken"))
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// What a credential may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CredentialRole {
    /// Everything.
    Admin,
    /// Disks and the daily running of nodes.
    Operator,
    /// Reads; changes nothing.
    Viewer,
}

impl From<CredentialRole> for Role {
    fn from(role: CredentialRole) -> Self {
        match role {
            CredentialRole::Admin => Self::Admin,
            CredentialRole::Operator => Self::Operator,
            CredentialRole::Viewer => Self::Viewer,
        }
    }
}

/// A credential to create, for a key that the requester keeps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewCredential {
    /// Who it is for.
    #[schema(
        min_length = 1,
        max_length = 64,
        pattern = "^[A-Za-z0-9][A-Za-z0-9._@-]*$"
    )]
    pub name: String,
    /// What it may do.
    pub role: CredentialRole,
    /// How long it is valid; a year by default.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 315_360_000)]
    pub lifetime_seconds: Option<u64>,
    /// A certificate signing request (PKCS #10) in PEM. Only its public key is used.
    #[schema(max_length = 8192)]
    pub signing_request: String,
}

/// A client certificate for the command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Credential {
    /// The serial number of its certificate, in hexadecimal.
    pub serial: String,
    /// Who it is for.
    pub name: String,
    /// What it may do.
    pub role: CredentialRole,
    /// Whether it can be used.
    pub state: Validity,
    /// When it was issued.
    pub created: String,
    /// When it expires.
    pub expires: String,
}

impl Credential {
    fn of(record: &CredentialRecord, now: WallTime) -> Self {
        Self {
            serial: record.serial.clone(),
            name: record.name.clone(),
            role: match record.role {
                Role::Admin => CredentialRole::Admin,
                Role::Operator => CredentialRole::Operator,
                // The authority issues no credential to a tenant.
                Role::Viewer | Role::Tenant(_) => CredentialRole::Viewer,
            },
            state: Validity::of(record.revoked, record.expires, now)
                .unless_suspended(&record.extensions),
            created: record.created.to_string(),
            expires: record.expires.to_string(),
        }
    }
}

/// A new credential. Its file is the private key, `certificate` and `authority`, in this order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct CreatedCredential {
    /// The credential.
    pub credential: Credential,
    /// Its certificate, in PEM.
    pub certificate: String,
    /// The authority's certificate, in PEM.
    pub authority: String,
}

/// The cluster's certificate authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct CertificateAuthority {
    /// Its certificate, in PEM, for browsers and `curl --cacert`.
    pub certificate: String,
    /// SHA-256 of the certificate, in hexadecimal.
    pub fingerprint: String,
    /// When the certificate expires.
    pub expires: String,
    /// Whether the cluster's metadata holds its key, so that every node can sign.
    pub replicated: bool,
}

/// A certificate issued to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeCertificate {
    /// The certificate, in PEM.
    pub certificate: String,
    /// The authority's certificate, in PEM.
    pub authority: String,
    /// RPC addresses of nodes of the cluster.
    pub seeds: Vec<String>,
}

pub(crate) fn unexpected(reply: PkiReply) -> AdminError {
    AdminError::unexpected(&AdminReply::Pki(Box::new(reply)))
}

impl AdminClient {
    pub(crate) async fn call_pki(&self, request: PkiRequest) -> Result<PkiReply, AdminError> {
        match self.call(AdminRequest::Pki(request)).await? {
            AdminReply::Pki(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    /// Creates a token with which one server can join.
    ///
    /// # Errors
    /// [`ErrorCode::Invalid`] if the cluster has no authority or the lifetime is beyond its limit.
    pub async fn create_join_token(
        &self,
        new: NewJoinToken,
    ) -> Result<CreatedJoinToken, AdminError> {
        let (mut id, mut secret) = ([0; 8], [0; 16]);
        id.copy_from_slice(&self.env.secret(8));
        secret.copy_from_slice(&self.env.secret(16));
        let (id, secret) = (u64::from_be_bytes(id), JoinSecret(secret));
        let lifetime_seconds = new.lifetime_seconds.unwrap_or(JOIN_TOKEN_SECONDS_DEFAULT);
        let request = PkiRequest::CreateJoinToken {
            id,
            secret,
            lifetime_seconds,
        };
        match self.call_pki(request).await? {
            PkiReply::JoinTokenCreated {
                token,
                fingerprint,
                addresses,
            } => {
                let text = JoinTicket {
                    id,
                    secret,
                    fingerprint,
                    addresses,
                }
                .to_text();
                Ok(CreatedJoinToken {
                    id: format!("{id:016x}"),
                    expires: token.expires.to_string(),
                    command: format!("hedgerow cluster join {text}"),
                    token: text,
                })
            }
            other => Err(unexpected(other)),
        }
    }

    async fn call_for_join_tokens(
        &self,
        request: PkiRequest,
    ) -> Result<Vec<JoinToken>, AdminError> {
        match self.call_pki(request).await? {
            PkiReply::JoinTokens(views) => {
                let now = self.env.wall();
                Ok(views
                    .into_iter()
                    .map(|view| JoinToken::of(view, now))
                    .collect())
            }
            other => Err(unexpected(other)),
        }
    }

    /// The join tokens, by id. Those that expired over a day ago may be gone.
    ///
    /// # Errors
    /// The caller is no admin, or no answer.
    pub async fn join_tokens(&self) -> Result<Vec<JoinToken>, AdminError> {
        self.call_for_join_tokens(PkiRequest::ListJoinTokens).await
    }

    /// Makes the join token `id` unusable. Idempotent.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`], or no answer.
    pub async fn revoke_join_token(&self, id: &str) -> Result<JoinToken, AdminError> {
        // The text is not quoted: it may be the token itself.
        let not_found = || AdminError::new(ErrorCode::NotFound, "no join token has this id");
        let id = u64::from_str_radix(id, 16).map_err(|_| not_found())?;
        let mut revoked = self
            .call_for_join_tokens(PkiRequest::RevokeJoinToken { id })
            .await?;
        revoked.pop().ok_or_else(not_found)
    }

    async fn call_for_certificate(
        &self,
        request: PkiRequest,
    ) -> Result<NodeCertificate, AdminError> {
        match self.call_pki(request).await? {
            PkiReply::NodeCertificate {
                certificate,
                authority,
                seeds,
            } => Ok(NodeCertificate {
                certificate,
                authority,
                seeds,
            }),
            other => Err(unexpected(other)),
        }
    }

    /// Exchanges a join token for a node's certificate. This client must trust only the authority
    /// with the ticket's fingerprint.
    ///
    /// # Errors
    /// [`ErrorCode::Unauthenticated`] if the token is unknown, used, expired or revoked;
    /// [`ErrorCode::Forbidden`] if the node was removed.
    pub async fn join(
        &self,
        ticket: &JoinTicket,
        request: NodeSigningRequest,
    ) -> Result<NodeCertificate, AdminError> {
        let (id, secret) = (ticket.id, ticket.secret);
        self.call_for_certificate(PkiRequest::Join {
            id,
            secret,
            request,
        })
        .await
    }

    /// Obtains a new certificate for the node that this client acts as.
    ///
    /// # Errors
    /// [`ErrorCode::Forbidden`] if the caller is not that node, or the node was removed.
    pub async fn renew_certificate(
        &self,
        request: NodeSigningRequest,
    ) -> Result<NodeCertificate, AdminError> {
        self.call_for_certificate(PkiRequest::Renew(request)).await
    }

    /// Issues the certificate of a credential.
    ///
    /// # Errors
    /// [`ErrorCode::Invalid`] if the cluster has no authority, or a field is wrong.
    pub async fn create_credential(
        &self,
        new: NewCredential,
    ) -> Result<CreatedCredential, AdminError> {
        let request = PkiRequest::CreateCredential {
            name: new.name,
            role: new.role.into(),
            lifetime_seconds: new.lifetime_seconds.unwrap_or(CREDENTIAL_SECONDS_DEFAULT),
            signing_request: new.signing_request,
        };
        match self.call_pki(request).await? {
            PkiReply::CredentialCreated { record, authority } => Ok(CreatedCredential {
                credential: Credential::of(&record, self.env.wall()),
                certificate: record.certificate,
                authority,
            }),
            other => Err(unexpected(other)),
        }
    }

    async fn call_for_credentials(
        &self,
        request: PkiRequest,
    ) -> Result<Vec<Credential>, AdminError> {
        match self.call_pki(request).await? {
            PkiReply::Credentials(records) => {
                let now = self.env.wall();
                Ok(records
                    .iter()
                    .map(|record| Credential::of(record, now))
                    .collect())
            }
            other => Err(unexpected(other)),
        }
    }

    /// The credentials, by serial number.
    ///
    /// # Errors
    /// The caller is no admin, or no answer.
    pub async fn credentials(&self) -> Result<Vec<Credential>, AdminError> {
        self.call_for_credentials(PkiRequest::ListCredentials).await
    }

    /// Revokes the credential with this serial number, or all of this name. Idempotent.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`], or no answer.
    pub async fn revoke_credential(&self, credential: &str) -> Result<Vec<Credential>, AdminError> {
        let credential = credential.to_owned();
        self.call_for_credentials(PkiRequest::RevokeCredential { credential })
            .await
    }

    /// The cluster's certificate authority.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`] if the node has no certificate, or no answer.
    pub async fn authority(&self) -> Result<CertificateAuthority, AdminError> {
        match self.call_pki(PkiRequest::ShowAuthority).await? {
            PkiReply::Authority {
                certificate,
                fingerprint,
                expires,
                replicated,
            } => Ok(CertificateAuthority {
                certificate,
                fingerprint: hex::encode(fingerprint),
                expires: expires.to_string(),
                replicated,
            }),
            other => Err(unexpected(other)),
        }
    }
}
