//! Object lock: a bucket's setting, and the retention and legal hold of its versions.
//!
//! The bucket's holder refuses to remove a locked version; this decides who may change a lock.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    Attributes, BucketConfig, LOCK_DOCUMENT as LOCK, ObjectRetention, Versioning,
};
use hyper::StatusCode;
use s3s::dto::{ObjectLockConfiguration, ObjectLockLegalHold, ObjectLockRetention};

use crate::access::{Access, Action, Subject};
use crate::error::{Error, Result};
use crate::response::{self, Response, SetHeader as _};
use crate::text;
use crate::xml::{self, Xml};

/// A hundred years, as in S3.
const RETENTION_DAYS_MAX: u64 = 36_525;

pub(super) fn is_enabled(config: &BucketConfig) -> bool {
    config.has_object_lock()
}

pub(super) fn enable(config: &mut BucketConfig) {
    let mut xml = Xml::new("ObjectLockConfiguration");
    xml.text("ObjectLockEnabled", "Enabled");
    config.documents.insert(LOCK.into(), xml.finish());
    config.versioning = Versioning::Enabled;
}

fn check_enabled(access: &Access<'_>) -> Result {
    if !is_enabled(access.config()) {
        refuse!(InvalidRequest, "the bucket does not have object lock");
    }
    Ok(())
}

/// A lock on a Swift manifest would not keep its segments, which are its contents.
fn check_lockable(attributes: &Attributes) -> Result {
    if hedgerow_swift::LargeObjects::is_manifest(attributes) {
        refuse!(
            InvalidRequest,
            "a large object of Swift cannot be locked: upload it through S3"
        );
    }
    Ok(())
}

pub(super) fn get(access: &Access<'_>) -> Result<Response> {
    super::document(access, LOCK, || {
        error!(
            ObjectLockConfigurationNotFoundError,
            "the bucket does not have object lock"
        )
    })
}

pub(super) async fn put(
    access: &Access<'_>,
    document: ObjectLockConfiguration,
) -> Result<Response> {
    if document
        .object_lock_enabled
        .as_ref()
        .is_none_or(|status| status.as_str() != "Enabled")
    {
        refuse!(MalformedXML, "ObjectLockEnabled must be Enabled");
    }
    check_default_retention(&document)?;
    let text = xml::print(&document)?;
    let changed = access.bucket.configure(|config| {
        if config.versioning != Versioning::Enabled {
            refuse!(InvalidBucketState, "object lock needs versioning");
        }
        config.documents.insert(LOCK.into(), text.clone());
        Ok(())
    });
    changed.await.map(|()| response::ok())
}

fn is_compliance(mode: &str) -> Option<bool> {
    match mode {
        "COMPLIANCE" => Some(true),
        "GOVERNANCE" => Some(false),
        _ => None,
    }
}

fn mode(retention: ObjectRetention) -> &'static str {
    if retention.is_compliance {
        "COMPLIANCE"
    } else {
        "GOVERNANCE"
    }
}

fn is_on(status: &str) -> Option<bool> {
    matches!(status, "ON" | "OFF").then_some(status == "ON")
}

fn status(is_on: bool) -> &'static str {
    if is_on { "ON" } else { "OFF" }
}

fn check_default_retention(document: &ObjectLockConfiguration) -> Result {
    let Some(rule) = &document.rule else {
        return Ok(());
    };
    let rule = rule.default_retention.clone().unwrap_or_default();
    let mode = rule.mode.and_then(|mode| is_compliance(mode.as_str()));
    let years = rule.years.map(|years| (i64::from(years) * 1461 + 3) / 4);
    let (Some(_), Some(days)) = (mode, rule.days.map(i64::from).xor(years)) else {
        refuse!(
            MalformedXML,
            "give the Mode GOVERNANCE or COMPLIANCE, and either Days or Years"
        );
    };
    match u64::try_from(days) {
        Ok(1..=RETENTION_DAYS_MAX) => Ok(()),
        _ => Err(Error::custom(
            StatusCode::BAD_REQUEST,
            "InvalidRetentionPeriod",
            "a retention lasts from a day to 100 years",
        )),
    }
}

fn in_future(access: &Access<'_>, until: WallTime, is_compliance: bool) -> Result<ObjectRetention> {
    if until <= access.call.env().cluster_time().estimate {
        refuse!(InvalidArgument, "a retention must end in the future");
    }
    Ok(ObjectRetention {
        until,
        is_compliance,
    })
}

/// Gives a new object the locks that the request's headers or the bucket's default ask for.
pub(super) fn apply(access: &Access<'_>, subject: Subject<'_>, new: &mut Attributes) -> Result {
    let request = access.request;
    let mode = request.header("x-amz-object-lock-mode");
    let until = request.header("x-amz-object-lock-retain-until-date");
    if mode.or(until).is_some() {
        check_enabled(access)?;
        access.check(Action::PutObjectRetention, subject)?;
        let parsed = mode
            .and_then(is_compliance)
            .zip(until.and_then(text::parse_rfc3339));
        let Some((is_compliance, until)) = parsed else {
            refuse!(
                InvalidArgument,
                "a retention needs a valid mode and a valid date"
            );
        };
        new.retention = Some(in_future(access, until, is_compliance)?);
    } else if let Some(default) = access.config().default_retention() {
        new.retention = Some(default.starting_at(access.call.env().cluster_time().latest));
    }
    if let Some(status) = request.header("x-amz-object-lock-legal-hold") {
        check_enabled(access)?;
        access.check(Action::PutObjectLegalHold, subject)?;
        let invalid = || error!(InvalidArgument, "a legal hold is ON or OFF");
        new.legal_hold = Some(is_on(status).ok_or_else(invalid)?);
    }
    Ok(())
}

/// Shows a version's locks to a reader who may see them.
pub(super) fn set_headers(access: &Access<'_>, subject: Subject<'_>, response: &mut Response) {
    let Some(object) = subject.object else { return };
    let may = |action| access.check(action, subject).is_ok();
    if let Some(retention) = object.retention.filter(|_| may(Action::GetObjectRetention)) {
        response
            .set("x-amz-object-lock-mode", mode(retention))
            .set("x-amz-object-lock-retain-until-date", retention.until);
    }
    let hold = object
        .legal_hold
        .filter(|_| may(Action::GetObjectLegalHold));
    response.set_optional("x-amz-object-lock-legal-hold", hold.map(status));
}

/// Whether the request asks to bypass a retention for governance, and may.
pub(super) fn is_bypassing(access: &Access<'_>, subject: Subject<'_>) -> Result<bool> {
    let is_asked = access.request.flag("x-amz-bypass-governance-retention")?;
    Ok(is_asked
        && access
            .check(Action::BypassGovernanceRetention, subject)
            .is_ok())
}

pub(super) async fn retention(access: &Access<'_>) -> Result<Response> {
    let head = access
        .head(Action::GetObjectRetention, Subject::of(access.request)?)
        .await?;
    check_enabled(access)?;
    let Some(retention) = head.attributes.retention else {
        refuse!(
            NoSuchObjectLockConfiguration,
            "the version has no retention"
        );
    };
    let mut xml = Xml::new("Retention");
    xml.text("Mode", mode(retention))
        .text("RetainUntilDate", retention.until);
    Ok(response::xml(xml))
}

pub(super) async fn put_retention(
    access: &Access<'_>,
    document: ObjectLockRetention,
) -> Result<Response> {
    let mode = document.mode.map(|mode| is_compliance(mode.as_str()));
    let wanted = match (mode, &document.retain_until_date) {
        (None, None) => None,
        (Some(Some(mode)), Some(until)) => Some(in_future(access, text::wall_time(until)?, mode)?),
        _ => refuse!(
            MalformedXML,
            "give the Mode GOVERNANCE or COMPLIANCE, and a RetainUntilDate"
        ),
    };
    let subject = Subject::of(access.request)?;
    let (is_bypassing, now) = (
        is_bypassing(access, subject)?,
        access.call.env().cluster_time().earliest,
    );
    let changed = access.update(subject, |attributes| {
        check_enabled(access)?;
        if let Some(running) = attributes
            .retention
            .filter(|retention| retention.until > now)
        {
            let is_extended = wanted.is_some_and(|wanted| {
                wanted.until >= running.until && wanted.is_compliance == running.is_compliance
            });
            if !is_extended && (running.is_compliance || !is_bypassing) {
                refuse!(AccessDenied, "a running retention can only be extended");
            }
        }
        if wanted.is_some() {
            check_lockable(attributes)?;
        }
        attributes.retention = wanted;
        Ok(())
    });
    changed.await.map(|_| response::ok())
}

pub(super) async fn legal_hold(access: &Access<'_>) -> Result<Response> {
    let head = access
        .head(Action::GetObjectLegalHold, Subject::of(access.request)?)
        .await?;
    check_enabled(access)?;
    let Some(is_on) = head.attributes.legal_hold else {
        refuse!(
            NoSuchObjectLockConfiguration,
            "the version has never had a legal hold"
        );
    };
    let mut xml = Xml::new("LegalHold");
    xml.text("Status", status(is_on));
    Ok(response::xml(xml))
}

pub(super) async fn put_legal_hold(
    access: &Access<'_>,
    document: ObjectLockLegalHold,
) -> Result<Response> {
    let Some(is_on) = document.status.and_then(|status| is_on(status.as_str())) else {
        refuse!(MalformedXML, "Status must be ON or OFF");
    };
    let changed = access.update(Subject::of(access.request)?, |attributes| {
        check_enabled(access)?;
        if is_on {
            check_lockable(attributes)?;
        }
        attributes.legal_hold = Some(is_on);
        Ok(())
    });
    changed.await.map(|_| response::ok())
}
