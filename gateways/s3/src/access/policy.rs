//! Bucket policies.
//!
//! Invariant: a policy is stored only if all of it is understood, since a Deny that is ignored
//! would grant access. Its tenants and keys are resolved to ids then, so that a later one of the same
//! name gains nothing. A Deny holds by name, and also in a copy of the bucket under another name.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::TenantId;
use hedgerow_namespace::grants::{POLICY, POLICY_KEYS, POLICY_TENANTS};
use hedgerow_protocol::{AccessKeyView, BucketConfig};
use serde::Deserialize;
use serde_json::{Value, json};

use super::acl::Account;
use super::condition::{Condition, Conditions};
use super::{Access, Action, Subject};
use crate::error::Result;
use crate::text::is_like;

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
    /// The ids of the keys that it admits, by `TENANT/KEY`; `None` if an earlier release stored it.
    keys: Option<BTreeMap<String, String>>,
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
        let document = |name: &str| config.documents.get(name).map(String::as_str);
        policy.tenants = from_json(document(POLICY_TENANTS).unwrap_or("{}"))?;
        policy.keys = document(POLICY_KEYS).map(from_json).transpose()?;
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
            keys: None,
        })
    }

    /// Checks that it is fit for the bucket, and returns the documents with the ids of its names.
    pub(crate) async fn resolve(&self, access: &Access<'_>) -> Result<[(String, String); 2]> {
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
        let keys = self.resolve_keys(access).await?;
        Ok([
            (POLICY_TENANTS.into(), json!(tenants).to_string()),
            (POLICY_KEYS.into(), json!(keys).to_string()),
        ])
    }

    /// The ids of the keys that it admits or exempts. A Deny may name a key that does not exist yet.
    async fn resolve_keys(&self, access: &Access<'_>) -> Result<BTreeMap<String, String>> {
        let favouring = self
            .statements
            .iter()
            .filter(|one| one.favours_principals());
        let mut wanted = BTreeSet::new();
        for principal in favouring.flat_map(|one| &one.principals.listed) {
            if let Principal::Tenant {
                name,
                key: Some(key),
            } = principal
            {
                wanted.insert(format!("{name}/{key}"));
            }
        }
        let mut ids = BTreeMap::new();
        if !wanted.is_empty() {
            let keys = access.call.gateway.store.service().access_keys().await?;
            ids.extend(keys.into_iter().map(|key| (path_of(&key), key.id)));
            ids.retain(|path, _| wanted.contains(path));
        }
        if let Some(missing) = wanted.iter().find(|path| !ids.contains_key(*path)) {
            refuse!(
                MalformedPolicy,
                "invalid principal: there is no access key {missing:?}"
            );
        }
        Ok(ids)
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
        let applying = self.statements.iter().filter(|statement| {
            let is_caller = |principal: &_| self.is_caller(statement, principal, access);
            // What cannot be tested counts against the caller.
            let holds = |one| self.holds(statement, one, access, (action, subject));
            statement.principals.includes(is_caller)
                && (statement.actions).includes(|pattern| is_like(pattern, &name))
                && statement.covers(access.name(), subject.key)
                && (statement.conditions.iter()).all(|one| holds(one).unwrap_or(statement.is_deny))
        });
        applying.fold(Verdict::Silent, |verdict, statement| match verdict {
            Verdict::Deny { names_keys: true } => verdict,
            _ if statement.is_deny => Verdict::Deny {
                names_keys: statement.names_keys() && !statement.would_lock_out(access),
            },
            Verdict::Deny { .. } => verdict,
            Verdict::Silent | Verdict::Allow => Verdict::Allow,
        })
    }

    /// Any tenant can give a key any name, so `aws:username` cannot favour the key of a tenant that
    /// is neither the owner nor named in the policy.
    fn holds(
        &self,
        of: &Statement,
        condition: &Condition,
        access: &Access<'_>,
        (action, subject): (Action, Subject<'_>),
    ) -> Option<bool> {
        let holds = condition.holds(access, action, subject)?;
        let is_stranger = |key: &AccessKeyView| !access.is_owner() && !self.binds_tenant_of(key);
        Some(match condition.holds_for_another_name() {
            Some(other) if other != holds && access.call.caller().is_some_and(is_stranger) => {
                of.is_deny
            }
            _ => holds,
        })
    }

    fn binds_tenant_of(&self, key: &AccessKeyView) -> bool {
        self.tenants.get(&Account::of(key).name) == Some(&key.tenant)
    }

    fn is_caller(&self, of: &Statement, principal: &Principal, access: &Access<'_>) -> bool {
        let Principal::Tenant { key: wanted, .. } = principal else {
            return true;
        };
        let Some(key) = access.call.caller().filter(|key| principal.names(key)) else {
            return false;
        };
        // A Deny also holds against a successor.
        if !of.favours_principals() {
            return true;
        }
        // An operator made that tenant the owner, for instance of a bucket from another cluster.
        let is_tenant = access.is_owner() || self.binds_tenant_of(key);
        is_tenant
            && match (wanted, &self.keys) {
                (None, _) => true,
                (Some(_), Some(ids)) => ids.get(&path_of(key)) == Some(&key.id),
                (Some(_), None) => !key.is_granted_by_id(),
            }
    }
}

impl Principal {
    /// Whether it has the names of this key or its tenant, whoever had them when it was set.
    fn names(&self, caller: &AccessKeyView) -> bool {
        matches!(self, Self::Tenant { name, key } if *name == Account::of(caller).name
            && key.as_ref().is_none_or(|key| *key == caller.name))
    }
}

/// `TENANT/KEY`.
fn path_of(key: &AccessKeyView) -> String {
    format!("{}/{}", Account::of(key).name, key.name)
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

    /// Whether being among its principals is an advantage.
    fn favours_principals(&self) -> bool {
        !self.is_deny || self.principals.is_negated
    }

    /// Whether it exempts a former key of the caller's name, or no key of the caller's tenant. Such a
    /// key of the owner can replace the policy. Otherwise deleting one key, or giving the bucket to
    /// another tenant, would lock the owner out for good.
    fn would_lock_out(&self, access: &Access<'_>) -> bool {
        let (Some(key), true) = (access.call.caller(), self.principals.is_negated) else {
            return false;
        };
        let (listed, tenant) = (&self.principals.listed, Account::of(key).name);
        let is_of_tenant =
            |one: &_| matches!(one, Principal::Tenant { name, .. } if *name == tenant);
        listed.iter().any(|one| one.names(key)) || !listed.iter().any(is_of_tenant)
    }

    /// Every pattern matched the bucket's name when it was set, so one that does not is from the
    /// bucket that this is a copy of. It restricts the copy alike, but allows nothing in it.
    fn covers(&self, bucket: &str, key: &str) -> bool {
        let restricts = self.is_deny || self.resources.is_negated;
        self.resources.includes(|pattern| {
            let named = pattern.split('/').next().unwrap_or_default();
            let mut resource = match restricts && !is_like(named, bucket) {
                true => named.replace('*', ""),
                false => bucket.to_owned(),
            };
            if !key.is_empty() {
                resource.extend(["/", key]);
            }
            is_like(pattern, &resource)
        })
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
