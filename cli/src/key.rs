//! The commands `hedgerow key ...`.
//!
//! Invariants: without `--json`, `create` and `import` print only shell assignments on standard
//! output, so that a script can evaluate them; no secret is taken from the command line.

mod import;
mod text;

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::{Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AccessKey, AccessKeySpec, AdminError, ErrorCode};
use hedgerow_env::WallTime;
use hedgerow_protocol::ACCESS_KEY_ID_BYTES;
use serde_json::json;

use crate::client::{Session, shell_word};
use crate::disk::unless_none;
use crate::out::say;
use crate::render::{self, printable};
use crate::{confirm, duration, text_file};

/// The end of the year 9999, the last time that RFC 3339 can state.
const EXPIRY_MAX: WallTime = WallTime(253_402_300_799_000);

/// `hedgerow key ...`
#[derive(Subcommand, Debug)]
pub(crate) enum KeyCommand {
    /// Create an access key, and print its secret once
    Create(KeyFlags),
    /// Import a key's id and secret from another system, so that its clients keep working
    Import(ImportKey),
    /// Show an access key with its limits and its policy, without its secret
    Show {
        /// The key's id or name
        key: String,
        /// Its tenant, or `none`, if several have a key of that name
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// List the access keys with their limits, without their secrets
    List {
        /// Only the keys of this tenant, or with `none` those without one
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// Delete an access key. Every node refuses it within two seconds
    Delete {
        /// The key's id or name
        key: String,
        /// Its tenant, or `none`, if several have a key of that name
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
}

/// The settings of a new key.
#[derive(Args, Debug)]
pub(crate) struct KeyFlags {
    /// The key's name, unique among its tenant's keys
    name: String,
    /// The tenant whose buckets it opens [default: the buckets that have no tenant]
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// The class of service of the buckets that it creates
    #[arg(long)]
    class: Option<String>,
    /// Allow only reads and listings
    #[arg(long)]
    read_only: bool,
    /// Allow only the objects of BUCKET, BUCKET/PREFIX/ or BUCKET/PREFIX*. May be repeated
    #[arg(long = "bucket", value_name = "SCOPE")]
    buckets: Vec<String>,
    /// Allow only what the JSON policy in this file allows. It has no Principal
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Refuse the key after a time such as 12h or 90d, or from a date such as 2030-01-31 (UTC) or
    /// 2030-01-31T12:00:00Z on
    #[arg(long, value_name = "WHEN")]
    expires: Option<String>,
    /// Let tokens of this OpenID Connect issuer assume the key as a role. The role's ARN is printed
    /// instead of a secret
    #[arg(long, value_name = "URL", requires = "subjects")]
    issuer: Option<String>,
    /// The claim `sub` that such a token must have, with `*` and `?`. May be repeated
    #[arg(long = "subject", value_name = "PATTERN", num_args = 1.., requires = "issuer")]
    subjects: Vec<String>,
}

impl KeyFlags {
    fn spec(self, now: WallTime) -> anyhow::Result<AccessKeySpec> {
        let mut spec = AccessKeySpec::default();
        (spec.name, spec.read_only) = (self.name, self.read_only);
        spec.tenant = self.tenant.and_then(unless_none);
        spec.class = self.class.and_then(unless_none);
        (spec.buckets, spec.issuer, spec.subjects) = (self.buckets, self.issuer, self.subjects);
        spec.policy = self
            .policy
            .as_deref()
            .map(text_file::read_policy)
            .transpose()?;
        spec.expires = self.expires.map(|text| expiry(&text, now)).transpose()?;
        Ok(spec)
    }
}

/// The time that `--expires` means. A date is passed on, and checked by the client.
fn expiry(text: &str, now: WallTime) -> anyhow::Result<String> {
    if text.get(4..5) == Some("-") {
        return Ok(text.to_owned());
    }
    let lifetime = duration::parse_long(text)
        .map_err(|problem| anyhow::anyhow!("--expires: {problem}; a date is written 2030-01-31"))?;
    let lifetime_ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
    let end = WallTime(now.0.saturating_add(lifetime_ms));
    ensure!(
        end <= EXPIRY_MAX,
        "--expires: {text} ends after the year 9999"
    );
    Ok(end.to_string())
}

/// `hedgerow key import`
#[derive(Args, Debug)]
pub(crate) struct ImportKey {
    #[command(flatten)]
    key: KeyFlags,
    /// An AWS credentials file, lines with AWS_ACCESS_KEY_ID= and AWS_SECRET_ACCESS_KEY=, the CSV
    /// of the AWS console, or the JSON of `mc admin accesskey create`, `radosgw-admin user info`,
    /// `aws iam create-access-key` or `hedgerow key create`; `-` for standard input
    file: PathBuf,
    /// The profile or the id of the key to take, if the file has several [default: the profile
    /// `default`]
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Catches a secret that is typed here, which the parser's own error would quote.
    #[arg(hide = true)]
    surplus: Vec<String>,
}

impl ImportKey {
    fn spec(self, now: WallTime) -> anyhow::Result<AccessKeySpec> {
        ensure!(
            self.surplus.is_empty(),
            "give the key's name and one file: a secret is not taken from the command line"
        );
        let stdin = Path::new("-");
        ensure!(
            self.file != stdin || self.key.policy.as_deref() != Some(stdin),
            "standard input can hold the key or the policy, but not both"
        );
        let text = text_file::read("the key's file", &self.file)?;
        let found = import::find(&text, self.profile.as_deref())
            .map_err(|problem| anyhow::anyhow!("{}: {problem}", text_file::name(&self.file)))?;
        if !found.limits.is_empty() {
            confirm::warn(&[format!(
                "only the id and the secret are imported, not the file's {}: the key has the \
                 limits that the flags give it",
                found.limits.join(", ")
            )]);
        }
        let mut spec = self.key.spec(now)?;
        (spec.id, spec.secret) = (Some(found.id), Some(found.secret));
        Ok(spec)
    }
}

/// Runs a key command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: KeyCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let (client, in_json) = (&session.client, session.options.json);
        let now = session.env.wall();
        match command {
            KeyCommand::Create(flags) => {
                let named = text_file::naming_policy(flags.policy.clone());
                add(session, flags.spec(now)?).await.map_err(named)?;
            }
            KeyCommand::Import(flags) => {
                let named = text_file::naming_policy(flags.key.policy.clone());
                add(session, flags.spec(now)?).await.map_err(named)?;
            }
            KeyCommand::Show { key, tenant } => {
                let key = choose(list(session, tenant).await?, &key)?;
                match in_json {
                    true => say!("{}", render::json(&key)),
                    false => say!("{}", text::details(&key, now)),
                }
            }
            KeyCommand::List { tenant } => {
                let keys = list(session, tenant).await?;
                if in_json {
                    say!("{}", render::json(&json!({ "keys": keys })));
                } else if keys.is_empty() {
                    let create = session.options.command_line("key create NAME");
                    say!("there are no access keys; to create one, run `{create}`");
                } else {
                    say!("{}", text::table(&keys, now));
                }
            }
            KeyCommand::Delete { key, tenant } => {
                let key = choose(list(session, tenant).await?, &key)?;
                (session.wait("deleting the key", client.delete_access_key(&key))).await?;
                match in_json {
                    true => say!("{}", render::json(&key)),
                    false => say!("deleted the access key {} ({})", key.name, key.id),
                }
            }
        }
        Ok(())
    })
}

async fn add(session: &Session, spec: AccessKeySpec) -> Result<(), AdminError> {
    let verb = if spec.id.is_some() {
        "imported"
    } else {
        "created"
    };
    let adding = session.client.add_access_key(spec);
    let created = session.wait("creating the key", adding).await?;
    if session.options.json {
        say!("{}", render::json(&created));
        return Ok(());
    }
    confirm::warn(&created.warnings);
    let key = &created.key;
    let announcement = printable(&text::announcement(verb, key));
    if let Some((issuer, arn)) = key.issuer.as_ref().zip(key.role_arn.as_ref()) {
        let issuer = printable(issuer);
        eprintln!("{announcement}. Gateways need {issuer} in [[s3.issuers]]. Its role is:");
        say!("export AWS_ROLE_ARN={}", shell_word(arn));
    } else if let Some(secret) = &created.secret {
        eprintln!("{announcement}. Its secret is shown only this once:");
        say!("export AWS_ACCESS_KEY_ID={}", key.id);
        say!("export AWS_SECRET_ACCESS_KEY={secret}");
    } else {
        eprintln!("{announcement}. Its id is {}", key.id);
    }
    Ok(())
}

async fn list(session: &Session, tenant: Option<String>) -> Result<Vec<AccessKey>, AdminError> {
    let listing = session.client.access_keys();
    let mut keys = session.wait("listing keys", listing).await?;
    if let Some(tenant) = tenant.map(unless_none) {
        if let Some(name) = &tenant {
            // A mistyped name must not pass for a tenant without keys.
            session.client.show_tenant(name).await?;
        }
        keys.retain(|key| key.tenant == tenant);
    }
    Ok(keys)
}

/// The only key with this id or name.
fn choose(mut keys: Vec<AccessKey>, named: &str) -> Result<AccessKey, AdminError> {
    // An imported id can be another key's name, and neither is then the obvious choice.
    let is_generated = named.len() == ACCESS_KEY_ID_BYTES && named.starts_with("HR");
    let is_id = is_generated && keys.iter().any(|key| key.id == named);
    keys.retain(|key| key.id == named || (!is_id && key.name == named));
    if keys.len() > 1 {
        let all = Vec::from_iter(keys.iter().map(|key| format!("{} ({})", key.name, key.id)));
        let text = format!(
            "several access keys are called {named:?}: give an id, or --tenant. They are {}",
            all.join(", ")
        );
        return Err(AdminError::new(ErrorCode::Invalid, text));
    }
    // What was typed is not quoted: it may be a secret.
    let text = "no access key has this id or name; `hedgerow key list` shows them";
    (keys.pop()).ok_or_else(|| AdminError::new(ErrorCode::NotFound, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_a_lifetime_or_a_date() {
        let read = |text| expiry(text, WallTime(1000)).ok();
        assert_eq!(read("1d12h").unwrap(), "1970-01-02T12:00:01.000Z");
        assert_eq!(read("2030-01-31").unwrap(), "2030-01-31");
        for text in ["", "90", "0s", "-1d", "31.01.2030", "9000y", "äääa"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
