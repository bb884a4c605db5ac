//! CORS and browser security headers for API responses.
//!
//! A device can reply with HTML. If a browser rendered that reply as a page of this origin, its
//! scripts could call the API with the user's credentials, so responses are sandboxed by default.

use axum::{
    body::Body,
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};

use super::error::{Refusal, json::Failure};
use crate::{
    access::{AccessDenied, Origins},
    limits::PREFLIGHT_MAX_AGE,
};

/// Middleware that handles CORS preflight requests and applies [`add_headers`] to every response.
pub(crate) async fn inform(State(origins): State<Origins>, request: Request, next: Next) -> Response {
    let page = allowed_page(&origins, request.headers());
    let is_preflight = request.method() == Method::OPTIONS
        && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    let mut response = match is_preflight {
        true => preflight(request.headers(), page.is_some()),
        false => next.run(request).await,
    };
    add_headers(response.headers_mut(), page);
    response
}

/// Returns the request's `Origin` header if `origins` allows it.
pub(super) fn allowed_page(origins: &Origins, request: &HeaderMap) -> Option<HeaderValue> {
    let origin = request.get(header::ORIGIN)?;
    origin.to_str().is_ok_and(|origin| origins.allows(origin)).then(|| origin.clone())
}

/// Adds security headers to a response, and CORS headers if `page` holds an allowed origin. See
/// <https://fetch.spec.whatwg.org/#http-cors-protocol>.
pub(super) fn add_headers(headers: &mut HeaderMap, page: Option<HeaderValue>) {
    headers.append(header::VARY, HeaderValue::from_static("origin"));
    if let Some(origin) = page {
        if let Some(names) = readable(headers) {
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, names);
        }
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        // Lets the browser present the user's client certificate. Nodes do not use cookies.
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    for (name, value) in [
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'"),
    ] {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
}

/// Builds the response to a CORS preflight request.
fn preflight(request: &HeaderMap, is_allowed: bool) -> Response {
    if !is_allowed {
        let refused = Failure::from(Refusal::from(AccessDenied::ForeignPage));
        return refused.response(StatusCode::FORBIDDEN).map(Body::from);
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from(PREFLIGHT_MAX_AGE.as_secs()));
    // Metadata headers can have arbitrary names, so allow every requested header.
    if let Some(names) = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    response
}

/// Returns the value of `Access-Control-Expose-Headers`. Headers are listed by name because `*` is
/// not a wildcard in requests with credentials.
fn readable(headers: &HeaderMap) -> Option<HeaderValue> {
    let is_readable = |name: &&HeaderName| {
        **name == header::RETRY_AFTER || name.as_str().starts_with("rollcall-") || *name == "server-timing"
    };
    let names: Vec<_> = headers.keys().filter(is_readable).map(HeaderName::as_str).collect();
    HeaderValue::from_str(&names.join(", ")).ok().filter(|names| !names.is_empty())
}

#[cfg(test)]
mod tests {
    use axum::{Router, middleware::from_fn_with_state, routing::post};
    use tower::ServiceExt;

    use super::*;
    use crate::access::OriginPattern;

    async fn answer(method: Method, origin: Option<&str>) -> Response {
        let html = async || {
            ([("content-type", "text/html"), ("rollcall-meta-a", "b"), ("retry-after", "1")], "<script>")
        };
        let origins = Origins::new(vec![OriginPattern::parse("http://localhost:*").unwrap()], Vec::new());
        let router = Router::new().route("/", post(html)).layer(from_fn_with_state(origins, inform));
        let mut request = Request::builder().method(method).uri("/");
        request = request.header("access-control-request-method", "POST");
        request = request.header("access-control-request-headers", "authorization,rollcall-meta-a");
        if let Some(origin) = origin {
            request = request.header("origin", origin);
        }
        router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
    }

    #[tokio::test]
    async fn allowed_origin_receives_cors_headers() {
        let page = Some("http://localhost:5173");
        let preflight = answer(Method::OPTIONS, page).await;
        assert_eq!(preflight.status(), StatusCode::NO_CONTENT);
        assert_eq!(preflight.headers()["access-control-allow-origin"], "http://localhost:5173");
        assert_eq!(preflight.headers()["access-control-allow-headers"], "authorization,rollcall-meta-a");
        let response = answer(Method::POST, page).await;
        assert_eq!(response.headers()["access-control-allow-origin"], "http://localhost:5173");
        let exposed = response.headers()["access-control-expose-headers"].to_str().unwrap();
        assert!(exposed.contains("rollcall-meta-a") && exposed.contains("retry-after"), "{exposed}");
        assert_eq!(response.headers()["vary"], "origin");
    }

    #[tokio::test]
    async fn other_origins_get_no_cors_and_responses_are_sandboxed() {
        assert_eq!(answer(Method::OPTIONS, Some("https://evil.test")).await.status(), StatusCode::FORBIDDEN);
        for origin in [None, Some("https://evil.test"), Some("null")] {
            let response = answer(Method::POST, origin).await;
            let headers = response.headers();
            assert!(!headers.contains_key("access-control-allow-origin"), "{origin:?}");
            assert_eq!(headers["x-content-type-options"], "nosniff");
            assert!(headers["content-security-policy"].to_str().unwrap().starts_with("sandbox"));
            assert_eq!(headers["cache-control"], "no-store");
        }
    }
}
