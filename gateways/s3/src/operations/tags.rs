//! The tags of buckets and objects.

use std::collections::BTreeMap;

use s3s::dto::{Tag, Tagging};

use super::attributes::set_version;
use crate::access::{Access, Action, Subject};
use crate::error::Result;
use crate::request::Request;
use crate::response::{self, Response};
use crate::text;
use crate::xml::Xml;

/// The document that holds a bucket's tags.
pub(super) const TAGS: &str = "s3.tags";
// All as in S3.
pub(super) const OBJECT_TAGS_MAX: usize = 10;
const BUCKET_TAGS_MAX: usize = 50;
const NAME_CHARACTERS_MAX: usize = 128;
const VALUE_CHARACTERS_MAX: usize = 256;

type Tags = BTreeMap<String, String>;

pub(super) fn checked(tags: impl IntoIterator<Item = Tag>, limit: usize) -> Result<Tags> {
    let mut checked = Tags::new();
    for tag in tags {
        let (name, value) = (tag.key.unwrap_or_default(), tag.value.unwrap_or_default());
        if !(1..=NAME_CHARACTERS_MAX).contains(&name.chars().count())
            || value.chars().count() > VALUE_CHARACTERS_MAX
        {
            refuse!(
                InvalidTag,
                "a tag's key has 1 to {NAME_CHARACTERS_MAX} characters, and its value at most \
                 {VALUE_CHARACTERS_MAX}"
            );
        }
        if checked.insert(name, value).is_some() || checked.len() > limit {
            refuse!(
                InvalidTag,
                "give at most {limit} tags, each with another key"
            );
        }
    }
    Ok(checked)
}

/// Those of `x-amz-tagging`.
pub(super) fn of_header(request: &Request) -> Result<Tags> {
    let pairs = text::query_pairs(request.header("x-amz-tagging").unwrap_or_default())?;
    let tags = pairs.into_iter().map(|(key, value)| Tag {
        key: Some(key),
        value: Some(value),
    });
    checked(tags, OBJECT_TAGS_MAX)
}

fn to_xml(tags: &Tags) -> Xml {
    let mut xml = Xml::new("Tagging");
    xml.element("TagSet", |xml| {
        for (name, value) in tags {
            xml.element("Tag", |xml| _ = xml.text("Key", name).text("Value", value));
        }
    });
    xml
}

pub(super) fn of_bucket(access: &Access<'_>) -> Result<Response> {
    super::document(access, TAGS, || {
        error!(NoSuchTagSet, "the bucket has no tags")
    })
}

pub(super) async fn put_on_bucket(access: &Access<'_>, document: Tagging) -> Result<Response> {
    super::store(access, TAGS, bucket_document(document.tag_set)?).await?;
    Ok(response::no_content())
}

/// The value of [`TAGS`].
pub(super) fn bucket_document(given: Vec<Tag>) -> Result<String> {
    Ok(to_xml(&checked(given, BUCKET_TAGS_MAX)?).finish())
}

pub(super) async fn of_object(access: &Access<'_>) -> Result<Response> {
    let head = access
        .head(Action::GetObjectTagging, Subject::of(access.request)?)
        .await?;
    let mut response = response::xml(to_xml(&head.attributes.tags));
    set_version(access, &head, &mut response);
    Ok(response)
}

pub(super) async fn put_on_object(access: &Access<'_>, document: Tagging) -> Result<Response> {
    replace(
        access,
        checked(document.tag_set, OBJECT_TAGS_MAX)?,
        response::ok(),
    )
    .await
}

pub(super) async fn delete_from_object(access: &Access<'_>) -> Result<Response> {
    replace(access, Tags::new(), response::no_content()).await
}

async fn replace(access: &Access<'_>, tags: Tags, mut response: Response) -> Result<Response> {
    let subject = Subject {
        tags: Some(&tags),
        ..Subject::of(access.request)?
    };
    let changed = access.update(subject, |attributes| {
        attributes.tags.clone_from(&tags);
        Ok(())
    });
    set_version(access, &changed.await?, &mut response);
    Ok(response)
}
