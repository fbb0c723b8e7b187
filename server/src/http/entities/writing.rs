//! Appends changes and repairs on condition of versions. Changes stay raw JSON, so no number is rounded.

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::time::timeout;
use waltz_admin::entities::require_admin;
use waltz_admin::values::log_mark::LogMark;
use waltz_client::operator::entities::{Appended, EntityId, InspectError, Inspector, Write};
use waltz_client::{Request, TransactionId};

use super::preconditions::{Preconditions, etag};
use super::reading::in_time;
use super::refusals::{in_doubt, of_write};
use super::{only_entity_of, query_of};
use crate::http::answer::json;
use crate::http::attempt::TIMEOUT;
use crate::http::bounds::{CHANGES, ENTITIES, REASON_BYTES, REPLACEMENTS, REQUEST_NAME_BYTES};
use crate::http::callers::Caller;
use crate::http::history::PartitionReader;
use crate::http::lists::List;
use crate::http::parse::{Seen, check_length, parse_json};
use crate::http::refusal::Refusal;
use crate::http::request_names::{check_name, idempotency_key};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PostedChanges<'a> {
    #[serde(borrow)]
    changes: List<&'a RawValue, CHANGES>,
    request: Option<String>,
    fingerprint: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PostedDecision<'a> {
    #[serde(borrow)]
    entities: List<PostedEntity<'a>, ENTITIES>,
    request: Option<String>,
    fingerprint: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PostedEntity<'a> {
    kind: String,
    key: String,
    version: Option<Seen>,
    #[serde(borrow)]
    changes: List<&'a RawValue, CHANGES>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PostedRepair<'a> {
    replaces: u64,
    #[serde(borrow)]
    changes: List<&'a RawValue, REPLACEMENTS>,
    reason: String,
}

#[derive(Serialize)]
struct Written<'a> {
    partition: u32,
    #[serde(flatten)]
    versions: Versions<'a>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    repeated: bool,
}

#[derive(Serialize)]
enum Versions<'a> {
    #[serde(rename = "version")]
    One(&'a str),
    #[serde(rename = "versions")]
    Several(Vec<String>),
}

/// `POST /v1/entities/changes`
pub(in crate::http) async fn change(
    caller: &Caller,
    request: &Parts,
    body: &Bytes,
) -> Result<Response, Refusal> {
    let entity = only_entity_of(&request.uri)?;
    let posted: PostedChanges<'_> = parse(body, "object with `changes`")?;
    let version = Preconditions::of(&request.headers)?.expected_version()?;
    let writes =
        [Write { entity, version: version.mark, changes: slices(body, &posted.changes.0) }];
    let name = name_of(request, posted.request, posted.fingerprint, &writes)?;
    let if_stale = StatusCode::PRECONDITION_FAILED;
    let (appended, log) = append(caller, &writes, &[version], name, if_stale).await?;
    Ok(one_written(&appended, &log))
}

/// `POST /v1/entities/decisions`
pub(in crate::http) async fn decide(
    caller: &Caller,
    request: &Parts,
    body: &Bytes,
) -> Result<Response, Refusal> {
    query_of(&request.uri)?.end()?;
    let posted: PostedDecision<'_> = parse(body, "object with `entities`")?;
    if !Preconditions::of(&request.headers)?.is_empty() {
        return Err(Refusal::wrong(
            "a decision takes no If-Match or If-None-Match; give each entity its `version`",
        ));
    }
    let mut writes = Vec::new();
    let mut versions = Vec::new();
    for PostedEntity { kind, key, version, changes } in posted.entities.0 {
        let entity = EntityId { kind, key };
        let Some(Seen(version)) = version else {
            return Err(Refusal::new(
                StatusCode::PRECONDITION_REQUIRED,
                format_args!(
                    "{entity} needs the `version` that was read, or \"none\" if it is new"
                ),
            ));
        };
        writes.push(Write { entity, version: version.mark, changes: slices(body, &changes.0) });
        versions.push(version);
    }
    let name = name_of(request, posted.request, posted.fingerprint, &writes)?;
    // 412 is reserved for conditions in headers.
    let (appended, log) = append(caller, &writes, &versions, name, StatusCode::CONFLICT).await?;
    let versions = appended.versions.iter().map(|version| log.write(*version)).collect();
    Ok(written(&appended, Versions::Several(versions)))
}

/// `POST /v1/entities/repairs`
pub(in crate::http) async fn repair(
    caller: &Caller,
    request: &Parts,
    body: &Bytes,
) -> Result<Response, Refusal> {
    let entity = only_entity_of(&request.uri)?;
    let posted: PostedRepair<'_> = parse(body, "repair")?;
    check_length("`reason`", &posted.reason, REASON_BYTES)?;
    let version = Preconditions::of(&request.headers)?.expected_version()?;
    in_time(require_admin(&caller.client)).await?;
    let log = in_time(mount(caller, &entity, &[version])).await?;
    let inspector = Inspector::new(&caller.client);
    let changes = slices(body, &posted.changes.0);
    let replaced = TransactionId(posted.replaces);
    let repair = inspector.repair(&entity, replaced, &changes, &posted.reason, Some(version.mark));
    let appended = timeout(TIMEOUT, repair)
        .await
        .map_err(|_| in_doubt("the repair has timed out", false))?
        .map_err(|error| of_write(error, StatusCode::PRECONDITION_FAILED, false, &log))?;
    Ok(one_written(&appended, &log))
}

fn parse<'a, T: Deserialize<'a>>(body: &'a [u8], what: &str) -> Result<T, Refusal> {
    parse_json(body)
        .map_err(|error| Refusal::wrong(format_args!("the body is not a valid {what}: {error}")))
}

/// The bytes of changes that were parsed from `body`.
fn slices(body: &Bytes, changes: &[&RawValue]) -> Vec<Bytes> {
    changes.iter().map(|change| body.slice_ref(change.get().as_bytes())).collect()
}

/// The field `request`, or else the header `Idempotency-Key`. A proxy may copy the header to different requests, so by
/// default its fingerprint is the request's entities and changes.
fn name_of(
    request: &Parts,
    field: Option<String>,
    fingerprint: Option<String>,
    writes: &[Write],
) -> Result<Option<Request>, Refusal> {
    let name = match field {
        Some(name) => {
            check_name("request", &name, REQUEST_NAME_BYTES)?;
            Some(Request::new(name))
        }
        None => idempotency_key(&request.headers)?
            .map(|key| Request::new(key).fingerprint(contents_of(writes)).strict()),
    };
    match (name, fingerprint) {
        (name, None) => Ok(name),
        (Some(name), Some(fingerprint)) => Ok(Some(name.fingerprint(fingerprint))),
        (None, Some(_)) => Err(Refusal::wrong("`fingerprint` needs `request` or Idempotency-Key")),
    }
}

/// Encodes all of the writes but their versions, with lengths. The log stores a hash of this, so it must never change.
fn contents_of(writes: &[Write]) -> Vec<u8> {
    let mut contents = Vec::new();
    for Write { entity, changes, .. } in writes {
        contents.extend((changes.len() as u64).to_le_bytes());
        let names = [entity.kind.as_bytes(), entity.key.as_bytes()];
        for part in names.into_iter().chain(changes.iter().map(|change| &change[..])) {
            contents.extend((part.len() as u64).to_le_bytes());
            contents.extend(part);
        }
    }
    contents
}

/// `versions` are those of `writes` as they were sent, which may name their log.
async fn append<'a>(
    caller: &'a Caller,
    writes: &[Write],
    versions: &[LogMark],
    name: Option<Request>,
    if_stale: StatusCode,
) -> Result<(Appended, PartitionReader<'a>), Refusal> {
    let first = writes.first().ok_or_else(|| Refusal::wrong("`entities` is empty"))?;
    // The nodes check each append. But a stale or repeated request appends nothing, and a reader has to get 403 for it too.
    in_time(caller.require_writer_once()).await?;
    let log = in_time(mount(caller, &first.entity, versions)).await?;
    let is_named = name.is_some();
    match Inspector::new(&caller.client).append(writes, name, Some(TIMEOUT)).await {
        Ok(appended) => Ok((appended, log)),
        Err(error) => Err(of_write(error, if_stale, is_named, &log)),
    }
}

/// Mounts the entity's partition, and checks that the versions belong to its log.
async fn mount<'a>(
    caller: &'a Caller,
    entity: &EntityId,
    versions: &[LogMark],
) -> Result<PartitionReader<'a>, Refusal> {
    let partition = Inspector::new(&caller.client).locate(entity).await?;
    let partition = partition.ok_or_else(|| InspectError::Unplaced(entity.clone()))?;
    let (id, _) = caller.follow(partition).await?;
    let mut log = PartitionReader::new(caller, partition, id, false);
    for version in versions {
        log.take(*version).await?;
    }
    Ok(log)
}

fn one_written(appended: &Appended, log: &PartitionReader<'_>) -> Response {
    let version = log.write(appended.versions[0]);
    (etag(&version), written(appended, Versions::One(&version))).into_response()
}

fn written(appended: &Appended, versions: Versions<'_>) -> Response {
    let body =
        Written { partition: appended.partition.0, versions, repeated: appended.is_repeated };
    (StatusCode::CREATED, json(&body)).into_response()
}

#[cfg(test)]
mod tests {
    use waltz_client::Mark;

    use super::*;

    #[test]
    fn the_fingerprint_of_an_idempotency_key_keeps_its_format() {
        let write = Write {
            entity: EntityId::new("w", "ab"),
            version: Mark::NONE,
            changes: vec!["5".into()],
        };
        let expected =
            b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0w\x02\0\0\0\0\0\0\0ab\x01\0\0\0\0\0\0\x005";
        assert_eq!(contents_of(&[write]), expected);
    }
}
