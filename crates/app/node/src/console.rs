//! Serves the built files of `console/`, which are part of the program. They contain no data, and need no sign-in.

use std::sync::LazyLock;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use daybook_listen::route::{Route, Routes};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; \
    img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

struct File {
    path: &'static str,
    media_type: &'static str,
    content: &'static [u8],
}

macro_rules! built {
    ($path:literal, $media_type:literal) => {
        File {
            path: $path,
            media_type: $media_type,
            content: include_bytes!(concat!("../../../../console/dist", $path)),
        }
    };
}

static FILES: &[File] = &[
    File { path: "/", ..built!("/index.html", "text/html; charset=utf-8") },
    built!("/assets/console.css", "text/css; charset=utf-8"),
    built!("/assets/console.js", "text/javascript; charset=utf-8"),
    built!("/assets/editor.js", "text/javascript; charset=utf-8"),
    built!("/assets/icon.svg", "image/svg+xml"),
    built!("/assets/inter.woff2", "font/woff2"),
    built!("/assets/licenses.txt", "text/plain; charset=utf-8"),
    built!("/assets/live-worker.js", "text/javascript; charset=utf-8"),
];

/// The names of the files stay the same after an upgrade, so browsers must compare this.
static ENTITY_TAG: LazyLock<String> = LazyLock::new(|| {
    let hash = FILES.iter().fold(0, |hash, file| xxh3_64_with_seed(file.content, hash));
    format!("\"{hash:016x}\"")
});

pub fn routes() -> Routes {
    let mut group = Routes::group("Console", ());
    for file in FILES {
        group =
            group.add(Route::public_file(file.path), move |request: HeaderMap| async move { file.respond(&request) });
    }
    group.finish()
}

impl File {
    fn respond(&self, request: &HeaderMap) -> Response {
        let head = [
            (header::CONTENT_TYPE, self.media_type),
            (header::ETAG, ENTITY_TAG.as_str()),
            (header::CACHE_CONTROL, "no-cache"),
            (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "same-origin"),
        ];

        // A proxy that compresses the file adds the prefix of a weak tag.
        match request.get(header::IF_NONE_MATCH).is_some_and(|tag| tag.as_bytes().ends_with(ENTITY_TAG.as_bytes())) {
            true => (StatusCode::NOT_MODIFIED, head).into_response(),
            false => (head, self.content).into_response(),
        }
    }
}
