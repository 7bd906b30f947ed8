//! Bucket policies.
//!
//! Invariant: a policy is stored only if all of it is understood, since a Deny that is ignored
//! would grant access. Its tenants are resolved to ids then, so that a later tenant of the same name
//! gains nothing.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::TenantId;
use hedgerow_protocol::{AccessKeyView, BucketConfig};
use serde::Deserialize;
use serde_json::Value;

use super::acl::Account;
use super::condition::{Condition, Conditions};
use super::{Access, Action, Subject};
use crate::error::Result;
use crate::text::is_like;

/// The document that holds the policy as it was sent. The Swift gateway reads it too.
pub(crate) const POLICY: &str = "s3.policy";
/// The document that holds the ids of the policy's tenants, by name.
pub(crate) const TENANTS: &str = "s3.principals";
/// As in S3.
pub(crate) const POLICY_BYTES_MAX: usize = 20 << 10;
/// Bounds the work of a decision: the sum of [`comparisons`] over resources and conditions.
const COMPARISONS_MAX: usize = 1024;
const RESOURCE: &str = "arn:aws:s3:::";

/// What a policy says of a request.
#[derive(Clone, Copy)]
pub(super) enum Verdict {
    Silent,
    Allow,
    Deny {
        /// A statement that refuses it tells one key from another.
        names_keys: bool,
    },
}

pub(crate) struct Policy {
    statements: Vec<Statement>,
    tenants: BTreeMap<String, TenantId>,
}

struct Statement {
    is_deny: bool,
    principals: Choice<Principal>,
    /// Patterns in lower case.
    actions: Choice<String>,
    /// Patterns of `BUCKET` or `BUCKET/KEY`.
    resources: Choice<String>,
    conditions: Vec<Condition>,
}

/// Those that are listed, or all others.
struct Choice<T> {
    listed: Vec<T>,
    is_negated: bool,
}

impl<T> Choice<T> {
    fn of(
        name: &str,
        (listed, others): (Option<Value>, Option<Value>),
        parse: impl Fn(Value) -> Result<Vec<T>>,
    ) -> Result<Self> {
        let is_negated = others.is_some();
        let Some(value) = listed.xor(others) else {
            refuse!(
                MalformedPolicy,
                "a statement needs either {name} or Not{name}"
            );
        };
        let listed = parse(value)?;
        Ok(Self { listed, is_negated })
    }

    fn includes(&self, matches: impl Fn(&T) -> bool) -> bool {
        self.listed.iter().any(matches) != self.is_negated
    }
}

enum Principal {
    Anyone,
    /// All keys of a tenant, or those of one name.
    Tenant {
        name: String,
        key: Option<String>,
    },
}

/// The JSON of a policy. Typed, so that a repeated or unknown member is refused.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Document<S> {
    version: Option<String>,
    #[serde(rename = "Id")]
    _id: Option<String>,
    statement: S,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct StatementDocument {
    #[serde(rename = "Sid")]
    _sid: Option<String>,
    effect: String,
    principal: Option<Value>,
    not_principal: Option<Value>,
    action: Option<Value>,
    not_action: Option<Value>,
    resource: Option<Value>,
    not_resource: Option<Value>,
    #[serde(default)]
    condition: Conditions,
}

fn from_json<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T> {
    serde_json::from_str(text).map_err(|cause| error!(MalformedPolicy, "{cause}"))
}

impl Policy {
    pub(super) fn of(config: &BucketConfig) -> Result<Option<Self>> {
        let Some(text) = config.documents.get(POLICY) else {
            return Ok(None);
        };
        let mut policy = Self::parse(text)?;
        policy.tenants = from_json(config.documents.get(TENANTS).map_or("{}", String::as_str))?;
        Ok(Some(policy))
    }

    pub(crate) fn parse(text: &str) -> Result<Self> {
        let outline: Document<Value> = from_json(text)?;
        if !matches!(
            outline.version.as_deref(),
            None | Some("2012-10-17" | "2008-10-17")
        ) {
            refuse!(MalformedPolicy, "Version must be 2012-10-17");
        }
        let statements: Vec<StatementDocument> = match outline.statement.is_array() {
            true => from_json::<Document<_>>(text)?.statement,
            false => vec![from_json::<Document<_>>(text)?.statement],
        };
        if statements.is_empty() {
            refuse!(MalformedPolicy, "a policy needs a statement");
        }
        Ok(Self {
            statements: (statements.into_iter().map(Statement::parse)).collect::<Result<_>>()?,
            tenants: BTreeMap::new(),
        })
    }

    /// Checks that it is fit for the bucket, and returns the document [`TENANTS`].
    pub(crate) async fn resolve(&self, access: &Access<'_>) -> Result<String> {
        let patterns = self.statements.iter().flat_map(|statement| {
            let values = statement.conditions.iter().flat_map(Condition::values);
            statement.resources.listed.iter().chain(values)
        });
        if patterns.map(|pattern| comparisons(pattern)).sum::<usize>() > COMPARISONS_MAX {
            refuse!(
                MalformedPolicy,
                "the policy has too many values, or too much text after wildcards"
            );
        }
        let mut names = BTreeSet::new();
        for statement in &self.statements {
            statement.check_names(access.name())?;
            for principal in &statement.principals.listed {
                if let Principal::Tenant { name, .. } = principal {
                    names.insert(name);
                }
            }
        }
        let mut tenants = BTreeMap::new();
        for name in names {
            let Some(account) = Account::named(access.call, name).await? else {
                refuse!(
                    MalformedPolicy,
                    "invalid principal: no tenant is called {name:?}"
                );
            };
            tenants.insert(name, account.tenant);
        }
        Ok(serde_json::to_string(&tenants).expect("plain data"))
    }

    /// Whether it allows anything to callers whom it names neither by account nor by address.
    pub(crate) fn is_public(&self) -> bool {
        self.statements.iter().any(|statement| {
            let mut principals = statement.principals.listed.iter();
            !statement.is_deny
                && principals.any(|principal| matches!(principal, Principal::Anyone))
                && !statement.conditions.iter().any(Condition::names_callers)
        })
    }

    pub(super) fn decide(
        &self,
        access: &Access<'_>,
        action: Action,
        subject: Subject<'_>,
    ) -> Verdict {
        let name = action_name(action);
        let resource = match subject.key {
            "" => access.name().to_owned(),
            key => format!("{}/{key}", access.name()),
        };
        let applying = self.statements.iter().filter(|statement| {
            let is_caller =
                |principal: &_| self.is_caller(statement, principal, access.call.caller());
            statement.principals.includes(is_caller)
                && statement
                    .actions
                    .includes(|pattern| is_like(pattern, &name))
                && statement
                    .resources
                    .includes(|pattern| is_like(pattern, &resource))
                // What cannot be tested counts against the caller.
&& statement.conditions.iter().all(|one| one.holds(access, action, subject).unwrap_or(statement.is_deny))
        });
        applying.fold(Verdict::Silent, |verdict, statement| match verdict {
            Verdict::Deny { names_keys: true } => verdict,
            _ if statement.is_deny => Verdict::Deny {
                names_keys: statement.names_keys(),
            },
            Verdict::Deny { .. } => verdict,
            Verdict::Silent | Verdict::Allow => Verdict::Allow,
        })
    }

    fn is_caller(
        &self,
        of: &Statement,
        principal: &Principal,
        key: Option<&AccessKeyView>,
    ) -> bool {
        let Principal::Tenant { name, key: wanted } = principal else {
            return true;
        };
        let Some(key) = key else { return false };
        // A Deny also holds against a tenant's successor.
        let is_refused = of.is_deny && !of.principals.is_negated && Account::of(key).name == *name;
        (is_refused || self.tenants.get(name) == Some(&key.tenant))
            && wanted.as_ref().is_none_or(|wanted| *wanted == key.name)
    }
}

/// How often a pattern may look at each character of a text.
fn comparisons(pattern: &str) -> usize {
    let after_wildcards = pattern.split('*').skip(1);
    1 + after_wildcards.map(str::len).max().unwrap_or(0)
}

fn action_name(action: Action) -> String {
    format!("s3:{}", action.name().to_ascii_lowercase())
}

impl Statement {
    fn parse(document: StatementDocument) -> Result<Self> {
        let is_deny = match document.effect.as_str() {
            "Allow" if document.not_principal.is_some() => {
                refuse!(MalformedPolicy, "NotPrincipal needs the Effect Deny")
            }
            "Allow" => false,
            "Deny" => true,
            _ => refuse!(MalformedPolicy, "Effect must be Allow or Deny"),
        };
        let actions = |value| {
            Ok(strings(value)?
                .iter()
                .map(|one| one.to_lowercase())
                .collect())
        };
        let resource = |text: String| match text.strip_prefix(RESOURCE) {
            Some(pattern) => Ok(pattern.to_owned()),
            None if text == "*" => Ok(text),
            None => refuse!(
                MalformedPolicy,
                "the resource {text:?} must begin with {RESOURCE}"
            ),
        };
        let resources = |value| strings(value)?.into_iter().map(resource).collect();
        Ok(Self {
            is_deny,
            principals: Choice::of(
                "Principal",
                (document.principal, document.not_principal),
                principals,
            )?,
            actions: Choice::of("Action", (document.action, document.not_action), actions)?,
            resources: Choice::of(
                "Resource",
                (document.resource, document.not_resource),
                resources,
            )?,
            conditions: document.condition.parse()?,
        })
    }

    /// A misspelt action or bucket would leave the statement without effect.
    fn check_names(&self, bucket: &str) -> Result {
        let known: Vec<_> = Action::ALL.iter().copied().map(action_name).collect();
        for pattern in &self.actions.listed {
            if !known.iter().any(|name| is_like(pattern, name)) {
                refuse!(
                    MalformedPolicy,
                    "{pattern:?} is no action that is supported"
                );
            }
        }
        for pattern in &self.resources.listed {
            if !is_like(pattern.split('/').next().unwrap_or_default(), bucket) {
                refuse!(
                    MalformedPolicy,
                    "the resource {pattern:?} is not in the bucket {bucket}"
                );
            }
        }
        Ok(())
    }

    fn names_keys(&self) -> bool {
        let mut principals = self.principals.listed.iter();
        principals.any(|principal| matches!(principal, Principal::Tenant { key: Some(_), .. }))
            || self.conditions.iter().any(Condition::names_keys)
    }
}

/// A value or a list of values, as text.
pub(super) fn strings(value: Value) -> Result<Vec<String>> {
    let text = |value| match value {
        Value::String(text) if text.contains("${") => {
            refuse!(
                NotImplemented,
                "policy variables, as in {text:?}, are not supported"
            )
        }
        Value::String(text) => Ok(text),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        _ => refuse!(MalformedPolicy, "expected a string or strings, not {value}"),
    };
    match value {
        Value::Array(values) if !values.is_empty() => values.into_iter().map(text).collect(),
        value => Ok(vec![text(value)?]),
    }
}

fn principals(value: Value) -> Result<Vec<Principal>> {
    let kinds = match value {
        Value::String(text) if text == "*" => return Ok(vec![Principal::Anyone]),
        Value::Object(kinds) if !kinds.is_empty() => kinds,
        _ => refuse!(MalformedPolicy, "a principal is \"*\" or {{\"AWS\": ...}}"),
    };
    let mut principals = Vec::new();
    for (kind, values) in kinds {
        if kind != "AWS" && kind != "CanonicalUser" {
            refuse!(
                NotImplemented,
                "principals of the kind {kind:?} are not supported"
            );
        }
        for text in strings(values)? {
            principals.push(principal(&text)?);
        }
    }
    Ok(principals)
}

fn principal(text: &str) -> Result<Principal> {
    let (name, key) = match text
        .strip_prefix("arn:aws:iam::")
        .map(|arn| arn.split_once(':'))
    {
        None if text == "*" => return Ok(Principal::Anyone),
        None => (text, None),
        Some(Some((name, "root"))) => (name, None),
        Some(Some((name, user))) if user.starts_with("user/") && !user.contains(['*', '?']) => {
            (name, user.strip_prefix("user/"))
        }
        Some(_) => refuse!(
            MalformedPolicy,
            "invalid principal {text:?}: use arn:aws:iam::TENANT:root or \
             arn:aws:iam::TENANT:user/KEYNAME"
        ),
    };
    Ok(Principal::Tenant {
        name: name.into(),
        key: key.map(Into::into),
    })
}
