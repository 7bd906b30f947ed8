//! [`Statement`]: what bucket policies and the policies of keys and sessions have in common.

use serde::Deserialize;
use serde_json::Value;

use crate::condition::{Condition, Conditions};
use crate::error::Result;
use crate::pattern::{Pattern, Variable};
use crate::{Action, PolicyError, is_like};

/// Bounds the work of a decision: the sum of the comparisons of all resources and conditions.
const COMPARISONS_MAX: usize = 1024;
const RESOURCE: &str = "arn:aws:s3:::";

pub(crate) struct Statement {
    pub(crate) is_deny: bool,
    /// `Principal` and `NotPrincipal` as they were written.
    pub(crate) principals: (Option<Value>, Option<Value>),
    /// Patterns in lower case.
    pub(crate) actions: Choice<String>,
    /// Patterns of `BUCKET` or `BUCKET/KEY`.
    pub(crate) resources: Choice<Pattern>,
    /// The first resource that is none of S3's.
    foreign_resource: Option<String>,
    pub(crate) conditions: Vec<Condition>,
}

/// Those that are listed, or all others.
pub(crate) struct Choice<T> {
    pub(crate) listed: Vec<T>,
    pub(crate) is_negated: bool,
}

impl<T> Choice<T> {
    pub(crate) fn of(
        name: &str,
        (listed, others): (Option<Value>, Option<Value>),
        parse: impl FnOnce(Value) -> Result<Vec<T>>,
    ) -> Result<Self> {
        let is_negated = others.is_some();
        let Some(value) = listed.xor(others) else {
            refuse!(Malformed, "a statement needs either {name} or Not{name}");
        };
        let listed = parse(value)?;
        Ok(Self { listed, is_negated })
    }

    pub(crate) fn includes(&self, matches: impl Fn(&T) -> bool) -> bool {
        self.listed.iter().any(matches) != self.is_negated
    }
}

/// The JSON of a policy. Typed, so that a repeated or unknown member is refused.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Document<S> {
    version: Option<String>,
    #[serde(rename = "Id", alias = "ID")]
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

pub(crate) fn from_json<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T> {
    serde_json::from_str(text).map_err(|cause| PolicyError::Malformed(cause.to_string()))
}

/// The statements of a policy document.
pub(crate) fn parse(text: &str) -> Result<Vec<Statement>> {
    let outline: Document<Value> = from_json(text)?;
    let version = outline.version.as_deref();
    if !matches!(version, None | Some("2012-10-17" | "2008-10-17")) {
        refuse!(Malformed, "Version must be 2012-10-17");
    }
    let statements: Vec<StatementDocument> = match outline.statement.is_array() {
        true => from_json::<Document<_>>(text)?.statement,
        false => vec![from_json::<Document<_>>(text)?.statement],
    };
    if statements.is_empty() {
        refuse!(Malformed, "a policy needs a statement");
    }
    let parsed: Vec<_> = (statements.into_iter().map(Statement::parse)).collect::<Result<_>>()?;
    // In that version they are literal text, which is seldom what its author meant.
    let has_variables = |it: &Statement| it.patterns().any(|one| one.text().contains("${"));
    if version == Some("2008-10-17") && parsed.iter().any(has_variables) {
        refuse!(Malformed, "policy variables need the Version 2012-10-17");
    }
    Ok(parsed)
}

/// Refuses statements that would make a decision slow.
pub(crate) fn check_work<'a>(statements: impl Iterator<Item = &'a Statement>) -> Result {
    let patterns = statements.flat_map(Statement::patterns);
    if patterns.map(Pattern::comparisons).sum::<usize>() > COMPARISONS_MAX {
        refuse!(
            Malformed,
            "the policy has too many values, or too much text after wildcards"
        );
    }
    Ok(())
}

impl Statement {
    fn parse(document: StatementDocument) -> Result<Self> {
        let is_deny = match document.effect.as_str() {
            "Allow" if document.not_principal.is_some() => {
                refuse!(Malformed, "NotPrincipal needs the Effect Deny")
            }
            "Allow" => false,
            "Deny" => true,
            _ => refuse!(Malformed, "Effect must be Allow or Deny"),
        };
        let actions = |value| {
            let names = strings(value)?;
            Ok(names.iter().map(|one| one.to_lowercase()).collect())
        };
        let mut foreign_resource = None;
        let resources = |value| {
            let mut patterns = Vec::new();
            for text in strings(value)? {
                match text.strip_prefix(RESOURCE) {
                    Some(pattern) => patterns.push(Pattern::parse(pattern.into())?),
                    None if text == "*" => patterns.push(Pattern::parse(text)?),
                    None => _ = foreign_resource.get_or_insert(text),
                }
            }
            Ok(patterns)
        };
        let written = (document.resource, document.not_resource);
        let mut statement = Self {
            is_deny,
            principals: (document.principal, document.not_principal),
            actions: Choice::of("Action", (document.action, document.not_action), actions)?,
            resources: Choice::of("Resource", written, resources)?,
            foreign_resource,
            conditions: Vec::new(),
        };
        match document.condition.parse() {
            Ok(conditions) => statement.conditions = conditions,
            // Another service's conditions are not understood, and cannot matter.
            Err(_) if statement.allows_no_known_action() => {}
            Err(error) => return Err(error),
        }
        Ok(statement)
    }

    /// Whether it is an Allow that can never apply, such as one of `kms:Decrypt`.
    fn allows_no_known_action(&self) -> bool {
        let mut known = Action::ALL.iter().map(|one| one.qualified());
        !self.is_deny
            && !self.actions.is_negated
            && !known.any(|name| self.actions.includes(|pattern| is_like(pattern, &name)))
    }

    fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        let values = self.conditions.iter().flat_map(Condition::values);
        self.resources.listed.iter().chain(values)
    }

    /// Whether it depends on one of the caller's names.
    pub(crate) fn uses(&self, variable: Variable) -> bool {
        self.patterns().any(|pattern| pattern.uses(variable))
            || self.conditions.iter().any(|one| one.tests(variable))
    }

    /// Refuses a resource that is none of S3's, unless it `is_harmless`.
    pub(crate) fn check_resources(&self, is_harmless: impl Fn(&str) -> bool) -> Result {
        match self.foreign_resource.as_deref() {
            Some(text) if !is_harmless(text) => {
                refuse!(
                    Malformed,
                    "the resource {text:?} must begin with {RESOURCE}"
                )
            }
            _ => Ok(()),
        }
    }

    /// Refuses a pattern that matches no action, unless it `is_harmless`. A misspelt action would
    /// leave the statement without effect.
    pub(crate) fn check_actions(&self, is_harmless: impl Fn(&str) -> bool) -> Result {
        let known: Vec<_> = Action::ALL.iter().map(|one| one.qualified()).collect();
        for pattern in &self.actions.listed {
            if !known.iter().any(|name| is_like(pattern, name)) && !is_harmless(pattern) {
                refuse!(Malformed, "{pattern:?} is no action that is supported");
            }
        }
        Ok(())
    }
}

/// A value or a list of values, as text.
pub(crate) fn strings(value: Value) -> Result<Vec<String>> {
    let text = |value| match value {
        Value::String(text) => Ok(text),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        _ => refuse!(Malformed, "expected a string or strings, not {value}"),
    };
    match value {
        Value::Array(values) if !values.is_empty() => values.into_iter().map(text).collect(),
        value => Ok(vec![text(value)?]),
    }
}
