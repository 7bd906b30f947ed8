//! Histories in EDN or JSON: one vector or list of operation maps, or one map after another.
//!
//! Invariants: an operation is a map (plain, or tagged such as `#jepsen.history.Op{..}`) whose keys
//! may be keywords, symbols or strings; only a field that is judged has to be readable exactly.
//! Fields not named here are ignored.

use super::edn::{Field, Reader};
use super::value::Value;
use super::{Event, EventKind, HistoryError, Process};
use std::collections::BTreeMap;

/// The function of an operation that names none: Elle's histories need no `:f`.
const TRANSACTION: &str = "txn";

/// Reads all events of a text.
pub(super) fn read(text: &str) -> Result<Vec<Event>, HistoryError> {
    let mut source = Source {
        reader: Reader::of_history(text),
        is_anonymous: false,
        events: Vec::new(),
    };
    let close = if source.reader.take_if('[')? {
        ']'
    } else if source.reader.take_if('(')? {
        ')'
    } else {
        while source.reader.peek()?.is_some() {
            source.next_event()?;
        }
        return Ok(source.finish());
    };
    while !source.reader.take_if(close)? {
        if source.reader.peek()?.is_none() {
            let expected = format!("{close} at the end of the history");
            let line = source.reader.line();
            return Err(HistoryError::at(line, expected, "the end of the text"));
        }
        source.next_event()?;
    }
    if let Some(more) = source.reader.peek()? {
        let (line, expected) = (source.reader.line(), "nothing after the history");
        return Err(HistoryError::at(line, expected, more.to_string()));
    }
    Ok(source.finish())
}

struct Source<'a> {
    reader: Reader<'a>,
    /// The first operation has no `:process`, so all are of one client.
    is_anonymous: bool,
    events: Vec<Event>,
}

impl Source<'_> {
    fn next_event(&mut self) -> Result<(), HistoryError> {
        self.reader.peek()?;
        let line = self.reader.line();
        let map = self.reader.fields()?;
        let mut fields = Fields { line, map };
        let kind = fields.required("type")?;
        let kind = kind.name().and_then(EventKind::from_name).ok_or_else(|| {
            let expected = ":type as :invoke, :ok, :fail or :info";
            HistoryError::at(line, expected, kind.to_string())
        })?;
        let process = self.process(&mut fields, kind)?;
        let is_client = matches!(process, Process::Client(_));
        let is_judged = is_client && matches!(kind, EventKind::Invoke | EventKind::Ok);
        let value = fields.take("value", is_judged)?.unwrap_or(Value::Nil);
        let function = match fields.take("f", is_client)? {
            None | Some(Value::Nil) => {
                let is_call = is_client && kind == EventKind::Invoke;
                if is_call && value.sequence().is_none() {
                    let expected = "an operation with :f, or a transaction as its :value";
                    return Err(HistoryError::at(line, expected, value.to_string()));
                }
                TRANSACTION.to_owned()
            }
            Some(function) => match function.name() {
                Some(name) => name.to_owned(),
                None if !is_client => function.to_string(),
                None => {
                    let found = function.to_string();
                    return Err(HistoryError::at(line, ":f as a keyword", found));
                }
            },
        };
        self.events.push(Event {
            line,
            kind,
            process,
            function,
            // Porcupine's key-value histories keep the key apart from the value.
            key: fields.take("key", is_judged)?,
            value,
            time_ns: fields.take("time", false)?.and_then(|time| time.int()),
            error: fields.take("error", false)?,
        });
        Ok(())
    }

    fn process(&mut self, fields: &mut Fields, kind: EventKind) -> Result<Process, HistoryError> {
        let line = fields.line;
        let Some(value) = fields.take("process", true)? else {
            // Without processes, only calls that take turns can be paired with their endings.
            let last = self.events.last();
            self.is_anonymous |= last.is_none();
            let is_open = last.is_some_and(|last| last.kind == EventKind::Invoke);
            return match self.is_anonymous && is_open != (kind == EventKind::Invoke) {
                true => Ok(Process::Client(0)),
                false => Err(fields.lacks("process")),
            };
        };
        if self.is_anonymous {
            let expected = "no :process, as in the first operation";
            return Err(HistoryError::at(line, expected, value.to_string()));
        }
        // JSON has no keywords. Any other string may be a client, and must not go unjudged.
        match &value {
            Value::String(name) => match name.parse() {
                Ok(number) => Ok(Process::Client(number)),
                Err(_) if name == "nemesis" => Ok(Process::Named(name.clone())),
                Err(_) => {
                    let expected = "a process number, :nemesis or \"nemesis\"";
                    Err(HistoryError::at(line, expected, value.to_string()))
                }
            },
            other => process(line, other),
        }
    }

    /// JSON writes the keys of a listing as strings, even where the calls have them as numbers.
    fn finish(mut self) -> Vec<Event> {
        let is_number = |event: &Event| matches!(event.key, Some(Value::Int(_)));
        if !self.reader.is_json() || !self.events.iter().any(is_number) {
            return self.events;
        }
        for event in &mut self.events {
            if let ("list", Value::Map(listed)) = (event.function.as_str(), &mut event.value) {
                let entries = std::mem::take(listed).into_iter();
                listed.extend(entries.map(|(key, value)| {
                    let number = key.name().and_then(|name| name.parse().ok());
                    (number.map_or(key, Value::Int), value)
                }));
            }
        }
        self.events
    }
}

/// Reads a process: a number, or a name such as `:nemesis`.
pub(super) fn process(line: u64, value: &Value) -> Result<Process, HistoryError> {
    match value {
        Value::Int(number) => u64::try_from(*number)
            .map(Process::Client)
            .map_err(|_| HistoryError::at(line, "a process from 0", value.to_string())),
        Value::Keyword(name) | Value::Symbol(name) => Ok(Process::Named(name.clone())),
        other => Err(HistoryError::at(
            line,
            "a process number or name",
            other.to_string(),
        )),
    }
}

struct Fields {
    line: u64,
    map: BTreeMap<Value, Field>,
}

impl Fields {
    fn take(&mut self, name: &str, is_judged: bool) -> Result<Option<Value>, HistoryError> {
        let mut forms = [Value::Keyword, Value::Symbol, Value::String].into_iter();
        let Some(field) = forms.find_map(|form| self.map.remove(&form(name.to_owned()))) else {
            return Ok(None);
        };
        match field.defect {
            Some(error) if is_judged => Err(error),
            _ => Ok(Some(field.value)),
        }
    }

    fn required(&mut self, name: &str) -> Result<Value, HistoryError> {
        self.take(name, true)?.ok_or_else(|| self.lacks(name))
    }

    fn lacks(&self, name: &str) -> HistoryError {
        let entries = self.map.iter();
        let entries = entries.map(|(key, field)| (key.clone(), field.value.clone()));
        let found = Value::Map(entries.collect()).to_string();
        HistoryError::at(self.line, format!("an operation with :{name}"), found)
    }
}
