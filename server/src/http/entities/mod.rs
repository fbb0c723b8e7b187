//! The routes under `/v1/entities`, for programs and people that lack the entity types' code.
//!
//! They only translate: [`Inspector`](waltz_client::operator::entities::Inspector) has all rules. An entity's version is
//! its `ETag`, and is written like a mark. Kinds and keys are query parameters, because URL libraries rewrite path
//! segments such as `..`.

mod preconditions;
pub(super) mod reading;
mod refusals;
pub(super) mod writing;

use axum::http::Uri;
use percent_encoding::percent_decode_str;
use waltz_client::operator::entities::EntityId;

use super::bounds::ADDRESS_BYTES;
use super::query::Query;
use super::refusal::Refusal;

/// Refuses a query that is not UTF-8, whose keys would otherwise be read as those of other entities.
fn query_of(uri: &Uri) -> Result<Query<'_>, Refusal> {
    match percent_decode_str(uri.query().unwrap_or_default()).decode_utf8() {
        Ok(_) => Ok(Query::of(uri)),
        Err(_) => Err(Refusal::wrong("the query is not percent-encoded UTF-8")),
    }
}

/// Reads a parameter of free text, which may be empty but has to be there.
fn required_text(query: &mut Query<'_>, name: &'static str) -> Result<String, Refusal> {
    let text = query.text(name, ADDRESS_BYTES, str::parse)?;
    text.ok_or_else(|| Refusal::wrong(format_args!("the parameter `{name}` is missing")))
}

/// Reads the parameters `kind` and `key`.
fn entity_of(query: &mut Query<'_>) -> Result<EntityId, Refusal> {
    Ok(EntityId { kind: required_text(query, "kind")?, key: required_text(query, "key")? })
}

/// Reads a query that has only `kind` and `key`.
fn only_entity_of(uri: &Uri) -> Result<EntityId, Refusal> {
    let mut query = query_of(uri)?;
    let entity = entity_of(&mut query)?;
    query.end()?;
    Ok(entity)
}
