//! Removes credentials from URLs and from a store's error responses, before they can reach a message.

use url::Url;
use waltz_core::text::secret::has_user_info;

/// Parses a URL and drops its user info, query and fragment. No store uses them: keys come from `AWS_*`.
pub(crate) fn parse_without_credentials(text: &str) -> Result<Url, String> {
    let mut url = Url::parse(text).map_err(|error| error.to_string())?;
    // In `s3://ID:/KEY@BUCKET`, the parser takes the key for a part of the path.
    if has_user_info(text) && url.username().is_empty() && url.password().is_none() {
        return Err("it seems to contain keys".to_owned());
    }
    // These fail only for URLs that can't have user info.
    let _ = (url.set_username(""), url.set_password(None));
    url.set_query(None);
    url.set_fragment(None);
    Ok(url)
}

#[cfg(test)]
mod tests {
    use crate::ArchiveError;

    #[test]
    fn a_refusal_does_not_repeat_the_session_token() {
        let response = "<Error><Code>ExpiredToken</Code><Message>It has expired.</Message>\
                        <Token-0>sesame</Token-0></Error>";
        let source = object_store::Error::Generic { store: "S3", source: response.into() };
        let error = ArchiveError::of_store(false, "list", "s3://backups".to_owned(), source);
        let printed = format!("{error} {error:?}");
        assert!(printed.contains("It has expired.") && !printed.contains("sesame"), "{printed}");
    }
}
