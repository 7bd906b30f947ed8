//! S3's bucket policies as the gateway stores them: the text, and the ids behind its names.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Documents;

/// The document that holds a bucket's policy as it was sent.
pub const POLICY: &str = "s3.policy";
/// The document that holds the ids of the policy's tenants, by name.
pub const POLICY_TENANTS: &str = "s3.principals";
/// The document that holds the ids of the access keys that the policy admits, by `TENANT/KEY`.
pub const POLICY_KEYS: &str = "s3.keys";

/// None if the policy cannot be read, which the gateway answers with an error.
pub(super) fn statements(documents: &Documents) -> Vec<Value> {
    let policy = documents.get(POLICY);
    let policy: Option<Value> = policy.and_then(|text| serde_json::from_str(text).ok());
    policy.map_or_else(Vec::new, |policy| members(&policy["Statement"]).to_vec())
}

/// An element is a value or a list of values.
fn members(element: &Value) -> &[Value] {
    match element {
        Value::Null => &[],
        Value::Array(values) => values,
        value => std::slice::from_ref(value),
    }
}

pub(super) fn is_allow(statement: &Value) -> bool {
    statement["Effect"] == "Allow"
}

/// Whom a statement admits or exempts: `*`, `TENANT` or `TENANT/KEY`.
pub(super) fn favoured(statement: &Value) -> Vec<String> {
    let element = match is_allow(statement) {
        true => &statement["Principal"],
        false => &statement["NotPrincipal"],
    };
    let values: Vec<&Value> = match element {
        Value::Object(kinds) => kinds.values().flat_map(members).collect(),
        other => vec![other],
    };
    let name = |text: &str| {
        let arn = text.strip_prefix("arn:aws:iam::").unwrap_or(text);
        let tenant = arn.strip_suffix(":root").unwrap_or(arn);
        tenant.replacen(":user/", "/", 1)
    };
    (values.into_iter().filter_map(Value::as_str).map(name)).collect()
}

/// The buckets that a statement's `Resource` names, perhaps with wildcards.
pub(super) fn buckets(statement: &Value) -> impl Iterator<Item = &str> {
    let resources = members(&statement["Resource"]).iter();
    resources.filter_map(Value::as_str).map(|text| {
        let path = text.strip_prefix("arn:aws:s3:::").unwrap_or(text);
        path.split('/').next().unwrap_or_default()
    })
}

/// The document [`POLICY_TENANTS`] or [`POLICY_KEYS`].
pub(super) fn ids(documents: &Documents, name: &str) -> Option<BTreeMap<String, Value>> {
    Some(serde_json::from_str(documents.get(name)?).unwrap_or_default())
}

pub(super) fn store(documents: &mut Documents, statements: &[Value]) {
    if statements.is_empty() {
        let own = [POLICY, POLICY_TENANTS, POLICY_KEYS];
        documents.retain(|name, _| !own.contains(&name.as_str()));
    } else {
        let policy = json!({ "Version": "2012-10-17", "Statement": statements });
        documents.insert(POLICY.into(), policy.to_string());
    }
}

/// Leaves a bucket each `Deny` of either policy, and each `Allow` of both.
pub(super) fn intersect(documents: &mut Documents, other: &Documents) {
    let (own, others) = (statements(documents), statements(other));
    for name in [POLICY_TENANTS, POLICY_KEYS] {
        let (first, second) = (ids(documents, name), ids(other, name));
        if first != second {
            let (first, second) = (first.unwrap_or_default(), second.unwrap_or_default());
            let agreed = undisputed(&first, &second, &others);
            let agreed: BTreeMap<_, _> = agreed.chain(undisputed(&second, &first, &own)).collect();
            documents.insert(name.into(), json!(agreed).to_string());
        }
    }
    if own != others {
        let kept = (own.iter()).filter(|one| !is_allow(one) || others.contains(one));
        let added = (others.iter()).filter(|one| !is_allow(one) && !own.contains(one));
        store(documents, &Vec::from_iter(kept.chain(added).cloned()));
    }
}

/// Those of `ids` on which another policy agrees, or to which it gives nothing.
fn undisputed<'a>(
    ids: &'a BTreeMap<String, Value>,
    other_ids: &'a BTreeMap<String, Value>,
    other_statements: &[Value],
) -> impl Iterator<Item = (&'a String, &'a Value)> + use<'a> {
    let named: Vec<String> = other_statements.iter().flat_map(favoured).collect();
    ids.iter().filter(move |(name, id)| {
        let means_it = |one: &String| one == *name || one.split('/').next() == Some(name.as_str());
        other_ids.get(*name) == Some(*id) || !named.iter().any(means_it)
    })
}

/// Removes each `Allow` that names `bucket`. In a source of another name it was left over from a
/// former bucket, and granted nothing.
pub(super) fn drop_allows_for(documents: &mut Documents, bucket: &str) {
    let mut kept = statements(documents);
    let count = kept.len();
    kept.retain(|one| !is_allow(one) || buckets(one).all(|named| named != bucket));
    if kept.len() < count {
        store(documents, &kept);
    }
}

/// Makes the policy's names stand for nobody. A `Deny` holds by name.
pub(super) fn unbind(documents: &mut Documents) {
    if documents.contains_key(POLICY) {
        for name in [POLICY_TENANTS, POLICY_KEYS] {
            documents.insert(name.into(), "{}".into());
        }
    }
}
