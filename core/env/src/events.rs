//! Events: what a node says about itself. Structured logs in production, trace lines in the
//! simulator.

use std::any::Any;
use std::fmt::{self, Display, Write as _};
use std::sync::Arc;

use crate::Phase;

/// How much an event matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Details for those who debug.
    Debug,
    /// The life of a healthy node.
    Info,
    /// Something was wrong and was handled.
    Warn,
    /// Something needs a person.
    Error,
}

/// The events seam.
pub trait Events: Send + Sync {
    /// Whether events of `level` are kept at all; check before formatting a costly one.
    fn enabled(&self, level: Level) -> bool;
    /// Records one event of `component` (`"pages"`, `"hblock"`, ...).
    fn emit(&self, level: Level, component: &'static str, message: fmt::Arguments<'_>);
    /// Records one event with key-value fields. By default they follow the message as ` key=value`.
    fn emit_fields(
        &self,
        level: Level,
        component: &'static str,
        message: fmt::Arguments<'_>,
        fields: &[Field<'_>],
    ) {
        let fields: String = fields.iter().map(|field| format!(" {field}")).collect();
        self.emit(level, component, format_args!("{message}{fields}"));
    }
    /// A step of a protocol begins or ends. Nothing is kept unless an implementation does.
    fn phase(&self, _phase: Phase, _begins: bool) {}
    /// Whether somebody judges this process by what it leaves behind.
    fn is_judged(&self) -> bool {
        false
    }
    /// Leaves something to whoever judges, to be looked at when this process is over.
    fn leave(&self, _what: Arc<dyn Any + Send + Sync>) {}
}

/// One key-value pair of an event.
///
/// It prints as `key=value`. A value that is not a plain word is quoted and escaped, so that text
/// from a client cannot pose as another field or another line.
#[derive(Clone, Copy)]
pub struct Field<'a> {
    /// The key.
    pub key: &'static str,
    /// The value, unescaped.
    pub value: &'a dyn Display,
}

impl Display for Field<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, value) = (self.key, self.value.to_string());
        let plain = |byte: u8| byte.is_ascii_graphic() && !b"\"=\\".contains(&byte);
        if !value.is_empty() && value.bytes().all(plain) {
            write!(formatter, "{key}={value}")
        } else {
            write!(formatter, "{key}={value:?}")
        }
    }
}

/// Prints a text on one line, with control and other unprintable characters escaped (`\n`,
/// `\u{1b}`).
///
/// Quotes and backslashes stay as they are, so escaping twice changes nothing.
#[derive(Debug, Clone, Copy)]
pub struct Escaped<'a>(pub &'a str);

impl Display for Escaped<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|character| match character {
            '"' | '\'' | '\\' => formatter.write_char(character),
            _ => write!(formatter, "{}", character.escape_debug()),
        })
    }
}

/// Records an event; nothing is evaluated or formatted unless its level is enabled.
///
/// ```text
/// event!(env, Info, "pages", "group {} elected {}", group, leader);
/// event!(env, Warn, "nbd", { peer = address, export = name }, "request refused: {error}");
/// ```
#[macro_export]
macro_rules! event {
    (
        $env:expr, $level:ident, $component:expr,
        { $($key:ident = $value:expr),+ $(,)? }, $($argument:tt)+
    ) => {
        if $env.events().enabled($crate::Level::$level) {
            $env.events().emit_fields(
                $crate::Level::$level,
                $component,
                format_args!($($argument)+),
                &[$($crate::Field { key: stringify!($key), value: &$value }),+],
            );
        }
    };
    ($env:expr, $level:ident, $component:expr, $($argument:tt)+) => {
        if $env.events().enabled($crate::Level::$level) {
            $env.events().emit($crate::Level::$level, $component, format_args!($($argument)+));
        }
    };
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// A sink that knows nothing of fields.
    #[derive(Default)]
    struct Lines(Mutex<Vec<String>>);

    impl Lines {
        fn events(&self) -> &dyn Events {
            self
        }
    }

    impl Events for Lines {
        fn enabled(&self, level: Level) -> bool {
            level >= Level::Info
        }

        fn emit(&self, _level: Level, _component: &'static str, message: fmt::Arguments<'_>) {
            self.0.lock().unwrap().push(message.to_string());
        }
    }

    #[test]
    fn fields_follow_the_message_and_a_value_cannot_forge_another() {
        let (lines, name) = (Lines::default(), "a\" admin=true\nb");
        event!(lines, Info, "test", "plain {}", 1);
        event!(lines, Info, "test", { peer = "[::1]:9", disk = name, why = "" }, "login {}", 2);
        event!(lines, Debug, "test", { disk = name }, "disabled");
        let login = r#"login 2 peer=[::1]:9 disk="a\" admin=true\nb" why="""#;
        assert_eq!(*lines.0.lock().unwrap(), ["plain 1", login]);
    }

    #[test]
    fn escaping_keeps_text_on_one_line_and_is_idempotent() {
        let once = Escaped("\"é\"\r\n\u{1b}[2J\u{202e}").to_string();
        assert_eq!(once, r#""é"\r\n\u{1b}[2J\u{202e}"#);
        assert_eq!(Escaped(&once).to_string(), once);
    }
}
