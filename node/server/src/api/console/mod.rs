//! Serves the web console at `/console/` on the API port.
//!
//! The files are static and contain no data, so they are served without authentication. Their
//! scripts call the API like any other client, with the user's credentials.

mod files;

use std::{
    collections::{BTreeSet, HashMap},
    io::Read,
    sync::{LazyLock, OnceLock},
};

use axum::{
    Router,
    extract::{Path, State},
    middleware::map_response_with_state,
    response::{IntoResponse, Response},
    routing::get,
};
use flate2::{Compression, read::GzEncoder};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use sha2::{Digest, Sha256};

use self::files::FILES;
use crate::{access::AccessControl, gzip};

/// Allows only the console's own scripts and resources. `blob:` is needed to display images from
/// device replies.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; connect-src 'self'; \
                                       base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Headers sent with every file.
const HEADERS: [(HeaderName, &str); 6] = [
    (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (header::VARY, "accept-encoding"),
    // Make browsers revalidate on every load, so that they never use stale files after an upgrade.
    (header::CACHE_CONTROL, "no-cache"),
];

/// A static file with its content type and `ETag`.
struct Page {
    body: &'static [u8],
    kind: &'static str,
    /// A hash of `body`.
    etag: HeaderValue,
    compressed: OnceLock<Option<Vec<u8>>>,
}

impl Page {
    /// Returns `body` in gzip, unless that saves nothing.
    fn compressed(&self) -> Option<&[u8]> {
        let compress = || {
            let mut compressed = Vec::new();
            GzEncoder::new(self.body, Compression::default()).read_to_end(&mut compressed).ok()?;
            (compressed.len() < self.body.len()).then_some(compressed)
        };
        self.compressed.get_or_init(compress).as_deref()
    }
}

static PAGES: LazyLock<HashMap<&str, Page>> = LazyLock::new(|| {
    let page = |&(name, body): &(&'static str, &'static [u8])| {
        let hash = format!("\"{:.32x}\"", Sha256::digest(body));
        let etag = HeaderValue::from_str(&hash).unwrap_or(HeaderValue::from_static("\"\""));
        (name, Page { body, kind: kind(name), etag, compressed: OnceLock::new() })
    };
    FILES.iter().map(page).collect()
});

/// Returns the console's routes.
pub(crate) fn routes(access: AccessControl) -> Router {
    Router::new()
        .route("/console", get(async || redirect()))
        .route("/console/", get(async |headers: HeaderMap| file("index.html", &headers)))
        .route(
            "/console/{*name}",
            get(async |Path(name): Path<String>, headers: HeaderMap| file(&name, &headers)),
        )
        .route_layer(map_response_with_state(access, allow_sign_in))
}

/// Extends the response's content security policy with the endpoints that sign-in needs.
async fn allow_sign_in(State(access): State<AccessControl>, mut response: Response) -> Response {
    let origins: BTreeSet<String> = access.logins().into_iter().flat_map(|login| login.origins).collect();
    let own = "connect-src 'self'";
    let sources = origins.iter().fold(own.to_owned(), |sources, origin| sources + " " + origin);
    if let Ok(policy) = HeaderValue::try_from(CONTENT_SECURITY_POLICY.replace(own, &sources)) {
        response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, policy);
    }
    response
}

/// Redirects to the console. The location is relative, to support proxies that serve the API under
/// a path prefix. The redirect is temporary because the console can be disabled.
pub(crate) fn redirect() -> Response {
    let headers = [(header::LOCATION, "console/"), (header::CACHE_CONTROL, "no-cache")];
    (StatusCode::TEMPORARY_REDIRECT, headers).into_response()
}

fn file(name: &str, request: &HeaderMap) -> Response {
    let Some(page) = PAGES.get(name) else {
        return (StatusCode::NOT_FOUND, HEADERS, "console file not found\n").into_response();
    };
    let is_known = request.get_all(header::IF_NONE_MATCH).iter().any(|etags| names(etags, &page.etag));
    let compressed = gzip::is_accepted(request).then(|| page.compressed()).flatten();
    let kind = (header::CONTENT_TYPE, page.kind);
    let mut response = match compressed {
        _ if is_known => (StatusCode::NOT_MODIFIED, HEADERS).into_response(),
        Some(body) => (HEADERS, [kind, (header::CONTENT_ENCODING, "gzip")], body).into_response(),
        None => (HEADERS, [kind], page.body).into_response(),
    };
    let weak = compressed
        .and_then(|_| HeaderValue::try_from([b"W/".as_slice(), page.etag.as_bytes()].concat()).ok());
    response.headers_mut().insert(header::ETAG, weak.unwrap_or_else(|| page.etag.clone()));
    response
}

/// Returns whether the list `etags` contains `etag`. Weak tags match too, because the tag of a
/// compressed file is weak.
fn names(etags: &HeaderValue, etag: &HeaderValue) -> bool {
    let listed = etags.to_str().unwrap_or_default().split(',');
    listed.map(str::trim).any(|listed| listed.trim_start_matches("W/") == etag)
}

fn kind(name: &str) -> &'static str {
    match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use axum::body::Body;
    use http::Request;
    use http_body_util::BodyExt;
    use tower::ServiceExt;

    use super::*;

    async fn get_page(path: &str, etag: Option<&HeaderValue>) -> Response {
        let mut request = Request::get(path);
        if let Some(etag) = etag {
            request = request.header(header::IF_NONE_MATCH, etag);
        }
        routes(AccessControl::open()).oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
    }

    /// Returns the paths of the files below `directory`, each preceded by `prefix`.
    fn paths(directory: &Path, prefix: &str) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
        let paths = entries.flat_map(|entry| {
            let path = format!("{prefix}{}", entry.file_name().to_str().unwrap());
            if entry.path().is_dir() { paths(&entry.path(), &format!("{path}/")) } else { vec![path] }
        });
        paths.collect()
    }

    #[test]
    fn every_console_file_is_served() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../console");
        // The directory also holds type declarations and the configuration of the linters.
        let is_served = |path: &String| {
            let endings = [".html", ".css", ".js", ".mjs", ".svg", ".woff2", "/LICENSE"];
            endings.iter().any(|ending| path.ends_with(ending)) && path != "eslint.config.mjs"
        };
        let on_disk: BTreeSet<_> = paths(&directory, "").into_iter().filter(is_served).collect();
        let served: BTreeSet<_> = FILES.iter().map(|(name, _)| (*name).to_owned()).collect();
        assert_eq!(on_disk, served, "console directory (left) should match the list in files.rs (right)");
    }

    #[tokio::test]
    async fn every_library_is_served_with_its_licence() {
        let libraries = FILES.iter().filter_map(|(name, _)| name.strip_prefix("vendor/")?.split_once('/'));
        let libraries: BTreeSet<_> = libraries.map(|(library, _)| library).collect();
        assert!(!libraries.is_empty());
        for library in libraries {
            let response = get_page(&format!("/console/vendor/{library}/LICENSE"), None).await;
            assert_eq!(response.status(), StatusCode::OK, "{library}");
            assert_eq!(response.headers()["content-type"], "text/plain; charset=utf-8");
        }
    }

    #[tokio::test]
    async fn path_without_slash_redirects_to_console() {
        let response = get_page("/console", None).await;
        assert_eq!(response.status(), StatusCode::TEMPORARY_REDIRECT);
        assert_eq!(response.headers()["location"], "console/");
        assert_eq!(get_page("/console/none", None).await.status(), StatusCode::NOT_FOUND);
    }

    #[tokio::test]
    async fn file_is_resent_only_if_etag_differs() {
        let first = get_page("/console/", None).await;
        assert_eq!(first.status(), StatusCode::OK);
        assert_eq!(first.headers()["content-type"], "text/html; charset=utf-8");
        assert!(
            first.headers()["content-security-policy"].to_str().unwrap().starts_with("default-src 'none'")
        );
        assert_eq!(first.headers()["cache-control"], "no-cache");
        let etag = first.headers()["etag"].clone();
        assert_eq!(etag.len(), 34, "{etag:?}");
        assert!(first.into_body().collect().await.unwrap().to_bytes().starts_with(b"<!doctype html>"));

        let weak = HeaderValue::from_str(&format!("\"other\", W/{}", etag.to_str().unwrap())).unwrap();
        for known in [&etag, &weak] {
            let again = get_page("/console/index.html", Some(known)).await;
            assert_eq!((again.status(), &again.headers()["etag"]), (StatusCode::NOT_MODIFIED, &etag));
        }
        let other = HeaderValue::from_static("\"other\"");
        assert_eq!(get_page("/console/", Some(&other)).await.status(), StatusCode::OK);
    }
}
