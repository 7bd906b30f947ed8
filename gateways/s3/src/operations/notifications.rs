//! A bucket's notification configuration. The bucket's holder sends the events; this translates
//! and reports the rules.

use hedgerow_namespace::events::Notifications;
use hedgerow_protocol::{NotificationRule, ObjectError};
use s3s::dto::{Event, NotificationConfiguration, NotificationConfigurationFilter};

use crate::access::Access;
use crate::error::Result;
use crate::response::{self, Response};
use crate::xml::Xml;

pub(super) fn get(access: &Access<'_>) -> Result<Response> {
    let settings = Notifications::of(access.config())?;
    let mut xml = Xml::new("NotificationConfiguration");
    // Some parsers want the elements of one kind together.
    for (kind, is_queue) in [("Topic", false), ("Queue", true)] {
        for rule in settings.rules.iter().filter(|it| it.is_queue == is_queue) {
            let own = || format!("arn:aws:sns:{}::{}", settings.region, rule.destination);
            xml.element(&format!("{kind}Configuration"), |xml| {
                xml.text("Id", &rule.id)
                    .text(kind, rule.arn.clone().unwrap_or_else(own));
                for event in &rule.events {
                    xml.text("Event", event);
                }
                write_filter(rule, xml);
            });
        }
    }
    Ok(response::xml(xml))
}

fn write_filter(rule: &NotificationRule, xml: &mut Xml) {
    let filters = [("prefix", &rule.prefix), ("suffix", &rule.suffix)];
    if filters.iter().all(|(_, value)| value.is_empty()) {
        return;
    }
    xml.element("Filter", |xml| {
        xml.element("S3Key", |xml| {
            for (name, value) in filters.iter().filter(|(_, value)| !value.is_empty()) {
                xml.element("FilterRule", |xml| {
                    xml.text("Name", name).text("Value", value);
                });
            }
        });
    });
}

pub(super) async fn put(
    access: &Access<'_>,
    document: NotificationConfiguration,
) -> Result<Response> {
    let functions = document.lambda_function_configurations.unwrap_or_default();
    if document.event_bridge_configuration.is_some() || !functions.is_empty() {
        refuse!(
            NotImplemented,
            "name a destination in a TopicConfiguration or a QueueConfiguration"
        );
    }
    let mut rules = Vec::new();
    for it in document.topic_configurations.into_iter().flatten() {
        rules.push(rule(it.id, it.topic_arn, &it.events, it.filter)?);
    }
    for it in document.queue_configurations.into_iter().flatten() {
        let mut rule = rule(it.id, it.queue_arn, &it.events, it.filter)?;
        rule.is_queue = true;
        rules.push(rule);
    }
    let region = Some(super::buckets::region(access));
    match access.bucket.set_notifications(rules, region).await {
        Err(ObjectError::Invalid(reason)) => refuse!(InvalidArgument, "{reason}"),
        set => Ok(set.map(|()| response::ok())?),
    }
}

/// The name in the ARN of an SNS topic, an SQS queue or one of MinIO's webhooks.
fn destination_of(arn: &str) -> Option<&str> {
    match Vec::from_iter(arn.split(':'))[..] {
        ["arn", "minio", "sqs", _, name, "webhook"] | ["arn", _, "sns" | "sqs", _, _, name] => {
            Some(name)
        }
        _ => None,
    }
}

fn rule(
    id: Option<String>,
    arn: String,
    events: &[Event],
    filter: Option<NotificationConfigurationFilter>,
) -> Result<NotificationRule> {
    let Some(destination) = destination_of(&arn) else {
        refuse!(
            InvalidArgument,
            "{arn:?} names no destination: use arn:aws:sns:::NAME or arn:aws:sqs:::NAME"
        );
    };
    let (mut prefix, mut suffix) = (None, None);
    let filters = filter.and_then(|filter| filter.key?.filter_rules);
    for filter in filters.into_iter().flatten() {
        let name = filter.name.map(|name| name.as_str().to_ascii_lowercase());
        let slot = match name.as_deref() {
            Some("prefix") => &mut prefix,
            Some("suffix") => &mut suffix,
            _ => refuse!(InvalidArgument, "a filter's Name is prefix or suffix"),
        };
        if slot.replace(filter.value.unwrap_or_default()).is_some() {
            refuse!(InvalidArgument, "a rule has one prefix and one suffix");
        }
    }
    let mut rule = NotificationRule::default();
    (rule.id, rule.destination) = (id.unwrap_or_default(), destination.into());
    rule.events = events.iter().map(|event| event.as_ref().into()).collect();
    (rule.prefix, rule.suffix) = (prefix.unwrap_or_default(), suffix.unwrap_or_default());
    rule.arn = Some(arn);
    Ok(rule)
}
