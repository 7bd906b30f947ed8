//! The command `hedgerow token`.
//!
//! Invariant: without `--json`, `create` prints only the secret on standard output, so that a
//! script can capture it.

use clap::{Subcommand, ValueEnum};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AccessKey, NewToken, RoleName, Token};
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::Column::Left;
use crate::render::{self, printable};
use crate::{confirm, duration};

/// `hedgerow token`
#[derive(Subcommand, Debug)]
pub(crate) enum TokenCommand {
    /// Create a token, and print its secret once
    Create {
        /// The token's name, which the audit log shows
        name: String,
        /// What the token may do
        #[arg(long, value_enum, required_unless_present = "tenant")]
        role: Option<Role>,
        /// Confine the token to this tenant's disks; implies `--role tenant`
        #[arg(long, value_name = "NAME", required_if_eq("role", "tenant"))]
        tenant: Option<String>,
        /// Its lifetime, such as 12h or 30d, or `never`
        #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = lifetime)]
        expires: Lifetime,
    },
    /// List the tokens, without their secrets
    List,
    /// Revoke a token, at once and on every node
    Revoke {
        /// The token's name
        name: String,
        /// Also delete the access keys that were created with it. Without this flag a terminal is
        /// asked, and a script gets a warning
        #[arg(long)]
        delete_keys: bool,
    },
}

/// The value of `--role`.
#[derive(ValueEnum, Debug, Clone, Copy)]
pub(crate) enum Role {
    /// Everything
    Admin,
    /// Disks, drains, maintenance, scrubs and splits
    Operator,
    /// Only reads
    Viewer,
    /// The disks of one tenant
    Tenant,
}

/// The value of `--expires`, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lifetime(Option<u64>);

fn lifetime(text: &str) -> Result<Lifetime, String> {
    if text == "never" {
        return Ok(Lifetime(None));
    }
    let parsed = duration::parse(text).map_err(|error| format!("{error}, or `never`"))?;
    Ok(Lifetime(Some(parsed.as_secs())))
}

/// Runs `hedgerow token`.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: TokenCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let (client, in_json) = (&session.client, session.options.json);
        match command {
            TokenCommand::Create {
                name,
                role,
                tenant,
                expires,
            } => {
                let role = match role {
                    Some(Role::Admin) => RoleName::Admin,
                    Some(Role::Operator) => RoleName::Operator,
                    Some(Role::Viewer) => RoleName::Viewer,
                    Some(Role::Tenant) | None => RoleName::Tenant,
                };
                let new = NewToken {
                    name,
                    role,
                    tenant,
                    expires_in_seconds: expires.0,
                };
                let creating = client.create_token(&new);
                let created = session.wait("creating the token", creating).await?;
                if in_json {
                    say!("{}", render::json(&created));
                } else {
                    eprintln!("{}", printable(&announcement(&created.token)));
                    say!("{}", created.secret.unwrap_or_default());
                }
            }
            TokenCommand::List => {
                let tokens = session.wait("listing tokens", client.tokens()).await?;
                if in_json {
                    say!("{}", render::json(&json!({ "tokens": tokens })));
                } else if tokens.is_empty() {
                    let create = (session.options).command_line("token create NAME --role viewer");
                    say!("there are no tokens; to create one, run `{create}`");
                } else {
                    say!("{}", table(&tokens));
                }
            }
            TokenCommand::Revoke { name, delete_keys } => {
                revoke(session, &name, delete_keys).await?
            }
        }
        Ok(())
    })
}

fn names(keys: &[AccessKey]) -> String {
    Vec::from_iter(keys.iter().map(|key| format!("{} ({})", key.name, key.id))).join(", ")
}

/// The token is revoked before anything is asked, since it may have leaked.
async fn revoke(session: &Session, name: &str, delete_keys: bool) -> anyhow::Result<()> {
    let (client, in_json) = (&session.client, session.options.json);
    let revoking = async {
        match delete_keys {
            true => client.revoke_token_and_keys(name).await,
            false => Ok((client.revoke_token(name).await?, Vec::new())),
        }
    };
    let (token, mut deleted) = session.wait("revoking the token", revoking).await?;
    if !in_json {
        say!("revoked the token {}", printable(&token.name));
    }
    let mut kept = (session.wait("listing its keys", client.keys_created_by(&token))).await?;
    let text = format!("it created access keys, which still work: {}", names(&kept));
    if !kept.is_empty() {
        if confirm::is_interactive() && confirm::ask(&text, "Delete them too?").is_ok() {
            let deleting = client.delete_keys_created_by(&token);
            (deleted, kept) = (
                session.wait("deleting its keys", deleting).await?,
                Vec::new(),
            );
        } else {
            confirm::warn(&[format!("{text}; `hedgerow key delete` deletes one")]);
        }
    }
    if in_json {
        let mut document = json!(token);
        (document["deleted_keys"], document["kept_keys"]) = (json!(deleted), json!(kept));
        say!("{}", render::json(&document));
    } else if !deleted.is_empty() {
        say!("deleted the access keys {}", printable(&names(&deleted)));
    }
    Ok(())
}

fn announcement(token: &Token) -> String {
    let holder = match &token.tenant {
        Some(tenant) => format!("for the tenant {tenant}"),
        None => format!("with the role {}", token.role),
    };
    let expiry = match &token.expires_at {
        Some(time) => format!("expires at {time}"),
        None => "never expires".to_owned(),
    };
    let name = &token.name;
    format!("created the token {name} {holder}; it {expiry}. Its secret is shown only this once:")
}

fn table(tokens: &[Token]) -> String {
    let columns = [
        Left("NAME", 12),
        Left("ROLE", 9),
        Left("TENANT", 9),
        Left("EXPIRES", 25),
        Left("CREATED BY", 10),
        Left("LAST USED", 0),
    ];
    let row = |token: &Token| {
        let expires = token.expires_at.as_deref().unwrap_or("never");
        let state = match (token.expired, token.suspended) {
            (true, _) => " (expired)",
            (_, true) => " (suspended)",
            _ => "",
        };
        [
            token.name.clone(),
            token.role.to_string(),
            token.tenant.as_deref().unwrap_or("-").to_owned(),
            format!("{expires}{state}"),
            token.created_by.clone(),
            render::last_use(token.last_used_at.as_deref()),
        ]
    };
    render::table(columns, tokens.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_lifetime_is_that_of_the_api() {
        let default = Some(hedgerow_admin::TOKEN_LIFETIME_SECONDS_DEFAULT);
        assert_eq!(lifetime("90d"), Ok(Lifetime(default)));
        assert_eq!(lifetime("never"), Ok(Lifetime(None)));
        assert!(lifetime("90").unwrap_err().contains("`never`"));
    }
}
