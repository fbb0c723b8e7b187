//! Decides which of the groups with one name a request is about, and whether its caller may see that group.
//!
//! Offsets belong to a group's name and a topic, so all members that read a topic under one name must be in one group,
//! whatever their tokens. A member therefore joins the group that subscribes to one of its topics. If there is none, it
//! joins the group that its own token has begun. A token can't subscribe to a topic that it may not read, so it never
//! meets the members of tokens with which it shares no log.

use std::collections::BTreeSet;

use waltz_client::operator::LogId;

use super::coordinator::Group;
use super::{GroupHandle, Join, MemberName};
use crate::caller::{Topics, including};
use crate::error::{ErrorCode, Result};

/// What a group is to a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visibility {
    /// The caller may read all topics of its members.
    Visible,
    /// The caller may read only some of them.
    Denied,
    /// It belongs to another token, and the caller may read none of them.
    Unrelated,
}

/// `known` must include the `subscribed` topics.
pub(super) fn visibility(
    is_own: bool,
    subscribed: &BTreeSet<String>,
    known: &Topics,
) -> Visibility {
    if !is_own && subscribed.iter().all(|topic| known.get(topic).is_err()) {
        Visibility::Unrelated
    } else if subscribed.iter().any(|topic| known.is_denied(topic)) {
        Visibility::Denied
    } else {
        Visibility::Visible
    }
}

impl GroupHandle<'_> {
    /// Returns the first group with this name that passes a test.
    pub(super) fn find(self, test: impl Fn(&Group) -> bool) -> Option<Self> {
        self.each(test).into_iter().find_map(|(group, passes)| passes.then_some(group))
    }

    /// Returns the group that has given a member its id, or else this group.
    pub(super) fn of_member(self, member: &MemberName) -> Self {
        self.find(|group| group.members.has_id(&member.id)).unwrap_or(self)
    }

    /// Returns the group whose members subscribe to a topic, or else this group.
    pub(super) fn reading(self, topic: &str) -> Self {
        self.find(|group| group.members.subscribes_to(topic)).unwrap_or(self)
    }

    /// Returns the groups with this name that the caller may see. Fails if it may read only some topics of one.
    pub(super) async fn visible(self) -> Result<Vec<Self>> {
        let all = self.each(|group| group.members.topics());
        let known = self.topics(including(all.iter().flat_map(|(_, topics)| topics))).await?;
        let mut visible = Vec::new();
        for (group, topics) in all {
            match visibility(group.founder == self.caller.tenant, &topics, &known) {
                Visibility::Visible => visible.push(group),
                Visibility::Denied => return Err(ErrorCode::GroupAuthorizationFailed),
                Visibility::Unrelated => {}
            }
        }
        Ok(visible)
    }

    /// Checks that the caller may read `topics` and all topics of the group's members. Returns those that exist.
    pub(super) async fn authorize(
        self,
        mut topics: BTreeSet<String>,
    ) -> Result<Vec<(LogId, String)>> {
        topics.extend(self.step(|group, _| group.members.topics()));
        let known = self.topics(including(&topics)).await?;
        if topics.iter().any(|topic| known.is_denied(topic)) {
            return Err(ErrorCode::GroupAuthorizationFailed);
        }
        Ok(topics.into_iter().filter_map(|name| Some((known.get(&name).ok()?.log, name))).collect())
    }

    /// Returns the group that a member joins, and its existing topics with those of the member.
    ///
    /// Topics that don't exist are removed from the request. Nobody has checked that its token may read them, and the
    /// group rebalances when they are created.
    pub(super) async fn to_join(self, request: &mut Join) -> Result<(Self, Vec<(LogId, String)>)> {
        let mut group = self.of_member(&request.member);
        loop {
            let topics = group.authorize(request.topics.clone()).await?;
            request.topics.retain(|name| topics.binary_search_by(|(_, one)| one.cmp(name)).is_ok());
            let mut sharing = self.each(|other| {
                request.topics.iter().any(|topic| other.members.subscribes_to(topic))
            });
            sharing.retain(|(_, shares)| *shares);
            match sharing[..] {
                [(other, _)] if other.founder != group.founder => group = other,
                [] | [_] => return Ok((group, topics)),
                _ => {
                    tracing::warn!(
                        "refused a member of Kafka group {:?}: clients with different tokens read its topics as separate \
                         groups of this name; stop one of those groups, or choose another name",
                        self.name
                    );
                    return Err(ErrorCode::InconsistentGroupProtocol);
                }
            }
        }
    }
}
