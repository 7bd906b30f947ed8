//! A bucket's lifecycle rules. The bucket's holder applies them; this translates and reports them.

use std::collections::BTreeSet;

use hedgerow_env::WallTime;
use hedgerow_namespace::LIFECYCLE;
use hedgerow_protocol::{ExpiryRule, ObjectHead};
use s3s::dto::{BucketLifecycleConfiguration, LifecycleRule, Timestamp, TimestampFormat};

use crate::access::Access;
use crate::error::Result;
use crate::response::{self, Response, SetHeader as _};
use crate::text::{self, DAY_MS};
use crate::xml::{self, Xml};

/// A header, and the document that holds it. It is about transitions, so it is only reported.
const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";
const MINIMUM_SIZE_DOCUMENT: &str = "s3.lifecycle-minimum-size";
/// Its values, the default first.
const MINIMUM_SIZES: [&str; 2] = ["all_storage_classes_128K", "varies_by_storage_class"];
/// As in S3.
const ID_BYTES_MAX: usize = 255;

pub(super) fn get(access: &Access<'_>) -> Result<Response> {
    let config = access.config();
    let mut response = match config.documents.get(LIFECYCLE) {
        Some(document) => response::document(document),
        None if config.expiry.is_empty() => refuse!(
            NoSuchLifecycleConfiguration,
            "the bucket has no lifecycle rules"
        ),
        // An operator has set them.
        None => {
            let mut xml = Xml::new("LifecycleConfiguration");
            for rule in &config.expiry {
                xml.element("Rule", |xml| write_rule(rule, xml));
            }
            response::xml(xml)
        }
    };
    let size = access.config().documents.get(MINIMUM_SIZE_DOCUMENT);
    response.set(MINIMUM_SIZE, size.map_or(MINIMUM_SIZES[0], String::as_str));
    Ok(response)
}

fn write_rule(rule: &ExpiryRule, xml: &mut Xml) {
    let is_compound = !rule.tags.is_empty() || rule.larger_than.or(rule.smaller_than).is_some();
    let write_tests = |xml: &mut Xml| {
        xml.text("Prefix", &rule.prefix)
            .optional("ObjectSizeGreaterThan", rule.larger_than)
            .optional("ObjectSizeLessThan", rule.smaller_than);
        for (name, value) in &rule.tags {
            xml.element("Tag", |xml| _ = xml.text("Key", name).text("Value", value));
        }
    };
    xml.text("ID", &rule.id).text("Status", "Enabled");
    xml.element("Filter", |xml| match is_compound {
        true => _ = xml.element("And", write_tests),
        false => write_tests(xml),
    });
    if rule.days.is_some() || rule.date.is_some() || rule.lone_markers {
        xml.element("Expiration", |xml| {
            xml.optional("Days", rule.days)
                .optional("Date", rule.date)
                .optional(
                    "ExpiredObjectDeleteMarker",
                    rule.lone_markers.then_some(true),
                );
        });
    }
    if let Some(days) = rule.noncurrent_days {
        let kept = Some(rule.noncurrent_kept).filter(|kept| *kept > 0);
        xml.element("NoncurrentVersionExpiration", |xml| {
            xml.text("NoncurrentDays", days)
                .optional("NewerNoncurrentVersions", kept);
        });
    }
    if let Some(days) = rule.upload_days {
        xml.element("AbortIncompleteMultipartUpload", |xml| {
            xml.text("DaysAfterInitiation", days);
        });
    }
}

pub(super) async fn put(
    access: &Access<'_>,
    mut document: BucketLifecycleConfiguration,
) -> Result<Response> {
    let size = access
        .request
        .header(MINIMUM_SIZE)
        .unwrap_or(MINIMUM_SIZES[0]);
    if !MINIMUM_SIZES.contains(&size) {
        refuse!(InvalidArgument, "{MINIMUM_SIZE} cannot be {size:?}");
    }
    let (mut enabled, mut ids) = (Vec::new(), BTreeSet::new());
    let mut random = access.call.env().random("s3-lifecycle-id");
    for rule in &mut document.rules {
        let id = rule
            .id
            .get_or_insert_with(|| format!("{:016x}", random.bits()));
        if id.len() > ID_BYTES_MAX || !ids.insert(id.clone()) {
            refuse!(
                InvalidArgument,
                "a rule's ID is unique and has at most {ID_BYTES_MAX} bytes"
            );
        }
        let expiry = translate(rule)?;
        match rule.status.as_str() {
            "Enabled" => enabled.push(expiry.clone()),
            "Disabled" => {}
            _ => refuse!(MalformedXML, "Status must be Enabled or Disabled"),
        }
        if let (Some(expiration), Some(date)) = (&mut rule.expiration, expiry.date) {
            // In UTC, which s3s assumes when it writes a date.
            let date = Timestamp::parse(TimestampFormat::DateTime, &date.to_string());
            expiration.date = Some(date.map_err(|_| error!(InvalidArgument, "Date is too late"))?);
        }
    }
    let text = xml::print(&document)?;
    let changed = access.bucket.configure(|config| {
        config.documents.insert(LIFECYCLE.into(), text.clone());
        (config.documents).insert(MINIMUM_SIZE_DOCUMENT.into(), size.into());
        config.expiry.clone_from(&enabled);
        Ok(())
    });
    changed.await.map(|()| {
        let mut response = response::ok();
        response.set(MINIMUM_SIZE, size);
        response
    })
}

pub(super) async fn delete(access: &Access<'_>) -> Result<Response> {
    let changed = access.bucket.configure(|config| {
        config.documents.remove(LIFECYCLE);
        config.documents.remove(MINIMUM_SIZE_DOCUMENT);
        config.expiry.clear();
        Ok(())
    });
    changed.await.map(|()| response::no_content())
}

fn positive(name: &str, number: Option<i32>) -> Result<Option<u32>> {
    match number.map(u32::try_from).transpose() {
        Ok(Some(0)) | Err(_) => refuse!(InvalidArgument, "{name} must be positive"),
        Ok(number) => Ok(number),
    }
}

fn midnight(date: Option<&Timestamp>) -> Result<Option<WallTime>> {
    match date.map(text::wall_time).transpose()? {
        Some(date) if date.0 % DAY_MS != 0 => refuse!(InvalidArgument, "Date must be midnight UTC"),
        date => Ok(date),
    }
}

fn translate(rule: &LifecycleRule) -> Result<ExpiryRule> {
    for transition in rule.transitions.iter().flatten() {
        midnight(transition.date.as_ref())?;
    }
    if rule.transitions.is_some() || rule.noncurrent_version_transitions.is_some() {
        refuse!(
            NotImplemented,
            "transitions are not supported: the bucket's policy decides how objects are stored"
        );
    }
    let current = rule.expiration.clone().unwrap_or_default();
    let noncurrent = rule
        .noncurrent_version_expiration
        .clone()
        .unwrap_or_default();
    let uploads = rule
        .abort_incomplete_multipart_upload
        .clone()
        .unwrap_or_default();
    let kept = positive(
        "NewerNoncurrentVersions",
        noncurrent.newer_noncurrent_versions,
    )?;
    let expiry = ExpiryRule {
        id: rule.id.clone().unwrap_or_default(),
        days: positive("Days", current.days)?,
        date: midnight(current.date.as_ref())?,
        lone_markers: current.expired_object_delete_marker == Some(true),
        noncurrent_days: positive("NoncurrentDays", noncurrent.noncurrent_days)?,
        noncurrent_kept: kept.unwrap_or(0),
        upload_days: positive("DaysAfterInitiation", uploads.days_after_initiation)?,
        ..filter(rule)?
    };
    let ways = [
        expiry.days.is_some(),
        expiry.date.is_some(),
        expiry.lone_markers,
    ];
    if ways.into_iter().filter(|is_given| *is_given).count() > 1 {
        refuse!(
            MalformedXML,
            "give one of Days, Date and ExpiredObjectDeleteMarker"
        );
    }
    if kept.is_some() && expiry.noncurrent_days.is_none() {
        refuse!(MalformedXML, "NewerNoncurrentVersions needs NoncurrentDays");
    }
    if current == Default::default() && expiry.noncurrent_days.or(expiry.upload_days).is_none() {
        refuse!(InvalidRequest, "a rule needs an action");
    }
    let is_selective =
        !expiry.tags.is_empty() || expiry.larger_than.or(expiry.smaller_than).is_some();
    if is_selective && (expiry.lone_markers || expiry.upload_days.is_some()) {
        refuse!(
            InvalidRequest,
            "uploads and delete markers cannot be chosen by tag or size"
        );
    }
    Ok(expiry)
}

/// Which objects a rule is about. Nothing may be left out, or it would delete more than was asked.
fn filter(rule: &LifecycleRule) -> Result<ExpiryRule> {
    fn one<T>(name: &str, values: impl IntoIterator<Item = Option<T>>) -> Result<Option<T>> {
        let mut given = values.into_iter().flatten();
        match (given.next(), given.next()) {
            (value, None) => Ok(value),
            _ => refuse!(MalformedXML, "a rule has at most one {name}"),
        }
    }
    let size = |name, values: [Option<i64>; 2]| {
        let size = one(name, values)?.map(u64::try_from).transpose();
        size.map_err(|_| error!(InvalidArgument, "{name} cannot be negative"))
    };
    let filter = rule.filter.clone().unwrap_or_default();
    let all = filter.and.unwrap_or_default();
    let tags = filter.tag.into_iter().chain(all.tags.unwrap_or_default());
    let tags = super::tags::checked(tags, super::tags::OBJECT_TAGS_MAX)?;
    let larger = [
        filter.object_size_greater_than,
        all.object_size_greater_than,
    ];
    let smaller = [filter.object_size_less_than, all.object_size_less_than];
    Ok(ExpiryRule {
        prefix: one("Prefix", [rule.prefix.clone(), filter.prefix, all.prefix])?
            .unwrap_or_default(),
        tags: tags.into_iter().collect(),
        larger_than: size("ObjectSizeGreaterThan", larger)?,
        smaller_than: size("ObjectSizeLessThan", smaller)?,
        ..ExpiryRule::default()
    })
}

/// The value of `x-amz-expiration`.
pub(super) fn expiration(rules: &[ExpiryRule], head: &ObjectHead) -> Option<String> {
    let applies = |rule: &&ExpiryRule| {
        head.is_current
            && head.key.starts_with(&rule.prefix)
            && (rule.tags.iter()).all(|(name, value)| head.attributes.tags.get(name) == Some(value))
            && rule.larger_than.is_none_or(|size| head.size > size)
            && rule.smaller_than.is_none_or(|size| head.size < size)
    };
    let due = |rule: &ExpiryRule| {
        let after = |days| (head.modified.0.div_ceil(DAY_MS) + u64::from(days)) * DAY_MS;
        rule.days.map(after).map(WallTime).or(rule.date)
    };
    let dated = rules
        .iter()
        .filter(applies)
        .filter_map(|rule| Some((due(rule)?, &rule.id)));
    let (date, id) = dated.min()?;
    let (date, id) = (text::http_date(date), text::percent_encode(id));
    Some(format!("expiry-date=\"{date}\", rule-id=\"{id}\""))
}
