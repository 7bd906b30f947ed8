//! [`Limits`]: the scopes and policies that narrow a key or a session.
//!
//! Invariant: limits only take away. A query must pass each of them, and then the bucket's own
//! rules as well.

use hedgerow_protocol::{KEY_LIMITS_BYTES_MAX, KeyLimits, WebTrust, encode};

use crate::error::Result;
use crate::pattern::{Names, VALUE_BYTES_MAX};
use crate::scope::Scope;
use crate::statement::{self, Statement};
use crate::{Action, Query, Verdict, is_like};

/// Most bytes of a key's policy, without white space. IAM allows a user's inline policies 2,048.
pub const KEY_POLICY_BYTES_MAX: usize = 3072;
/// Most bytes of a policy as it is written, so that a huge one is refused before it is parsed.
const WRITTEN_BYTES_MAX: usize = 64 << 10;

/// Who wrote a policy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author {
    /// Wants to hear of a misspelt action.
    Person,
    /// Was written for Amazon's S3, and cannot be changed. It may allow actions that are unknown here.
    Program,
}

#[derive(Default)]
pub(crate) struct Limits {
    scopes: Vec<Scope>,
    policies: Vec<Vec<Statement>>,
}

impl Limits {
    pub(crate) fn of_key(limits: &KeyLimits) -> Result<Self> {
        let scopes = limits.scopes.iter().map(|text| Scope::parse(text));
        let mut parsed = Self {
            scopes: scopes.collect::<Result<_>>()?,
            policies: Vec::new(),
        };
        if let Some(policy) = &limits.policy {
            parsed.narrow(policy)?;
        }
        Ok(parsed)
    }

    pub(crate) fn narrow(&mut self, policy: &str) -> Result {
        self.policies.push(statement::parse(policy)?);
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.scopes.is_empty() && self.policies.is_empty()
    }

    /// Whether some statement denies `action`, whatever for.
    pub(crate) fn may_deny(&self, action: Action) -> bool {
        let (name, mut statements) = (action.qualified(), self.policies.iter().flatten());
        statements.any(|statement| {
            let excludes = statement.is_deny || statement.resources.is_negated;
            excludes && statement.actions.includes(|one| is_like(one, &name))
        })
    }

    pub(crate) fn decide(&self, query: Query<'_>, names: Names<'_>) -> Verdict {
        let mut is_allowed =
            self.scopes.is_empty() || self.scopes.iter().any(|scope| scope.allows(query));
        for policy in &self.policies {
            match decide(policy, query, names) {
                Verdict::Allow => {}
                Verdict::Silent => is_allowed = false,
                deny @ Verdict::Deny { .. } => return deny,
            }
        }
        match is_allowed {
            true => Verdict::Allow,
            false => Verdict::Silent,
        }
    }
}

fn decide(policy: &[Statement], query: Query<'_>, names: Names<'_>) -> Verdict {
    let (action, mut resource) = (query.action.qualified(), query.bucket.to_owned());
    if !query.key.is_empty() {
        resource.extend(["/", query.key]);
    }
    let mut verdict = Verdict::Silent;
    for statement in policy {
        // What cannot be tested counts against the caller.
        let applies = statement.actions.includes(|one| is_like(one, &action))
            && (statement.resources).includes(|one| one.matches(&resource, names))
            && (statement.conditions.iter())
                .all(|one| (one.holds(query.facts, names, names)).unwrap_or(statement.is_deny));
        match (applies, statement.is_deny) {
            (true, true) => return Verdict::Deny { names_keys: false },
            (true, false) => verdict = Verdict::Allow,
            (false, _) => {}
        }
    }
    verdict
}

/// Checks the policy of a key or a session, and returns it without white space.
pub(crate) fn checked_policy(text: &str, author: Author) -> Result<String> {
    if text.len() > WRITTEN_BYTES_MAX {
        refuse!(TooLarge, "the policy has over {WRITTEN_BYTES_MAX} bytes");
    }
    let text = text.trim_start_matches('\u{feff}');
    let statements = statement::parse(text)?;
    statement::check_work(statements.iter())?;
    for statement in &statements {
        if statement.principals != (None, None) {
            refuse!(
                Malformed,
                "the policy of a key or a session has no Principal: it applies to its holder"
            );
        }
        // Allowing what does not exist here is harmless. Leaving it out of a restriction is not.
        let only_allows =
            !statement.is_deny && !statement.actions.is_negated && !statement.resources.is_negated;
        let is_other_service = |name: &str| name.contains(':') && !name.starts_with("s3:");
        statement.check_actions(|name| {
            only_allows && (author == Author::Program || is_other_service(name))
        })?;
        statement.check_resources(|arn| {
            let service = arn.strip_prefix("arn:").and_then(|it| it.split(':').nth(1));
            only_allows && service.is_some_and(|service| service != "s3")
        })?;
    }
    Ok(without_white_space(text))
}

/// Works on the text, because a parsed object would lose a member whose name is repeated.
fn without_white_space(json: &str) -> String {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_kept = |character: &char| {
        let was_escaped = std::mem::take(&mut is_escaped);
        match character {
            '"' if !was_escaped => is_in_string = !is_in_string,
            '\\' => is_escaped = !was_escaped,
            _ => {}
        }
        is_in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}

fn check_trust(trust: &WebTrust) -> Result {
    let is_plain = |text: &String| {
        (1..=VALUE_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
    };
    if trust.subjects.is_empty() {
        refuse!(Malformed, "name the subjects that may assume the key");
    }
    if !is_plain(&trust.issuer) || !trust.subjects.iter().all(is_plain) {
        refuse!(
            Malformed,
            "an issuer and a subject have 1 to {VALUE_BYTES_MAX} bytes, and no control characters"
        );
    }
    Ok(())
}

/// Checks the limits of a new key, and returns them as they are to be stored.
///
/// # Errors
/// [`crate::PolicyError`].
pub fn checked_limits(mut limits: KeyLimits) -> Result<KeyLimits> {
    if let Some(policy) = &mut limits.policy {
        *policy = checked_policy(policy, Author::Person)?;
        if policy.len() > KEY_POLICY_BYTES_MAX {
            refuse!(
                TooLarge,
                "a key's policy has at most {KEY_POLICY_BYTES_MAX} bytes without white space, not {}",
                policy.len()
            );
        }
    }
    limits.trust.iter().try_for_each(check_trust)?;
    Limits::of_key(&limits)?;
    if encode(&limits).len() > KEY_LIMITS_BYTES_MAX {
        refuse!(
            TooLarge,
            "a key's buckets, policy and subjects have at most {KEY_LIMITS_BYTES_MAX} bytes together"
        );
    }
    Ok(limits)
}
