//! Cross-origin requests, as a container's `Access-Control-*` metadata allows them.

use hyper::StatusCode;

use crate::error::{Error, Result};
use crate::gateway::{Gateway, allowed_methods};
use crate::request::{Request, Target};
use crate::response::{self, Headers as _, Response};
use crate::settings::Settings;

/// Answers OPTIONS, which needs no token.
pub(crate) async fn preflight(
    gateway: &Gateway,
    request: &Request,
    target: Target<'_>,
) -> Result<Response> {
    let methods = allowed_methods(target);
    let mut response = response::empty(StatusCode::OK);
    response.set("allow", methods);
    let Some(origin) = request.header("origin") else {
        return Ok(response);
    };
    let settings = settings_of(gateway, target).await?;
    let method = request.header("access-control-request-method");
    let is_method = methods.split(", ").any(|allowed| Some(allowed) == method);
    if !is_method || !allow_origin(&settings, origin, &mut response) {
        return Err(Error::unauthorized(
            "the container does not allow this origin and method",
        ));
    }
    response.set("access-control-allow-methods", methods);
    if let Some(seconds) = settings.get("access-control-max-age") {
        response.set("access-control-max-age", seconds);
    }
    if let Some(headers) = request.header("access-control-request-headers") {
        response.set("access-control-allow-headers", headers);
        response.set("vary", "Origin, Access-Control-Request-Headers");
    }
    Ok(response)
}

/// Lets the page at the request's origin read `response`, if the container allows it.
pub(crate) async fn expose(
    gateway: &Gateway,
    request: &Request,
    target: Target<'_>,
    response: &mut Response,
) {
    let Some(origin) = request.header("origin") else {
        return;
    };
    // The request has been served, so a failure here must not replace its answer.
    let settings = settings_of(gateway, target).await.unwrap_or_default();
    let names = response.headers().keys().map(|name| name.as_str());
    let mut exposed: Vec<String> = (names.filter(|name| is_exposed(name)))
        .map(str::to_owned)
        .collect();
    exposed.extend(["x-trans-id".into(), "x-openstack-request-id".into()]);
    let more = settings.get("access-control-expose-headers");
    let more = more.unwrap_or_default().split([' ', ',']);
    exposed.extend(more.filter(|name| !name.is_empty()).map(str::to_lowercase));
    if allow_origin(&settings, origin, response) {
        response.set("access-control-expose-headers", exposed.join(", "));
    }
}

fn is_exposed(header: &str) -> bool {
    matches!(header, "etag" | "x-timestamp" | "content-range")
        || header.starts_with("x-object-meta-")
        || header.starts_with("x-container-meta-")
}

/// Sets `Access-Control-Allow-Origin` if `origin` is allowed.
fn allow_origin(settings: &Settings, origin: &str, response: &mut Response) -> bool {
    let allowed = settings.get("access-control-allow-origin");
    let mut allowed = allowed.unwrap_or_default().split(' ');
    let Some(found) = allowed.find(|allowed| *allowed == "*" || *allowed == origin) else {
        return false;
    };
    response.set("access-control-allow-origin", found);
    response.set("vary", "Origin");
    true
}

async fn settings_of(gateway: &Gateway, target: Target<'_>) -> Result<Settings> {
    let Some(container) = target.container else {
        return Ok(Settings::default());
    };
    let Some(tenant) = gateway.names.tenant(target.account).await? else {
        return Ok(Settings::default());
    };
    let bucket = gateway.names.bucket(tenant.id, container).await?;
    Ok(bucket.map_or_else(Settings::default, |bucket| Settings::of(bucket.config())))
}
