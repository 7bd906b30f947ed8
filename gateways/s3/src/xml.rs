//! Writes the XML of responses, and parses that of requests.
//!
//! Invariant: any text survives both ways. Control characters travel as character references, as
//! they do with Amazon's S3, although XML 1.0 does not allow most of them.

use std::collections::BTreeSet;
use std::fmt::Display;

use quick_xml::escape::{minimal_escape, partial_escape};

use crate::error::Result;

pub(crate) const DECLARATION: &str = r#"<?xml version="1.0" encoding="UTF-8"?>"#;
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// Elements that mean something when they are empty, and never have text.
const CONTAINERS: [&str; 12] = [
    "AccessControlList",
    "And",
    "BlockedEncryptionTypes",
    "CreateBucketConfiguration",
    "Expiration",
    "Filter",
    "NotificationConfiguration",
    "PublicAccessBlockConfiguration",
    "Retention",
    "S3Key",
    "TagSet",
    "Tags",
];
/// Elements that hold an integer.
const NUMBERS: [&str; 10] = [
    "Days",
    "DaysAfterInitiation",
    "MaxAgeSeconds",
    "NewerNoncurrentVersions",
    "NoncurrentDays",
    "ObjectSizeGreaterThan",
    "ObjectSizeLessThan",
    "PartNumber",
    "Size",
    "Years",
];

/// A document that is being written.
pub(crate) struct Xml {
    text: String,
    root: &'static str,
}

impl Xml {
    pub(crate) fn new(root: &'static str) -> Self {
        Self::with_namespace(root, NAMESPACE)
    }

    pub(crate) fn with_namespace(root: &'static str, namespace: &str) -> Self {
        let text = format!("<{root} xmlns=\"{namespace}\">");
        Self { text, root }
    }

    pub(crate) fn without_namespace(root: &'static str) -> Self {
        let text = format!("<{root}>");
        Self { text, root }
    }

    /// Adds text to the open element.
    pub(crate) fn content(&mut self, value: impl Display) -> &mut Self {
        push_with_references(&mut self.text, &partial_escape(value.to_string()));
        self
    }

    /// Adds an element with text.
    pub(crate) fn text(&mut self, name: &str, value: impl Display) -> &mut Self {
        self.element(name, |xml| {
            xml.content(value);
        })
    }

    /// Adds an element with text, if there is any.
    pub(crate) fn optional(&mut self, name: &str, value: Option<impl Display>) -> &mut Self {
        match value {
            Some(value) => self.text(name, value),
            None => self,
        }
    }

    /// Adds an element that `fill` fills. `tag` is its name, perhaps with attributes.
    pub(crate) fn element(&mut self, tag: &str, fill: impl FnOnce(&mut Self)) -> &mut Self {
        self.text.extend(["<", tag, ">"]);
        fill(self);
        let name = tag.split_once(' ').map_or(tag, |(name, _)| name);
        self.text.extend(["</", name, ">"]);
        self
    }

    /// The document, without a declaration.
    pub(crate) fn finish(mut self) -> String {
        self.text.extend(["</", self.root, ">"]);
        self.text
    }
}

/// Appends `text`, with its control characters as character references.
fn push_with_references(document: &mut String, text: &str) {
    for character in text.chars() {
        match character {
            '\0'..' ' => *document += &format!("&#x{:x};", u32::from(character)),
            _ => document.push(character),
        }
    }
}

/// Parses a document into one of s3s's types.
pub(crate) fn parse<T: for<'xml> s3s::xml::Deserialize<'xml>>(document: &[u8]) -> Result<T> {
    let text = std::str::from_utf8(document).ok().and_then(simplify);
    let text = text.ok_or_else(|| error!(MalformedXML, "the XML is not well-formed UTF-8"))?;
    check_text(&text)?;
    let mut reader = s3s::xml::Deserializer::new(text.as_bytes());
    let parsed = T::deserialize(&mut reader).and_then(|value| reader.expect_eof().map(|()| value));
    parsed.map_err(|cause| error!(MalformedXML, "the XML does not fit the schema: {cause}"))
}

/// The memory that [`parse_list`] takes for a document: copies of its text, and its items.
pub(crate) fn parsing_bytes(document_bytes: u64) -> u64 {
    /// The most parts, at 300 bytes each.
    const ITEMS_BYTES_MAX: u64 = 3 << 20;
    4 * document_bytes + (4 * document_bytes).min(ITEMS_BYTES_MAX)
}

/// As [`parse_whole`], for a list of at most `items_max` elements called `item`; `None` if it has more.
/// They are counted first, since an item takes far more memory than the shortest XML for it.
pub(crate) fn parse_list<T>(document: &[u8], item: &str, items_max: usize) -> Result<Option<T>>
where
    T: for<'xml> s3s::xml::Deserialize<'xml> + s3s::xml::Serialize,
{
    let text = simplify(&String::from_utf8_lossy(document)).unwrap_or_default();
    let items = tags(&text).filter(|(tag, _)| name_of(tag) == item).count();
    drop(text);
    (items <= items_max)
        .then(|| parse_whole(document))
        .transpose()
}

/// As [`parse`], but also refuses the elements that s3s skips because it does not know them.
pub(crate) fn parse_whole<T>(document: &[u8]) -> Result<T>
where
    T: for<'xml> s3s::xml::Deserialize<'xml> + s3s::xml::Serialize,
{
    let value = parse(document)?;
    let printed = print(&value)?;
    let understood: BTreeSet<_> = tags(&printed).map(|(tag, _)| name_of(tag)).collect();
    let sent = simplify(&String::from_utf8_lossy(document)).unwrap_or_default();
    let opened = tags(&sent).filter(|(tag, _)| tag.starts_with(char::is_alphabetic));
    // The root, which may have several names, has been checked.
    let mut names = opened.skip(1).map(|(tag, _)| name_of(tag));
    match names.find(|name| !understood.contains(name)) {
        Some(name) => refuse!(MalformedXML, "the element {name} is not known"),
        None => Ok(value),
    }
}

/// What is between each `<` and `>` of a simplified document, with the text after it.
fn tags(document: &str) -> impl Iterator<Item = (&str, &str)> {
    let pieces = document.split('<').skip(1);
    pieces.map(|piece| piece.split_once('>').unwrap_or((piece, "")))
}

fn name_of(tag: &str) -> &str {
    tag.split([' ', '\t', '\r', '\n', '/'])
        .next()
        .unwrap_or_default()
}

/// s3s skips text where it expects elements, and reads `1e3` as 1. It would take
/// `<Filter>logs/</Filter>` for an empty filter, and have a whole bucket expire.
fn check_text(document: &str) -> Result {
    let mut tags = tags(document).peekable();
    while let Some((tag, text)) = tags.next() {
        let name = name_of(tag);
        let is_leaf = !name.is_empty()
            && !tag.ends_with('/')
            && !CONTAINERS.contains(&name)
            && tags.peek().is_some_and(|(next, _)| next.starts_with('/'));
        if !is_leaf && !text.trim_ascii().is_empty() {
            refuse!(MalformedXML, "no text may follow <{tag}>");
        }
        if NUMBERS.contains(&name) && text.parse::<i64>().is_err() {
            refuse!(MalformedXML, "{name} must be an integer, not {text:?}");
        }
    }
    Ok(())
}

/// One of s3s's types as a document without a declaration, to be stored.
pub(crate) fn print(value: &impl s3s::xml::Serialize) -> Result<String> {
    let mut bytes = Vec::new();
    let written = value.serialize(&mut s3s::xml::Serializer::new(&mut bytes));
    written.map_err(|cause| error!(InternalError, "{cause}"))?;
    let mut text = String::new();
    push_with_references(&mut text, &String::from_utf8_lossy(&bytes));
    Ok(text)
}

/// Resolves CDATA sections, which s3s would skip, and character references, of which it refuses
/// many. Either could be part of a key that is to be deleted.
fn simplify(mut rest: &str) -> Option<String> {
    let mut simple = String::with_capacity(rest.len());
    while let Some(start) = rest.find(['<', '&']) {
        simple.push_str(&rest[..start]);
        rest = &rest[start..];
        if let Some(comment) = rest.strip_prefix("<!--") {
            rest = comment.split_once("-->")?.1;
        } else if let Some(section) = rest.strip_prefix("<![CDATA[") {
            let (data, after) = section.split_once("]]>")?;
            simple += &minimal_escape(data);
            rest = after;
        } else if let Some(reference) = rest.strip_prefix("&#") {
            let (digits, after) = reference.split_once(';')?;
            let number = match digits.strip_prefix('x') {
                Some(digits) => u32::from_str_radix(digits, 16),
                None => digits.parse(),
            };
            match char::from_u32(number.ok()?)? {
                markup @ ('&' | '<' | '>' | '"' | '\'') => {
                    simple += &format!("&#{};", u32::from(markup));
                }
                character => simple.push(character),
            }
            rest = after;
        } else {
            simple.push_str(&rest[..1]);
            rest = &rest[1..];
        }
    }
    Some(simple + rest)
}

#[cfg(test)]
mod tests {
    use s3s::dto::Delete;

    use super::*;

    fn key_of(document: &str) -> Option<String> {
        let delete: Delete = parse(document.as_bytes()).ok()?;
        Some(delete.objects[0].key.clone())
    }

    #[test]
    fn any_key_survives_writing_and_parsing() {
        let key = " a\0\u{1}\r\n\t<&>\"' &amp; ]]> 😀 ";
        let mut xml = Xml::new("Delete");
        xml.element("Object", |xml| {
            xml.text("Key", key);
        });
        assert_eq!(key_of(&xml.finish()).as_deref(), Some(key));
    }

    #[test]
    fn sections_and_references_are_part_of_a_key() {
        let document = |key| format!("<Delete><Object><Key>{key}</Key></Object></Delete>");
        let key = key_of(&document(
            "a<![CDATA[<&#1;]]>&#x1F600;&#60;<!-- <![CDATA[ -->",
        ));
        assert_eq!(key.as_deref(), Some("a<&#1;😀<"));
        for bad in ["&#xD800;", "&#;", "&#1", "<![CDATA[a", "&bomb;"] {
            assert_eq!(key_of(&document(bad)), None, "{bad}");
        }
    }
}
