//! The model `bank`: transfers move money between accounts, so every read shows the same total.
//!
//! Invariant: the total is the initial value's, or else that of the first read.
//! Does not: ask which transfers explain a read, as Jepsen's checker does not.

use std::collections::{BTreeMap, BTreeSet};

use super::models::refused;
use super::objects::{Object, Step, Stop, operations, verdict};
use super::spec::Call;
use super::{ModelError, Verdict, Witness};
use crate::history::Value;

/// Balances by account; `None` for nil.
type Balances = BTreeMap<String, Option<i64>>;

/// What is known before the first read.
#[derive(Default)]
struct Opening {
    total: Option<i128>,
    accounts: Option<BTreeSet<String>>,
}

pub(super) fn check(
    initial: Option<&Value>,
    allows_overdrafts: bool,
    objects: &[Object<'_>],
) -> Result<Verdict, ModelError> {
    let opening = match initial {
        None => Opening::default(),
        Some(Value::Int(total)) => Opening {
            total: Some((*total).into()),
            accounts: None,
        },
        Some(other) => match balances(other) {
            Some(balances) => Opening {
                total: Some(total(&balances)),
                accounts: Some(balances.into_keys().collect()),
            },
            None => return refused("the total, or the balances by account", other),
        },
    };
    verdict(
        objects,
        |steps| operations(steps, read),
        |reads| judge(&opening, allows_overdrafts, &reads),
    )
}

fn read(step: &Step<'_>) -> Result<Option<Balances>, Stop> {
    match step.function() {
        "read" if step.answered() => {
            let refusal = || step.refuse_answer("integer balances by account", step.answer);
            Ok(Some(balances(step.answer).ok_or_else(refusal)?))
        }
        "read" | "transfer" => Ok(None),
        _ => Err(step.unknown_function(":read or :transfer").into()),
    }
}

/// Accounts are compared by name, since JSON has the account 0 as `"0"`.
fn balances(value: &Value) -> Option<Balances> {
    let balance = |value: &Value| match value {
        Value::Nil => Some(None),
        other => other.int().map(Some),
    };
    let name = |account: &Value| (account.name()).map_or_else(|| account.to_string(), Into::into);
    if let Value::Map(map) = value {
        let entries = map.iter();
        return (entries.map(|(key, value)| Some((name(key), balance(value)?)))).collect();
    }
    let entries = value.sequence()?.iter().enumerate();
    (entries.map(|(place, value)| Some((place.to_string(), balance(value)?)))).collect()
}

fn total(balances: &Balances) -> i128 {
    balances.values().flatten().copied().map(i128::from).sum()
}

fn judge(opening: &Opening, allows_overdrafts: bool, reads: &[Call<Balances>]) -> Verdict {
    let invalid = |operations, text| Verdict::Invalid(Witness::new(operations, text));
    for Call { id, op, .. } in reads {
        for (account, balance) in op {
            let what = match (balance, &opening.accounts) {
                (_, Some(known)) if !known.contains(account) => "which does not exist".to_owned(),
                (None, _) => "without a balance".to_owned(),
                (Some(balance), _) if *balance < 0 && !allows_overdrafts => {
                    format!("with the negative balance {balance}")
                }
                _ => continue,
            };
            let text = format!("operation {id} read account {account} {what}");
            return invalid(vec![*id], text);
        }
        let (found, first) = (total(op), &reads[0]);
        let expected = opening.total.unwrap_or_else(|| total(&first.op));
        if found != expected {
            let text = format!("the balances of operation {id} add up to {found}, not {expected}");
            let reference = opening.total.is_none().then_some(first.id);
            return invalid(reference.into_iter().chain([*id]).collect(), text);
        }
    }
    Verdict::Valid
}
