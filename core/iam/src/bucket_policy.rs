//! [`BucketPolicy`]: a policy that is attached to a bucket, and names principals.
//!
//! Invariant: a policy is stored only if all of it is understood, since a Deny that is ignored
//! would grant access. Its tenants and keys are resolved to ids then, so that a later one of the same
//! name gains nothing. A Deny holds by name, and also in a copy of the bucket under another name.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::TenantId;
use hedgerow_protocol::AccessKeyView;
use serde_json::Value;

use crate::condition::Condition;
use crate::error::Result;
use crate::pattern::{Names, Variable};
use crate::statement::{self, Choice, Statement, from_json, strings};
use crate::{Query, Verdict, is_like};

/// Most bytes of a bucket policy, as in S3.
pub const POLICY_BYTES_MAX: usize = 20 << 10;

/// A bucket's policy.
pub struct BucketPolicy {
    grants: Vec<Grant>,
    tenants: BTreeMap<String, TenantId>,
    /// The ids of the keys that it admits, by `TENANT/KEY`; `None` if an earlier release stored it.
    keys: Option<BTreeMap<String, String>>,
}

/// A statement with its principals.
struct Grant {
    principals: Choice<Principal>,
    statement: Statement,
}

enum Principal {
    Anyone,
    /// All keys of a tenant, or those of one name.
    Tenant {
        name: String,
        key: Option<String>,
    },
}

/// Who asks.
#[derive(Clone, Copy)]
struct Asker<'a> {
    key: Option<&'a AccessKeyView>,
    is_owner: bool,
}

impl BucketPolicy {
    /// Reads a policy whose principals are not bound to ids yet.
    ///
    /// # Errors
    /// [`crate::PolicyError`].
    pub fn parse(text: &str) -> Result<Self> {
        let mut grants = Vec::new();
        for mut statement in statement::parse(text)? {
            let written = std::mem::take(&mut statement.principals);
            let principals = Choice::of("Principal", written, principals)?;
            statement.check_resources(|_| false)?;
            grants.push(Grant {
                principals,
                statement,
            });
        }
        Ok(Self {
            grants,
            tenants: BTreeMap::new(),
            keys: None,
        })
    }

    /// Reads a stored policy, with the JSON of the ids of its `tenants` and `keys`.
    ///
    /// # Errors
    /// [`crate::PolicyError`].
    pub fn stored(text: &str, tenants: Option<&str>, keys: Option<&str>) -> Result<Self> {
        Ok(Self {
            tenants: from_json(tenants.unwrap_or("{}"))?,
            keys: keys.map(from_json).transpose()?,
            ..Self::parse(text)?
        })
    }

    /// Checks that it may be stored for `bucket`.
    ///
    /// # Errors
    /// [`crate::PolicyError`].
    pub fn check(&self, bucket: &str) -> Result {
        self.check_replacing(bucket, None)
    }

    /// Checks that it may be stored for `bucket` in place of the policy `present`.
    ///
    /// The policy of a clone, a restored bucket or a mirror's copy may name the original bucket. Such
    /// a resource may stay in statements of the same effect, so that the policy can be edited.
    ///
    /// # Errors
    /// [`crate::PolicyError`].
    pub fn check_replacing(&self, bucket: &str, present: Option<&Self>) -> Result {
        let mut kept = BTreeSet::new();
        for Grant { statement, .. } in present.iter().flat_map(|policy| &policy.grants) {
            let patterns = statement.resources.listed.iter();
            kept.extend(patterns.map(|one| (statement.is_deny, one.text())));
        }
        statement::check_work(self.grants.iter().map(|grant| &grant.statement))?;
        for Grant { statement, .. } in &self.grants {
            statement.check_actions(|_| false)?;
            if statement.uses(Variable::Subject) {
                refuse!(
                    Unsupported,
                    "jwt:sub is supported only in the policy of a key or a session"
                );
            }
            for pattern in statement.resources.listed.iter().map(|one| one.text()) {
                let named = pattern.split('/').next().unwrap_or_default();
                if !is_like(named, bucket) && !kept.contains(&(statement.is_deny, pattern)) {
                    refuse!(
                        Malformed,
                        "the resource {pattern:?} is not in the bucket {bucket}"
                    );
                }
            }
        }
        Ok(())
    }

    /// The names of the tenants among its principals.
    #[must_use]
    pub fn named_tenants(&self) -> BTreeSet<&str> {
        let principals = self.grants.iter().flat_map(|one| &one.principals.listed);
        let names = principals.filter_map(|principal| match principal {
            Principal::Tenant { name, .. } => Some(name.as_str()),
            Principal::Anyone => None,
        });
        names.collect()
    }

    /// The [`key_path`] of each key that it admits or exempts. A Deny may name a key that does not
    /// exist yet.
    #[must_use]
    pub fn favoured_keys(&self) -> BTreeSet<String> {
        let favouring = self.grants.iter().filter(|one| one.favours_principals());
        let principals = favouring.flat_map(|one| &one.principals.listed);
        let paths = principals.filter_map(|principal| match principal {
            Principal::Tenant { name, key } => Some(format!("{name}/{}", key.as_ref()?)),
            Principal::Anyone => None,
        });
        paths.collect()
    }

    /// Whether it allows anything to callers whom it names neither by account nor by address.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.grants.iter().any(|grant| {
            let mut principals = grant.principals.listed.iter();
            !grant.statement.is_deny
                && principals.any(|principal| matches!(principal, Principal::Anyone))
                && !(grant.statement.conditions.iter()).any(Condition::names_callers)
        })
    }

    /// Decides a query of the holder of `key`, or of an anonymous caller, about a bucket of `owner`.
    #[must_use]
    pub fn decide(
        &self,
        key: Option<&AccessKeyView>,
        owner: TenantId,
        query: Query<'_>,
    ) -> Verdict {
        let is_owner = key.is_some_and(|key| key.tenant == owner);
        let (asker, action) = (Asker { key, is_owner }, query.action.qualified());
        let applying = self.grants.iter().filter(|grant| {
            let is_caller = |principal: &_| self.is_caller(grant, principal, asker);
            grant.principals.includes(is_caller)
                && (grant.statement.actions).includes(|pattern| is_like(pattern, &action))
                && self.applies(&grant.statement, asker, query)
        });
        applying.fold(Verdict::Silent, |verdict, grant| match verdict {
            Verdict::Deny { names_keys: true } => verdict,
            _ if grant.statement.is_deny => Verdict::Deny {
                names_keys: grant.names_keys() && !grant.would_lock_out(key),
            },
            Verdict::Deny { .. } => verdict,
            Verdict::Silent | Verdict::Allow => Verdict::Allow,
        })
    }

    /// Any tenant can give a key any name, so `aws:username` cannot favour the key of a tenant that
    /// is neither the owner nor named in the policy.
    fn applies(&self, statement: &Statement, asker: Asker<'_>, query: Query<'_>) -> bool {
        let is_stranger = (asker.key).is_some_and(|key| !asker.is_owner && !self.binds(key));
        let names = Names {
            key_name: asker.key.map(|key| key.name.as_str()),
            key_id: asker.key.map(|key| key.id.as_str()),
            subject: None,
        };
        let variables = Names {
            key_name: names.key_name.filter(|_| !is_stranger),
            ..names
        };
        let holds = |condition: &Condition| {
            let holds = condition.holds(query.facts, names, variables)?;
            let depends_on_name = condition.holds_for_another_name() == Some(!holds);
            (!(is_stranger && depends_on_name)).then_some(holds)
        };
        // What cannot be tested counts against the caller.
        covers(statement, query, variables)
            && (statement.conditions.iter()).all(|one| holds(one).unwrap_or(statement.is_deny))
    }

    fn binds(&self, key: &AccessKeyView) -> bool {
        self.tenants.get(account_name(key)) == Some(&key.tenant)
    }

    fn is_caller(&self, of: &Grant, principal: &Principal, asker: Asker<'_>) -> bool {
        let Principal::Tenant { key: wanted, .. } = principal else {
            return true;
        };
        let Some(key) = asker.key.filter(|key| principal.names(key)) else {
            return false;
        };
        // A Deny also holds against a successor.
        if !of.favours_principals() {
            return true;
        }
        // An operator made that tenant the owner, for instance of a bucket from another cluster.
        let is_tenant = asker.is_owner || self.binds(key);
        is_tenant
            && match (wanted, &self.keys) {
                (None, _) => true,
                (Some(_), Some(ids)) => ids.get(&key_path(key)) == Some(&key.id),
                (Some(_), None) => !key.is_granted_by_id(),
            }
    }
}

/// Every pattern matched the bucket's name when it was first set, so one that does not is from the
/// bucket that this is a copy of. It restricts the copy alike, but allows nothing in it.
fn covers(statement: &Statement, query: Query<'_>, variables: Names<'_>) -> bool {
    let restricts = statement.is_deny || statement.resources.is_negated;
    statement.resources.includes(|pattern| {
        let named = pattern.text().split('/').next().unwrap_or_default();
        let mut resource = match restricts && !is_like(named, query.bucket) {
            true => named.replace('*', ""),
            false => query.bucket.to_owned(),
        };
        if !query.key.is_empty() {
            resource.extend(["/", query.key]);
        }
        pattern.matches(&resource, variables)
    })
}

impl Grant {
    /// Whether being among its principals is an advantage.
    fn favours_principals(&self) -> bool {
        !self.statement.is_deny || self.principals.is_negated
    }

    /// Whether it exempts a former key of the caller's name, or no key of the caller's tenant. Such a
    /// key of the owner can replace the policy. Otherwise deleting one key, or giving the bucket to
    /// another tenant, would lock the owner out for good.
    fn would_lock_out(&self, caller: Option<&AccessKeyView>) -> bool {
        let (Some(key), true) = (caller, self.principals.is_negated) else {
            return false;
        };
        let (listed, tenant) = (&self.principals.listed, account_name(key));
        let is_of_tenant =
            |one: &_| matches!(one, Principal::Tenant { name, .. } if *name == tenant);
        listed.iter().any(|one| one.names(key)) || !listed.iter().any(is_of_tenant)
    }

    fn names_keys(&self) -> bool {
        let mut principals = self.principals.listed.iter();
        let tests_key =
            |one: &Condition| one.tests(Variable::KeyName) || one.tests(Variable::KeyId);
        principals.any(|principal| matches!(principal, Principal::Tenant { key: Some(_), .. }))
            || self.statement.conditions.iter().any(tests_key)
    }
}

impl Principal {
    /// Whether it has the names of this key or its tenant, whoever had them when it was set.
    fn names(&self, caller: &AccessKeyView) -> bool {
        matches!(self, Self::Tenant { name, key } if name == account_name(caller)
            && key.as_ref().is_none_or(|key| *key == caller.name))
    }
}

/// The name of a key's tenant, or `none`, which no tenant can be called.
#[must_use]
pub fn account_name(key: &AccessKeyView) -> &str {
    key.tenant_name.as_deref().unwrap_or("none")
}

/// `TENANT/KEY`.
#[must_use]
pub fn key_path(key: &AccessKeyView) -> String {
    format!("{}/{}", account_name(key), key.name)
}

fn principals(value: Value) -> Result<Vec<Principal>> {
    let kinds = match value {
        Value::String(text) if text == "*" => return Ok(vec![Principal::Anyone]),
        Value::Object(kinds) if !kinds.is_empty() => kinds,
        _ => refuse!(Malformed, "a principal is \"*\" or {{\"AWS\": ...}}"),
    };
    let mut principals = Vec::new();
    for (kind, values) in kinds {
        if kind != "AWS" && kind != "CanonicalUser" {
            refuse!(
                Unsupported,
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
    let arn = text.strip_prefix("arn:aws:iam::");
    let (name, key) = match arn.map(|arn| arn.split_once(':')) {
        None if text == "*" => return Ok(Principal::Anyone),
        None => (text, None),
        Some(Some((name, "root"))) => (name, None),
        Some(Some((name, user)))
            if user.starts_with("user/") && !user.contains(['*', '?', '$']) =>
        {
            (name, user.strip_prefix("user/"))
        }
        Some(_) => refuse!(
            Malformed,
            "invalid principal {text:?}: use arn:aws:iam::TENANT:root or \
             arn:aws:iam::TENANT:user/KEYNAME"
        ),
    };
    Ok(Principal::Tenant {
        name: name.into(),
        key: key.map(Into::into),
    })
}
