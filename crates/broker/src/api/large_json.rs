//! Parses the JSON of a large request on a blocking thread, so that it does not delay the other connections of its socket thread.

use super::RequestContext;

const INLINE_BYTES_MAX: usize = 256 << 10;

pub(super) async fn parse<T: Send + 'static>(
    cx: &RequestContext,
    bytes: usize,
    parse: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    if bytes <= INLINE_BYTES_MAX {
        return parse();
    }
    cx.broker.tasks.run_blocking(parse).await.unwrap_or_else(|| Err("the broker is stopping".to_owned()))
}
