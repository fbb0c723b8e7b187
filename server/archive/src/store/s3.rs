//! Configures the S3 client for an `s3://` archive.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{ClientConfigKey, ClientOptions, ObjectStore, RetryConfig};
use url::Url;
use waltz_core::text::secret::{has_user_info, redact};

use crate::store::credentials::parse_without_credentials;
use crate::store::s3_pages::PageChecks;

/// For how long the client repeats a request that fails, as with a refused connection or a status 503.
const RETRY_TIMEOUT: Duration = Duration::from_secs(100);
/// How often it repeats such a request.
const RETRIES: usize = 4;

/// The store of an `s3://` address.
pub(crate) fn connect(
    url: &Url,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<Arc<dyn ObjectStore>, String> {
    if url.host_str().is_none_or(str::is_empty) {
        return Err("it names no bucket".to_owned());
    }
    // One that is there already is as good.
    #[expect(deprecated, reason = "the post-quantum provider needs a long build of aws-lc")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let setting = |(name, value): (String, String)| {
        let key = name.starts_with("AWS_").then(|| name.to_ascii_lowercase().parse());
        Some((key?.ok()?, value))
    };
    let retry = RetryConfig {
        max_retries: RETRIES,
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    let builder = AmazonS3Builder::new()
        .with_retry(retry)
        .with_http_connector(PageChecks)
        // The client's timeout is the same for all sizes. `retry.rs` sets one for each request.
        .with_client_options(ClientOptions::new().with_timeout_disabled())
        // Objects are removed one at a time, and some stores reject the request for several.
        .with_disable_bulk_delete(true);
    let settings = variables.into_iter().filter_map(setting).map(without_user_info);
    let settings: Vec<_> = settings.collect::<Result<_, _>>()?;
    let builder =
        settings.into_iter().fold(builder, |builder, (key, value)| builder.with_config(key, value));
    require_tls(&builder)?;
    let store = builder.with_url(url.as_str()).build().map_err(|error| with_causes(&error))?;
    Ok(Arc::new(store))
}

/// Drops the user info from an endpoint. Requests are signed with the keys and don't use it, but errors quote it.
fn without_user_info(
    (key, value): (AmazonS3ConfigKey, String),
) -> Result<(AmazonS3ConfigKey, String), String> {
    let is_endpoint = matches!(key, AmazonS3ConfigKey::Endpoint | AmazonS3ConfigKey::S3Endpoint);
    if !is_endpoint || !has_user_info(&value) {
        return Ok((key, value));
    }
    let endpoint = parse_without_credentials(&value)
        .map_err(|reason| format!("its endpoint {} is invalid: {reason}", redact(&value)))?;
    Ok((key, endpoint.as_str().trim_end_matches('/').to_owned()))
}

/// An error with what caused it: the client's own words may say nothing, as where the machine has no
/// certificates of authorities.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let reason = error.to_string();
        if !text.contains(&reason) {
            text = format!("{text}: {reason}");
        }
        cause = error.source();
    }
    text
}

/// What travels without TLS can be read and changed on the way: that has to be wanted.
fn require_tls(builder: &AmazonS3Builder) -> Result<(), String> {
    let setting = |key| builder.get_config_value(&key);
    let allowed = setting(AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp));
    let allowed = allowed.unwrap_or_default().to_ascii_lowercase();
    let is_allowed = ["1", "true", "on", "yes", "y"].contains(&allowed.as_str());
    let endpoint = setting(AmazonS3ConfigKey::S3Endpoint)
        .or_else(|| setting(AmazonS3ConfigKey::Endpoint))
        .filter(|endpoint| endpoint.to_ascii_lowercase().starts_with("http://"));
    match endpoint {
        Some(endpoint) if !is_allowed => Err(format!(
            "its endpoint {endpoint} has no TLS, which only AWS_ALLOW_HTTP=true allows"
        )),
        _ => Ok(()),
    }
}
