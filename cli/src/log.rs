//! The log on standard error, as text or as JSON.
//!
//! Invariant: one event is one line, whatever users' text it quotes.

use std::collections::VecDeque;
use std::fmt::Arguments;
use std::io::Write as _;
use std::sync::{Mutex, OnceLock};

use clap::ValueEnum;
use hedgerow_env::{Escaped, Events, Field, Level, WallTime};
use serde_json::{Map, Value, json};

use crate::{production, render};

/// The form of log lines.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

/// Standard error belongs to the process, so all of its nodes share one format.
static FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// Chooses the format. Only the first call counts.
pub(crate) fn set_format(format: LogFormat) {
    FORMAT.get_or_init(|| format);
}

pub(crate) fn is_json() -> bool {
    FORMAT.get() == Some(&LogFormat::Json)
}

/// The newest events from the level info up, as text and by node, for a support bundle.
static RECENT: Mutex<VecDeque<(String, String)>> = Mutex::new(VecDeque::new());
const RECENT_LINES_MAX: usize = 2000;
const RECENT_LINE_CHARACTERS_MAX: usize = 500;

/// The lines of the node called `name` that this process remembers.
pub(crate) fn recent(name: &str) -> Vec<String> {
    let lines = RECENT.lock().expect("no panic under this lock");
    lines
        .iter()
        .filter(|(node, _)| node == name)
        .map(|(_, line)| line.clone())
        .collect()
}

fn remember(event: &Event<'_>) {
    let line = event
        .text()
        .chars()
        .take(RECENT_LINE_CHARACTERS_MAX)
        .collect();
    let mut lines = RECENT.lock().expect("no panic under this lock");
    if lines.len() == RECENT_LINES_MAX {
        lines.pop_front();
    }
    lines.push_back((event.node.to_owned(), line));
}

/// The events of the node called `name`, from `level` up.
pub(crate) struct Stderr {
    pub(crate) name: String,
    pub(crate) level: Level,
}

impl Events for Stderr {
    fn enabled(&self, level: Level) -> bool {
        level >= self.level.min(Level::Info)
    }

    fn emit(&self, level: Level, component: &'static str, message: Arguments<'_>) {
        self.emit_fields(level, component, message, &[]);
    }

    fn emit_fields(
        &self,
        level: Level,
        component: &'static str,
        message: Arguments<'_>,
        fields: &[Field<'_>],
    ) {
        let event = Event {
            time: production::wall(),
            level,
            node: &self.name,
            component,
            message: message.to_string(),
            fields,
        };
        if level >= Level::Info {
            remember(&event);
        }
        if level >= self.level {
            write(if is_json() {
                event.json()
            } else {
                event.text()
            });
        }
    }
}

/// Tells of the process itself: `text` as it is, or as an event in a JSON log.
pub(crate) fn note(level: Level, node: &str, text: &str) {
    let event = Event {
        time: production::wall(),
        level,
        node,
        component: "process",
        message: text.to_owned(),
        fields: &[],
    };
    write(if is_json() {
        event.json()
    } else {
        event.message
    });
}

/// Unlike `eprintln!`, this does not panic: a log that cannot be written is no reason to stop.
fn write(mut line: String) {
    line.push('\n');
    drop(std::io::stderr().lock().write_all(line.as_bytes()));
}

struct Event<'a> {
    time: WallTime,
    level: Level,
    node: &'a str,
    component: &'a str,
    message: String,
    fields: &'a [Field<'a>],
}

impl Event<'_> {
    fn level(&self) -> &'static str {
        match self.level {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
        }
    }

    fn text(&self) -> String {
        let Self {
            time,
            node,
            component,
            ..
        } = self;
        let fields = self.fields.iter().map(|field| format!(" {field}"));
        let message = format!("{}{}", self.message, fields.collect::<String>());
        format!(
            "{time} {:5} {node} {component}: {}",
            self.level(),
            Escaped(&message)
        )
    }

    fn json(&self) -> String {
        let pair = |field: &Field<'_>| (field.key.to_owned(), Value::from(field.value.to_string()));
        render::json(&json!({
            "time": self.time.to_string(), "level": self.level(), "node": self.node,
            "component": self.component, "message": self.message,
            "fields": self.fields.iter().map(pair).collect::<Map<_, _>>(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_text_stays_within_its_field_and_its_line() {
        let value = &"a\" level=error\n\u{1b}[2J";
        let event = Event {
            time: WallTime(0),
            level: Level::Warn,
            node: "n1",
            component: "api",
            message: "refused\nforged".into(),
            fields: &[Field {
                key: "level",
                value,
            }],
        };
        let text = r#"1970-01-01T00:00:00.000Z warn  n1 api: refused\nforged level="a\" level=error\n\u{1b}[2J""#;
        assert_eq!(event.text(), text);
        assert!(!event.json().contains(char::is_control));
        let parsed: Value = serde_json::from_str(&event.json()).unwrap();
        assert_eq!(parsed["level"], "warn");
        assert_eq!(parsed["message"], "refused\nforged");
        assert_eq!(parsed["fields"]["level"], *value);
    }
}
