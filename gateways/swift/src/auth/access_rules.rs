//! [`AccessRules`]: the requests to which a Keystone application credential is restricted.
//!
//! Keystone leaves their enforcement to each service. The patterns are those of keystonemiddleware.

use serde_json::Value;

/// Swift's type in Keystone's catalogue.
const SERVICE_TYPE: &str = "object-store";
/// Bounds the work for one request. Further rules for this service allow nothing.
const RULES_MAX: usize = 128;
/// Keystone's own limit is 225 characters.
const PATTERN_BYTES_MAX: usize = 1024;

pub(super) struct AccessRules(Vec<Rule>);

struct Rule {
    method: String,
    path: String,
}

impl AccessRules {
    /// `None` if Keystone's description of a token has no restriction.
    pub(super) fn of(token: &Value) -> Option<Self> {
        let rules = &token["application_credential"]["access_rules"];
        let parse = |rule: &Value| {
            let (method, path) = (rule["method"].as_str()?, rule["path"].as_str()?);
            (rule["service"] == SERVICE_TYPE && path.len() <= PATTERN_BYTES_MAX).then(|| Rule {
                method: method.to_owned(),
                path: path.to_owned(),
            })
        };
        let ours = rules.as_array().into_iter().flatten().filter_map(parse);
        (!rules.is_null()).then(|| Self(ours.take(RULES_MAX).collect()))
    }

    pub(super) fn allow(&self, method: &str, path: &str) -> bool {
        (self.0.iter()).any(|rule| rule.method == method && matches(&rule.path, path))
    }
}

/// `*` and `{name}` stand for one or more characters other than `/`, and `**` for any or none.
fn matches(pattern: &str, path: &str) -> bool {
    let (mut pattern, path) = (pattern.as_bytes(), path.as_bytes());
    // Whether the pattern so far matches the path's first so many bytes. It never backtracks.
    let mut reached: Vec<bool> = (0..=path.len()).map(|length| length == 0).collect();
    while !pattern.is_empty() && reached.contains(&true) {
        let (token, rest) = pattern.split_at(token_bytes(pattern));
        let mut next = vec![token == b"**" && reached[0]];
        for (index, byte) in path.iter().enumerate() {
            next.push(match token {
                b"**" => reached[index + 1] || next[index],
                b"*" | [b'{', .., b'}'] => *byte != b'/' && (reached[index] || next[index]),
                _ => reached[index] && token == [*byte],
            });
        }
        (pattern, reached) = (rest, next);
    }
    reached[path.len()]
}

fn token_bytes(pattern: &[u8]) -> usize {
    match pattern {
        [b'*', b'*', ..] => 2,
        [b'{', ..] => (pattern.iter().position(|byte| *byte == b'}')).map_or(1, |end| end + 1),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_stars_cross_a_slash() {
        for (pattern, path, is_match) in [
            ("/v1/*/box", "/v1/AUTH_a/box", true),
            ("/v1/*/box", "/v1/AUTH_a/box2", false),
            ("/v1/*/box", "/v1/AUTH_a/other/box", false),
            ("/v1/{account}/box/*", "/v1/AUTH_a/box/ü", true),
            ("/v1/{account}/box/*", "/v1/AUTH_a/box/", false),
            ("/v1/*/box/**", "/v1/AUTH_a/box/", true),
            ("/v1/*/box/**.log", "/v1/AUTH_a/box/a/b.log", true),
            ("/v1/*/box/**.log", "/v1/AUTH_a/box/a/bxlog", false),
            ("**", "/v1", true),
            ("/v1/{", "/v1/{", true),
            ("", "/v1", false),
        ] {
            assert_eq!(matches(pattern, path), is_match, "{pattern} {path}");
        }
    }
}
