//! The stub that replaces `s3.rs` in builds without the feature `s3`.

use std::sync::Arc;

use object_store::ObjectStore;
use url::Url;

/// Says that S3 can't be reached.
pub(crate) fn connect(
    _: &Url,
    _: impl IntoIterator<Item = (String, String)>,
) -> Result<Arc<dyn ObjectStore>, String> {
    Err("this program was built without S3; build it with the feature `s3`".to_owned())
}
