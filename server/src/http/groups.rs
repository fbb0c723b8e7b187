//! Completes atomic groups for the pages and feeds that ask for `groups=whole`.

use waltz_client::errors::FetchError;
use waltz_client::{Client, Mark, Transaction};

use super::credit;
use super::log::{RangeReader, feed_for};

/// Reads the parameter `groups`: whether a reader gets each atomic group in one piece.
pub(super) fn read_groups(text: &str) -> Result<bool, &'static str> {
    match text {
        "split" => Ok(false),
        "whole" => Ok(true),
        _ => Err("write split or whole"),
    }
}

/// The mark after a transaction's group, or after the transaction if it has none.
pub(super) fn group_end(member: &Transaction) -> Mark {
    member.group().map_or(member.id(), |ids| *ids.end()).mark()
}

/// Reads the members that follow `member` in its group. They are committed, and together fit the limit of one record.
pub(super) async fn rest_of_group(
    client: &Client,
    member: &Transaction,
) -> Result<Vec<Transaction>, FetchError> {
    let range = member.id().mark()..group_end(member);
    let feed = feed_for(client, member.partition(), range.clone(), credit::SMALL);
    let mut reader = RangeReader::new(client, member.partition(), range, feed);
    let mut rest = Vec::new();
    while let Some(member) = reader.next().await? {
        rest.push(member);
    }
    Ok(rest)
}
