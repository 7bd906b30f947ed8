//! Turns Rust's `Debug` output within a message into words.
//!
//! Every failure and every step of a story passes through [`plain`], so a check may quote a reply
//! or a record with `{:?}`, and so may the log lines of the nodes.
//!
//! Invariants: every name and value is kept; prose and quoted text stay as they are; a second pass
//! changes nothing.

/// `text` with its structures, variants, lists and ranges in words.
///
/// `Some(Refused(StaleEpoch { known: e2 }))` becomes `refused stale epoch (known: e2)`.
pub(crate) fn plain(text: &str) -> String {
    let mut reader = Reader {
        groups: vec![Group::default()],
    };
    let mut rest = text;
    while !rest.is_empty() {
        let before = text[..text.len() - rest.len()].chars().next_back();
        rest = reader.step(before.unwrap_or(' '), rest);
    }
    // What was never closed is no structure.
    let unclosed = |group: &Group<'_>| format!("{}{}", group.opening, group.items.join(", "));
    Vec::from_iter(reader.groups.iter().map(unclosed)).concat()
}

/// `a`, `a and b`, or `a, b and c`.
pub(crate) fn listed(words: impl IntoIterator<Item = String>) -> String {
    match &Vec::from_iter(words)[..] {
        [] => String::new(),
        [only] => only.clone(),
        [others @ .., last] => format!("{} and {last}", others.join(", ")),
    }
}

/// What stands between two brackets.
#[derive(Default)]
struct Group<'a> {
    /// The opening bracket, after the name of its type or variant if it has one.
    opening: &'a str,
    items: Vec<String>,
    /// Whether it is `Debug` output, or lies within some.
    is_debug: bool,
}

struct Reader<'a> {
    /// The whole text, and then the brackets that are open.
    groups: Vec<Group<'a>>,
}

impl<'a> Reader<'a> {
    /// Takes the next word or sign of `rest`, which follows `before`. Returns what is left.
    fn step(&mut self, before: char, rest: &'a str) -> &'a str {
        let next = rest.chars().next().expect("something is left");
        let (sign, after) = rest.split_at(next.len_utf8());
        match next {
            _ if is_in_word(next) => return self.word(before, rest),
            '"' | '`' => {
                let (quoted, after) = rest.split_at(quoted_bytes(rest, next));
                self.push(quoted);
                return after;
            }
            '.' if before.is_ascii_digit() && rest.starts_with("..") => {
                let (words, after) = match rest.strip_prefix("..=") {
                    Some(after) => (" to ", after),
                    None => (" until ", &rest[2..]),
                };
                if after.starts_with(|it: char| it.is_ascii_digit()) {
                    self.push(words);
                    return after;
                }
                self.push(sign);
            }
            // A container's name can end in its scheme, as in `f1/d1/i0[4+2]`.
            '[' | '{' if is_in_word(before) => {
                let end = rest.find([']', '}']).map_or(1, |at| at + 1);
                self.push(&rest[..end]);
                return &rest[end..];
            }
            '(' | '[' | '{' => self.open(sign, next != '('),
            ',' if after.starts_with(' ') => {
                self.push("");
                self.innermost().items.push(String::new());
                return &after[1..];
            }
            ')' if self.innermost().opening.ends_with('(') => self.close(),
            ']' if self.innermost().opening.ends_with('[') => self.close(),
            '}' if self.innermost().opening.ends_with('{') => self.close(),
            _ => self.push(sign),
        }
        after
    }

    fn word(&mut self, before: char, rest: &'a str) -> &'a str {
        let (word, after) = rest.split_at(rest.find(|it| !is_in_word(it)).unwrap_or(rest.len()));
        let is_name = word.starts_with(|it: char| it.is_ascii_uppercase())
            && word.contains(|it: char| it.is_ascii_lowercase())
            && !matches!(before, '/' | '-' | '.')
            && !["KiB", "MiB", "GiB", "TiB"].contains(&word);
        let bracket = ["(", " {"].into_iter().find(|it| after.starts_with(it));
        if let Some(bracket) = bracket.filter(|_| is_name) {
            let (opening, after) = rest.split_at(word.len() + bracket.len());
            self.open(opening, true);
            return after;
        }
        let is_debug = self.innermost().is_debug;
        let is_variant = is_name && (is_debug || word == "None" || spaced(word).contains(' '));
        match is_variant || (is_debug && after.starts_with(": ")) {
            true => self.push(&spaced(word)),
            false => self.push(word),
        }
        after
    }

    fn innermost(&mut self) -> &mut Group<'a> {
        self.groups.last_mut().expect("the whole text stays")
    }

    fn push(&mut self, text: &str) {
        let items = &mut self.innermost().items;
        match items.last_mut() {
            Some(item) => item.push_str(text),
            None => items.push(text.to_owned()),
        }
    }

    fn open(&mut self, opening: &'a str, is_debug: bool) {
        let is_debug = is_debug || self.innermost().is_debug;
        self.groups.push(Group {
            opening,
            items: Vec::new(),
            is_debug,
        });
    }

    fn close(&mut self) {
        let group = self.groups.pop().expect("a bracket is open");
        let name = group.opening.trim_end_matches(['(', '[', '{', ' ']);
        let inner = group.items.join(", ");
        let (count, trimmed) = (group.items.len(), inner.trim());
        let words = match name {
            "" if group.opening == "(" => format!("({inner})"),
            "" if trimmed.is_empty() => "none".to_owned(),
            "" if count > 1 && self.innermost().is_debug => format!("({trimmed})"),
            "" => listed(group.items),
            "Some" | "Ok" => inner,
            "Err" => format!("error: {inner}"),
            _ if count == 1 && group.opening.ends_with('(') => format!("{} {inner}", spaced(name)),
            _ => format!("{} ({trimmed})", spaced(name)),
        };
        self.push(&words);
    }
}

fn is_in_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// The length of the quotation that `text` begins with, or 1 if it never ends.
fn quoted_bytes(text: &str, quote: char) -> usize {
    let mut letters = text.char_indices().skip(1);
    while let Some((at, letter)) = letters.next() {
        if letter == quote {
            return at + 1;
        } else if letter == '\\' {
            letters.next();
        }
    }
    1
}

/// `RackAware` or `first_block` as separate words in lower case.
fn spaced(name: &str) -> String {
    let (mut words, mut before) = (String::new(), ' ');
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && before.is_ascii_lowercase() {
            words.push(' ');
        }
        words.push(if letter == '_' { ' ' } else { letter });
        before = letter;
    }
    words.to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_becomes_words_once() {
        for (debug, words) in [
            (
                "it replied Some(Refused(StaleEpoch { known_epoch: e2, by: [] }))",
                "it replied refused stale epoch (known epoch: e2, by: none)",
            ),
            (
                "held by [s1, s2, s3], not None",
                "held by s1, s2 and s3, not none",
            ),
            ("Names([Live, Pending])", "names (live, pending)"),
            ("bytes 0..4096 or 1..=2", "bytes 0 until 4096 or 1 to 2"),
            ("the rule RackAware, Ok(7)", "the rule rack aware, 7"),
            (
                r#"{#1: Err(DiskFailed("a \"Some(1)\", [x]"))}"#,
                r#"#1: error: disk failed "a \"Some(1)\", [x]""#,
            ),
        ] {
            assert_eq!(plain(debug), words);
            assert_eq!(plain(words), words);
        }
    }

    #[test]
    fn prose_stays_as_it_is() {
        for text in [
            "",
            "blob f1/d1/i0[4+2]:w2:q1 (write quorum 2, epoch 3), é\n  at 1.5 s ...",
            "Raft, NVMe, iSCSI, HBlock and an ETag: READ KEYS failed",
            "64 pools need 2 GiB",
            "called `Option::unwrap()` on a `None` value",
            ", unbalanced) ] } \" (a, b",
        ] {
            assert_eq!(plain(text), text);
        }
    }
}
