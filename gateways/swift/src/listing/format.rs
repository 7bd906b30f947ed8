//! [`Format`]: a listing as plain text, JSON or XML.

use hyper::StatusCode;
use serde_json::{Map, Value};

use super::{Entry, Items};
use crate::error::{Error, Result};
use crate::request::Request;
use crate::response::{self, Response};
use crate::text::escape;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Plain,
    Json,
    /// With its media type.
    Xml(&'static str),
}

/// In the order of preference.
const FORMATS: [Format; 4] = [
    Format::Plain,
    Format::Json,
    Format::Xml("application/xml"),
    Format::Xml("text/xml"),
];

impl Format {
    /// What the parameter `format` asks for, or else the header `Accept`.
    pub(crate) fn of(request: &Request) -> Result<Self> {
        match request
            .parameter("format")
            .map(str::to_lowercase)
            .as_deref()
        {
            None | Some("") => Self::accepted(request),
            Some("json") => Ok(Self::Json),
            Some("xml") => Ok(Self::Xml("application/xml")),
            Some(_) => Ok(Self::Plain),
        }
    }

    /// Versions are listed only as JSON.
    pub(crate) fn of_versions(request: &Request) -> Result<Self> {
        let is_open = request.parameter("format").is_none()
            && request.header("accept").is_none_or(|it| it.contains("*/*"));
        match is_open || Self::of(request)? == Self::Json {
            true => Ok(Self::Json),
            false => Err(Error::new(
                StatusCode::NOT_ACCEPTABLE,
                "accept application/json",
            )),
        }
    }

    pub(crate) fn accepted(request: &Request) -> Result<Self> {
        let accept = request.header("accept").unwrap_or("*/*").to_lowercase();
        let mut best = None;
        for item in accept.split(',') {
            let mut parts = item.split(';').map(str::trim);
            let range = parts.next().unwrap_or_default();
            let quality = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok());
            let rank = (quality.unwrap_or(1.0), !range.contains('*'));
            let matches = |format: &Self| match range.strip_suffix('*') {
                Some(kind) => kind == "*/" || format.media_type().starts_with(kind),
                None => format.media_type() == range,
            };
            if let Some(format) = FORMATS.into_iter().find(matches)
                && rank.0 > 0.0
                && best.is_none_or(|(best, _)| rank > best)
            {
                best = Some((rank, format));
            }
        }
        best.map(|(_, format)| format).ok_or_else(|| {
            let message = "accept text/plain, application/json or application/xml";
            Error::new(StatusCode::NOT_ACCEPTABLE, message)
        })
    }

    fn media_type(self) -> &'static str {
        match self {
            Self::Plain => "text/plain",
            Self::Json => "application/json",
            Self::Xml(media_type) => media_type,
        }
    }

    pub(crate) fn content_type(self) -> String {
        format!("{}; charset=utf-8", self.media_type())
    }

    pub(crate) fn without_listing(self) -> Response {
        response::with_body(StatusCode::NO_CONTENT, &self.content_type(), "")
    }

    /// One entry of an `account` or a `container`.
    pub(super) fn item(self, parent: &str, entry: &Entry) -> String {
        match self {
            Self::Plain => format!("{}\n", entry.name),
            Self::Json => json(entry),
            Self::Xml(_) => xml(parent, entry),
        }
    }
}

impl Items {
    /// The listing of the account or container called `name`.
    pub(crate) fn into_response(mut self, name: &str) -> Response {
        let (format, kind, texts) = (self.format, self.parent, self.texts.make_contiguous());
        let (head, separator, tail) = match format {
            Format::Plain if texts.is_empty() => return format.without_listing(),
            Format::Plain => (String::new(), "", String::new()),
            Format::Json => ("[".into(), ",", "]".into()),
            Format::Xml(_) => {
                let declaration = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>";
                let head = format!("{declaration}\n<{kind} name=\"{}\">", escape(name));
                (head, "", format!("</{kind}>"))
            }
        };
        let items = texts.join(separator);
        drop(self.texts);
        let body = self.memory.attach([head, items, tail].concat().into());
        response::with_body(StatusCode::OK, &format.content_type(), body)
    }
}

fn json(entry: &Entry) -> String {
    let fields = entry.fields.iter();
    let mut object: Map<String, Value> =
        (fields.map(|(name, value)| ((*name).to_owned(), value.clone()))).collect();
    let label = if object.is_empty() { "subdir" } else { "name" };
    object.insert(label.into(), entry.name.clone().into());
    Value::Object(object).to_string()
}

fn xml(parent: &str, entry: &Entry) -> String {
    let name = escape(&entry.name);
    if entry.fields.is_empty() {
        return format!("<subdir name=\"{name}\"><name>{name}</name></subdir>");
    }
    let fields = entry.fields.iter().map(|(tag, value)| match value {
        Value::String(text) => format!("<{tag}>{}</{tag}>", escape(text)),
        number => format!("<{tag}>{number}</{tag}>"),
    });
    let fields: String = fields.collect();
    let tag = match parent {
        "account" => "container",
        _ => "object",
    };
    format!("<{tag}><name>{name}</name>{fields}</{tag}>")
}
