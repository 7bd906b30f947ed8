//! The fields of an operation, which may hold whatever Clojure's printer or a JSON encoder writes.
//!
//! Invariant: a form that is no [`Value`] is kept as its text, and its field has a `defect`. The
//! caller refuses the field only if it is judged.

use std::collections::BTreeMap;

use super::{HistoryError, Reader, Value};

/// The value of a field.
pub(crate) struct Field {
    pub(crate) value: Value,
    /// Why `value` is not exactly what was written.
    pub(crate) defect: Option<HistoryError>,
}

/// Whether the text's first map begins like `{"type": "ok"`, and not like EDN's `{"type" :ok`.
fn is_json(text: &str) -> bool {
    let after_colon = || {
        let text = text.trim_start();
        let text = text.strip_prefix('[').unwrap_or(text).trim_start();
        let key = text.strip_prefix('{')?.trim_start().strip_prefix('"')?;
        key.split_once('"')?.1.trim_start().strip_prefix(':')
    };
    after_colon().is_some_and(|value| {
        let word = value.split(|c: char| !c.is_alphabetic()).next();
        matches!(word, Some("" | "null" | "true" | "false"))
    })
}

impl<'a> Reader<'a> {
    /// A reader of a whole history, in EDN or JSON.
    pub(crate) fn of_history(text: &'a str) -> Self {
        Self {
            is_json: is_json(text),
            ..Self::new(text, 1)
        }
    }

    pub(crate) fn is_json(&self) -> bool {
        self.is_json
    }

    /// The fields of the next operation.
    pub(crate) fn fields(&mut self) -> Result<BTreeMap<Value, Field>, HistoryError> {
        let line = self.line;
        while self.peek()? == Some('#') && self.rest()[1..].starts_with(char::is_alphabetic) {
            self.token();
        }
        if !self.take_if('{')? {
            let exact = |(key, value)| {
                (
                    key,
                    Field {
                        value,
                        defect: None,
                    },
                )
            };
            return match self.next_value()? {
                // Its keys have a namespace.
                Some(Value::Map(map)) => Ok(map.into_iter().map(exact).collect()),
                Some(other) => Err(HistoryError::at(
                    line,
                    "an operation map",
                    other.to_string(),
                )),
                None => Err(self.ended("an operation")),
            };
        }
        let mut fields = BTreeMap::new();
        while !self.take_if('}')? {
            let key = self.field(line)?.value;
            if self.peek()? == Some('}') {
                return Err(self.odd_map());
            }
            let mut field = self.field(line)?;
            if let (Value::Keyword(_), Value::Keyword(name)) = (&key, &field.value)
                && let Some(words) = self.further_words()
            {
                let found = format!(":{name}{words}");
                field.defect = Some(self.error("a keyword without blanks", &*found));
                field.value = Value::String(found);
            }
            if fields.contains_key(&key) {
                return Err(self.error("each key once", key.to_string()));
            }
            fields.insert(key, field);
        }
        Ok(fields)
    }

    fn field(&mut self, opened_at: u64) -> Result<Field, HistoryError> {
        self.is_lenient = true;
        let value = self.next_value();
        self.is_lenient = false;
        let defect = self.defect.take();
        let unclosed = || format!("}} for the bracket opened in line {opened_at}");
        let value = value?.ok_or_else(|| self.ended(&unclosed()))?;
        Ok(Field { value, defect })
    }

    /// The rest of a keyword that was made of a message, such as `:connection refused`.
    fn further_words(&mut self) -> Option<&'a str> {
        let start = self.at;
        while (self.rest().strip_prefix(' ')).is_some_and(|w| w.starts_with(char::is_alphanumeric))
        {
            self.bump();
            self.token();
        }
        (self.at > start).then(|| &self.text[start..self.at])
    }

    /// Returns `error`, or within a field only notes it.
    pub(super) fn tolerate(&mut self, error: HistoryError) -> Result<(), HistoryError> {
        if !self.is_lenient {
            return Err(error);
        }
        self.defect.get_or_insert(error);
        Ok(())
    }

    /// Tolerates `error`, and gives the text from `start` to here in the place of a value.
    pub(super) fn verbatim(
        &mut self,
        start: usize,
        error: HistoryError,
    ) -> Result<Value, HistoryError> {
        self.tolerate(error)?;
        Ok(Value::String(self.text[start..self.at].to_owned()))
    }

    /// What follows a `#` in Clojure but not in EDN: `#"regex"`, `#<Object>`, `#'var`, `#=(form)`.
    pub(super) fn clojure_form(&mut self, first: char) -> Result<Value, HistoryError> {
        let start = self.at - 1;
        self.tolerate(self.error("a set, a tag or a discard", format!("#{first}")))?;
        match first {
            '"' => {
                self.bump();
                while let Some(next) = self.bump().filter(|next| *next != '"') {
                    if next == '\\' {
                        self.bump();
                    }
                }
            }
            '<' => self.skip_object()?,
            '=' | '(' => {
                self.token();
                self.next_value()?;
            }
            _ => {
                self.token();
            }
        }
        Ok(Value::String(self.text[start..self.at].to_owned()))
    }

    /// Skips to the `>` that closes the next `<`, or that ends a map's entry: the text between may
    /// have a `<` of its own. An arrow such as `->` closes nothing.
    ///
    /// Fails at the end of an operation, since the next ones would go unjudged.
    fn skip_object(&mut self) -> Result<(), HistoryError> {
        let (mut open, mut braces, mut before) = (0_usize, 0_usize, ' ');
        while let Some(next) = self.bump() {
            let rest = self.rest();
            match next {
                '<' => open += 1,
                '>' if braces == 0 && (rest.starts_with('}') || rest.starts_with(", :")) => break,
                '>' if !matches!(before, '-' | '=') => open -= 1,
                '{' => braces += 1,
                '}' if braces > 0 => braces -= 1,
                '}' if rest
                    .trim_start_matches([' ', '\t', '\n', ','])
                    .starts_with(['{', '#']) =>
                {
                    return Err(self.error("> for a #<", "the end of the operation"));
                }
                _ => {}
            }
            if open == 0 {
                break;
            }
            before = next;
        }
        Ok(())
    }

    /// Within a field: the name of an array's class, `[B` or `[Ljava.lang.String;`, whose bracket
    /// never closes.
    pub(super) fn array_class(&mut self) -> Option<Value> {
        let rest = self.rest();
        let name = rest.trim_start_matches('[');
        let after = match name.strip_prefix('L') {
            Some(class) => class
                .trim_start_matches(|c: char| c.is_alphanumeric() || "._$".contains(c))
                .strip_prefix(';')?,
            None => (name.strip_prefix(['B', 'C', 'D', 'F', 'I', 'J', 'S', 'Z']))
                .filter(|after| after.starts_with('}') || after.starts_with(", :"))?,
        };
        let class = &rest[..rest.len() - after.len()];
        self.tolerate(self.error("a value", class)).ok()?;
        self.at += class.len();
        Some(Value::String(class.to_owned()))
    }
}
