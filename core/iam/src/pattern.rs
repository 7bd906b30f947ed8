//! Text with wildcards and policy variables.
//!
//! Invariants: the value of a variable is never read as a wildcard; a pattern with a variable that
//! has no value matches nothing, as in S3.

use crate::error::Result;

/// The longest value of a variable: a subject of OpenID Connect (Core 1.0, section 2).
pub(crate) const VALUE_BYTES_MAX: usize = 255;

/// One of the caller's names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Variable {
    KeyName,
    KeyId,
    Subject,
}

impl Variable {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "aws:username" => Some(Self::KeyName),
            "aws:userid" => Some(Self::KeyId),
            "jwt:sub" => Some(Self::Subject),
            _ => None,
        }
    }
}

/// The values of the variables.
#[derive(Clone, Copy, Default)]
pub(crate) struct Names<'a> {
    pub(crate) key_name: Option<&'a str>,
    pub(crate) key_id: Option<&'a str>,
    pub(crate) subject: Option<&'a str>,
}

impl<'a> Names<'a> {
    pub(crate) fn get(self, variable: Variable) -> Option<&'a str> {
        match variable {
            Variable::KeyName => self.key_name,
            Variable::KeyId => self.key_id,
            Variable::Subject => self.subject,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Piece {
    /// `*`.
    Any,
    /// `?`.
    One,
    Literal(char),
}

impl Piece {
    fn of(character: char) -> Self {
        match character {
            '*' => Self::Any,
            '?' => Self::One,
            _ => Self::Literal(character),
        }
    }

    fn character(self) -> char {
        match self {
            Self::Any => '*',
            Self::One => '?',
            Self::Literal(character) => character,
        }
    }
}

/// A resource, or a value of a condition.
pub(crate) struct Pattern {
    text: String,
    variables: Vec<Variable>,
}

/// The name in the next `${NAME}`, with the text before and after it.
fn next_variable(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once("${")?;
    let (name, after) = rest.split_once('}')?;
    Some((before, name, after))
}

fn is_escape(name: &str) -> bool {
    matches!(name, "*" | "?" | "$")
}

impl Pattern {
    pub(crate) fn parse(text: String) -> Result<Self> {
        let (mut variables, mut rest) = (Vec::new(), text.as_str());
        while let Some((_, name, after)) = next_variable(rest) {
            match Variable::parse(name) {
                Some(variable) => variables.push(variable),
                None if is_escape(name) => {}
                None => refuse!(
                    Unsupported,
                    "the policy variable {name:?} is not supported: use aws:username, aws:userid \
                     or jwt:sub"
                ),
            }
            rest = after;
        }
        if rest.contains("${") {
            refuse!(
                Malformed,
                "a policy variable in {text:?} has no closing brace"
            );
        }
        Ok(Self { text, variables })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn uses(&self, variable: Variable) -> bool {
        self.variables.contains(&variable)
    }

    /// How often it may look at each character of a text.
    pub(crate) fn comparisons(&self) -> usize {
        let length = |part: &str| part.len() + VALUE_BYTES_MAX * part.matches("${").count();
        let after_wildcards = self.text.split('*').skip(1);
        1 + self.variables.len() + after_wildcards.map(length).max().unwrap_or(0)
    }

    fn pieces(&self, names: Names<'_>) -> Option<Vec<Piece>> {
        let (mut pieces, mut rest) = (Vec::new(), self.text.as_str());
        while let Some((before, name, after)) = next_variable(rest) {
            let value = match Variable::parse(name) {
                Some(variable) => names.get(variable)?,
                None => name,
            };
            pieces.extend(before.chars().map(Piece::of));
            pieces.extend(value.chars().map(Piece::Literal));
            rest = after;
        }
        pieces.extend(rest.chars().map(Piece::of));
        Some(pieces)
    }

    /// Its text with the variables replaced, for a comparison without wildcards.
    pub(crate) fn expanded(&self, names: Names<'_>) -> Option<String> {
        let pieces = self.pieces(names)?;
        Some(pieces.into_iter().map(Piece::character).collect())
    }

    pub(crate) fn matches(&self, text: &str, names: Names<'_>) -> bool {
        if !self.text.contains("${") {
            return is_like(&self.text, text);
        }
        (self.pieces(names)).is_some_and(|pieces| fits(pieces.iter().copied(), text))
    }
}

/// Whether `text` matches `pattern`, in which `*` stands for any characters and `?` for one.
#[must_use]
pub fn is_like(pattern: &str, text: &str) -> bool {
    fits(pattern.chars().map(Piece::of), text)
}

fn fits(mut pattern: impl Iterator<Item = Piece> + Clone, text: &str) -> bool {
    let mut text = text.chars();
    // Where to resume with one more character given to the last `*`: no exponential backtracking.
    let mut star = None;
    loop {
        let wanted = pattern.next();
        if wanted == Some(Piece::Any) {
            star = Some((pattern.clone(), text.clone()));
            continue;
        }
        match (wanted, text.next()) {
            (None, None) => return true,
            (Some(Piece::One), Some(_)) => {}
            (Some(Piece::Literal(wanted)), Some(found)) if wanted == found => {}
            _ => {
                let Some((after_star, rest)) = &mut star else {
                    return false;
                };
                if rest.next().is_none() {
                    return false;
                }
                (pattern, text) = (after_star.clone(), rest.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_characters_not_bytes() {
        for (pattern, text) in [("*", ""), ("a*c", "abcbc"), ("?", "é"), ("*a*b", "xaxb")] {
            assert!(is_like(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [("", "a"), ("a*c", "abcb"), ("??", "é"), ("a/*", "a")] {
            assert!(!is_like(pattern, text), "{pattern} {text}");
        }
        assert!(!is_like(
            &"*a".repeat(200),
            &format!("{}b", "a".repeat(999))
        ));
    }

    #[test]
    fn the_value_of_a_variable_is_no_wildcard() {
        let names = Names {
            subject: Some("a*"),
            ..Names::default()
        };
        let matches = |pattern: &str, text| {
            let pattern = Pattern::parse(pattern.into()).unwrap();
            pattern.matches(text, names)
        };
        assert!(matches("home/${jwt:sub}/*", "home/a*/x"));
        assert!(!matches("home/${jwt:sub}/*", "home/ann/x"));
        assert!(matches("${*}${$}{", "*${") && !matches("${*}", "x"));
        assert!(!matches("home/${aws:username}*", "home/"));
        for wrong in ["${aws:username", "${aws:PrincipalTag/team}"] {
            assert!(Pattern::parse(wrong.into()).is_err(), "{wrong}");
        }
    }
}
