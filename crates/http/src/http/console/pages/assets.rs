//! The stylesheet, the script and the icon, which are compiled into the binary.

use axum::Router;
use axum::http::header;
use axum::routing::get;

/// The name, the content type and the contents of each asset.
const ASSETS: [(&str, &str, &str); 3] = [
    ("console.css", "text/css; charset=utf-8", include_str!("../assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// A hash of the assets. Pages put it in their links, so that a browser's cache never outlives an upgrade.
pub(super) const VERSION: u64 = {
    let (mut hash, mut asset) = (0u64, 0);
    while asset < ASSETS.len() {
        let mut rest = ASSETS[asset].2.as_bytes();
        while let [byte, tail @ ..] = rest {
            (hash, rest) = (hash.wrapping_mul(31).wrapping_add(*byte as u64), tail);
        }
        asset += 1;
    }
    hash
};

pub(in crate::http::console) fn assets() -> Router {
    ASSETS.into_iter().fold(Router::new(), |router, (name, content_type, body)| {
        let headers = [(header::CONTENT_TYPE, content_type), (header::CACHE_CONTROL, "max-age=86400")];
        router.route(&format!("/console/assets/{name}"), get(move || std::future::ready((headers, body))))
    })
}
