//! Reads a `multipart/form-data` body: its fields into memory, and its file as a stream.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::{Buf as _, Bytes, BytesMut};
use hedgerow_http::Body;

use super::next_data;
use crate::error::{Error, Result};

/// Most bytes before the file. They are read before the sender is known.
const FIELDS_BYTES_MAX: usize = 64 << 10;
/// RFC 2046 5.1.1.
const BOUNDARY_BYTES_MAX: usize = 70;

/// A form, read up to its file.
pub(crate) struct Form {
    /// Names in lower case.
    pub(crate) fields: BTreeMap<String, String>,
    pub(crate) file_name: String,
    pub(crate) file: FormFile,
}

/// The rest of a form.
pub(crate) struct FormFile {
    body: Body,
    buffer: BytesMut,
    /// A line break, two hyphens and the boundary.
    delimiter: Vec<u8>,
    size: u64,
    /// The sizes that the file may have.
    pub(crate) sizes: RangeInclusive<u64>,
}

fn malformed(what: &str) -> Error {
    error!(MalformedPOSTRequest, "the form is malformed: {what}")
}

impl Form {
    pub(crate) async fn read(content_type: &str, body: Body) -> Result<Self> {
        let is_form = content_type
            .to_ascii_lowercase()
            .starts_with("multipart/form-data");
        let boundary = attribute(content_type, "boundary")
            .filter(|boundary| is_form && (1..=BOUNDARY_BYTES_MAX).contains(&boundary.len()));
        let Some(boundary) = boundary else {
            refuse!(
                RequestIsNotMultiPartContent,
                "expected multipart/form-data with a boundary"
            );
        };
        let delimiter = format!("\r\n--{boundary}").into_bytes();
        let mut file = FormFile {
            body,
            // The first boundary has no line before it.
            buffer: BytesMut::from("\r\n"),
            delimiter: delimiter.clone(),
            size: 0,
            sizes: 0..=u64::MAX,
        };
        let (mut fields, mut budget) = (BTreeMap::new(), FIELDS_BYTES_MAX);
        file.text_until(&delimiter, &mut budget).await?;
        loop {
            if file.is_at_end().await? {
                refuse!(
                    IncorrectNumberOfFilesInPostRequest,
                    "the form has no field \"file\""
                );
            }
            let head = file.text_until(b"\r\n\r\n", &mut budget).await?;
            let mut headers = head.lines().filter_map(|line| line.split_once(':'));
            let found = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition"));
            let disposition = found.unwrap_or_default().1;
            let name =
                attribute(disposition, "name").ok_or_else(|| malformed("a name is missing"))?;
            if name.eq_ignore_ascii_case("file") {
                let path = attribute(disposition, "filename").unwrap_or_default();
                let file_name = path.rsplit(['/', '\\']).next().unwrap_or_default().into();
                return Ok(Self {
                    fields,
                    file_name,
                    file,
                });
            }
            let value = file.text_until(&delimiter, &mut budget).await?;
            if fields.insert(name.to_ascii_lowercase(), value).is_some() {
                refuse!(InvalidArgument, "the field {name:?} is repeated");
            }
        }
    }
}

impl FormFile {
    /// The next bytes of the file; `None` once it has ended as it should.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>> {
        let length = loop {
            match find(&self.buffer, &self.delimiter) {
                Some(0) => return self.finish().await.map(|()| None),
                Some(length) => break length,
                // The rest might be the beginning of the delimiter.
                None if self.buffer.len() > self.delimiter.len() => {
                    break self.buffer.len() - self.delimiter.len();
                }
                None => self.fill().await?,
            }
        };
        self.size += length as u64;
        if self.size > *self.sizes.end() {
            refuse!(
                EntityTooLarge,
                "the policy allows at most {} bytes",
                self.sizes.end()
            );
        }
        Ok(Some(self.buffer.split_to(length).freeze()))
    }

    async fn finish(&mut self) -> Result {
        self.buffer.advance(self.delimiter.len());
        self.is_at_end().await?;
        if self.size < *self.sizes.start() {
            refuse!(
                EntityTooSmall,
                "the policy needs at least {} bytes",
                self.sizes.start()
            );
        }
        // Fields after the file are ignored, but read so that the connection can be used again.
        let mut skipped = 0;
        while skipped < FIELDS_BYTES_MAX
            && let Some(data) = next_data(&mut self.body).await?
        {
            skipped += data.len();
        }
        Ok(())
    }

    /// Whether the delimiter that was just read is the last.
    async fn is_at_end(&mut self) -> Result<bool> {
        while self.buffer.len() < 2 {
            self.fill().await?;
        }
        match &self.buffer[..2] {
            b"--" => Ok(true),
            b"\r\n" => Ok(false),
            _ => Err(malformed("a field contains the boundary")),
        }
    }

    /// Takes the text before `end`, and `end` itself.
    async fn text_until(&mut self, end: &[u8], budget: &mut usize) -> Result<String> {
        let mut searched = 0;
        loop {
            let found = find(&self.buffer[searched..], end).map(|offset| searched + offset);
            if found.map_or(self.buffer.len(), |length| length + end.len()) > *budget {
                refuse!(
                    MaxPostPreDataLengthExceededError,
                    "the fields before the file exceed {FIELDS_BYTES_MAX} bytes"
                );
            }
            if let Some(length) = found {
                *budget -= length + end.len();
                let text = self.buffer.split_to(length).to_vec();
                self.buffer.advance(end.len());
                return String::from_utf8(text).map_err(|_| malformed("a field is not UTF-8"));
            }
            searched = self.buffer.len().saturating_sub(end.len());
            self.fill().await?;
        }
    }

    async fn fill(&mut self) -> Result {
        let data = next_data(&mut self.body).await?;
        let data = data.ok_or_else(|| malformed("it ends before its last boundary"))?;
        self.buffer.extend_from_slice(&data);
        Ok(())
    }
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    (bytes.windows(wanted.len())).position(|window| window[0] == wanted[0] && window == wanted)
}

/// The value of `; name=value` or `; name="value"` in a header.
fn attribute<'a>(header: &'a str, wanted: &str) -> Option<&'a str> {
    let mut rest = header.split_once(';')?.1;
    loop {
        let (name, after) = rest.split_once('=')?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_once(';').unwrap_or((after, "")),
        };
        if name
            .trim_matches([';', ' ', '\t'])
            .eq_ignore_ascii_case(wanted)
        {
            return Some(value);
        }
        rest = after;
    }
}
