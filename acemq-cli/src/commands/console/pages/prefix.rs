//! `--path-prefix`. Routes and pages are written without it, and it is applied only here.

use axum::{
    extract::Request,
    http::{HeaderValue, Uri, header},
    middleware::Next,
    response::Response,
};

use super::request::State;

/// Removes the prefix from the request, unless the proxy has, and adds it to a redirect.
pub(super) async fn translate(app: State, mut request: Request, next: Next) -> Response {
    let prefix = app.proxy.prefix();
    if let Some(uri) = without(prefix, request.uri()) {
        *request.uri_mut() = uri;
    }
    let mut response = next.run(request).await;
    if let Some(location) = response.headers_mut().get_mut(header::LOCATION)
        && let Ok(prefixed) =
            HeaderValue::from_bytes(&[prefix.as_bytes(), location.as_bytes()].concat())
    {
        *location = prefixed;
    }
    response
}

fn without(prefix: &str, uri: &Uri) -> Option<Uri> {
    let rest = uri.path_and_query()?.as_str().strip_prefix(prefix)?;
    match rest.chars().next() {
        Some('/') => rest.parse().ok(),
        None | Some('?') => format!("/{rest}").parse().ok(),
        Some(_) => None,
    }
}

/// Adds the prefix to the URLs of a page. Templates escape every quote in a text or a value, so
/// only real attributes match.
pub(super) fn in_page(prefix: &str, page: String) -> String {
    ["href", "src", "action", "formaction"].iter().fold(page, |page, name| {
        page.replace(&format!(" {name}=\"/"), &format!(" {name}=\"{prefix}/"))
    })
}
