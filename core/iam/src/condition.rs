//! The conditions of a policy's statement.
//!
//! Tenants cannot be named here, only as principals, where they are bound to their ids.

use std::cmp::Ordering;
use std::fmt;
use std::net::IpAddr;

use chrono::DateTime;
use ipnet::IpNet;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;

use crate::error::Result;
use crate::pattern::{Names, Pattern, Variable};
use crate::statement::strings;
use crate::{Fact, FactValue, Facts};

/// The longest value that is tested, which bounds the work. A key with its bucket is within it.
const FACT_BYTES_MAX: usize = 2048;

/// The members of a JSON object, repeated ones too: a map would keep only the last.
struct Members<T>(Vec<(String, T)>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Members<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Members<T> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> std::result::Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// The JSON of `Condition`: values by key, by operator.
#[derive(Default, serde::Deserialize)]
pub(crate) struct Conditions(Option<Members<Members<Value>>>);

impl Conditions {
    pub(crate) fn parse(self) -> Result<Vec<Condition>> {
        let mut conditions = Vec::new();
        for (operator, keys) in self.0.into_iter().flat_map(|operators| operators.0) {
            for (key, values) in keys.0 {
                conditions.push(Condition::parse(&operator, &key, strings(values)?)?);
            }
        }
        Ok(conditions)
    }
}

/// What is tested.
#[derive(PartialEq, Eq)]
enum Key {
    Request(Fact),
    Caller(Variable),
}

/// How it is compared with each value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Test {
    Equals,
    EqualsIgnoreCase,
    Like,
    Bool,
    Address,
    Null,
    Number(&'static [Ordering]),
    Date(&'static [Ordering]),
}

pub(crate) struct Condition {
    key: Key,
    test: Test,
    values: Vec<Pattern>,
    is_negated: bool,
    if_exists: bool,
}

impl Condition {
    fn parse(operator: &str, key: &str, values: Vec<String>) -> Result<Self> {
        let plain = operator.strip_suffix("IfExists").unwrap_or(operator);
        let Some((test, is_negated)) = Test::parse(plain) else {
            refuse!(
                Unsupported,
                "the condition operator {operator:?} is not supported"
            );
        };
        let of_caller = || Variable::parse(key).map(Key::Caller);
        let Some(key) = Fact::parse(key).map(Key::Request).or_else(of_caller) else {
            refuse!(Unsupported, "the condition key {key:?} is not supported");
        };
        if let Some(value) = values.iter().find(|value| !test.accepts(value)) {
            refuse!(Malformed, "{operator} cannot compare with {value:?}");
        }
        Ok(Self {
            key,
            test,
            values: (values.into_iter().map(Pattern::parse)).collect::<Result<_>>()?,
            is_negated,
            if_exists: plain != operator,
        })
    }

    /// `None` if the request's value is unknown, or too long to be tested. `names` are tested, and
    /// `variables` replace those in its values.
    pub(crate) fn holds(
        &self,
        facts: &dyn Facts,
        names: Names<'_>,
        variables: Names<'_>,
    ) -> Option<bool> {
        let fact = match &self.key {
            Key::Request(fact) => facts.value(fact),
            Key::Caller(variable) => names.get(*variable).map(str::to_owned).into(),
        };
        let mut values = self.values.iter();
        Some(match (fact, self.test) {
            (FactValue::Unknown, _) => return None,
            (fact, Test::Null) => {
                values.any(|value| boolean(value.text()) == Some(fact == FactValue::Absent))
            }
            (FactValue::Absent, _) => self.if_exists || self.is_negated,
            (FactValue::Present(fact), _) if fact.len() > FACT_BYTES_MAX => return None,
            (FactValue::Present(fact), test) => {
                values.any(|value| test.passes(&fact, value, variables)) != self.is_negated
            }
        })
    }

    /// Its result for a caller whose key has no name that it knows; `None` unless it tests that name.
    pub(crate) fn holds_for_another_name(&self) -> Option<bool> {
        (self.tests(Variable::KeyName) && self.test != Test::Null).then_some(self.is_negated)
    }

    pub(crate) fn values(&self) -> &[Pattern] {
        &self.values
    }

    /// Whether only callers from given networks can meet it. As in S3, a wide network does not count.
    pub(crate) fn names_callers(&self) -> bool {
        let is_narrow = |value: &Pattern| match network(value.text()) {
            Some(IpNet::V4(network)) => network.prefix_len() >= 8,
            Some(IpNet::V6(network)) => network.prefix_len() >= 32,
            None => false,
        };
        (&self.key, self.test) == (&Key::Request(Fact::SourceIp), Test::Address)
            && !self.is_negated
            && self.values.iter().all(is_narrow)
    }

    pub(crate) fn tests(&self, variable: Variable) -> bool {
        self.key == Key::Caller(variable)
    }
}

impl Test {
    /// With whether it is negated.
    fn parse(operator: &str) -> Option<(Self, bool)> {
        use Ordering::{Equal, Greater, Less};
        let order = |name| -> Option<(&'static [Ordering], bool)> {
            Some(match name {
                "Equals" => (&[Equal], false),
                "NotEquals" => (&[Equal], true),
                "LessThan" => (&[Less], false),
                "LessThanEquals" => (&[Less, Equal], false),
                "GreaterThan" => (&[Greater], false),
                "GreaterThanEquals" => (&[Greater, Equal], false),
                _ => return None,
            })
        };
        if let Some(name) = operator.strip_prefix("Numeric") {
            return order(name).map(|(orders, is_negated)| (Self::Number(orders), is_negated));
        }
        if let Some(name) = operator.strip_prefix("Date") {
            return order(name).map(|(orders, is_negated)| (Self::Date(orders), is_negated));
        }
        let test = match operator {
            "StringEquals" | "StringNotEquals" => Self::Equals,
            "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => Self::EqualsIgnoreCase,
            "StringLike" | "StringNotLike" => Self::Like,
            "IpAddress" | "NotIpAddress" => Self::Address,
            "Bool" => Self::Bool,
            "Null" => Self::Null,
            _ => return None,
        };
        Some((test, operator.contains("Not")))
    }

    fn accepts(self, value: &str) -> bool {
        match self {
            Self::Equals | Self::EqualsIgnoreCase | Self::Like => true,
            Self::Bool | Self::Null => boolean(value).is_some(),
            Self::Address => network(value).is_some(),
            Self::Number(_) => value.parse::<i64>().is_ok(),
            Self::Date(_) => seconds(value).is_some(),
        }
    }

    fn passes(self, fact: &str, pattern: &Pattern, variables: Names<'_>) -> bool {
        let is_ordered = |orders: &[Ordering], pair: Option<(i64, i64)>| {
            pair.is_some_and(|(fact, value)| orders.contains(&fact.cmp(&value)))
        };
        let (value, expanded) = (pattern.text(), || pattern.expanded(variables));
        match self {
            Self::Equals => expanded().is_some_and(|value| fact == value),
            Self::EqualsIgnoreCase | Self::Bool => {
                expanded().is_some_and(|value| fact.to_lowercase() == value.to_lowercase())
            }
            Self::Like => pattern.matches(fact, variables),
            Self::Address => (network(value).zip(fact.parse::<IpAddr>().ok()))
                .is_some_and(|(network, address)| network.contains(&address)),
            Self::Null => false,
            Self::Number(orders) => is_ordered(orders, fact.parse().ok().zip(value.parse().ok())),
            Self::Date(orders) => is_ordered(orders, seconds(fact).zip(seconds(value))),
        }
    }
}

fn boolean(text: &str) -> Option<bool> {
    text.to_ascii_lowercase().parse().ok()
}

fn network(text: &str) -> Option<IpNet> {
    let address = || text.parse::<IpAddr>().ok().map(IpNet::from);
    text.parse().ok().or_else(address)
}

/// Since 1970, of a time in RFC 3339 or in seconds.
fn seconds(text: &str) -> Option<i64> {
    match DateTime::parse_from_rfc3339(text) {
        Ok(time) => Some(time.timestamp().max(0)),
        Err(_) => text.parse().ok(),
    }
}
