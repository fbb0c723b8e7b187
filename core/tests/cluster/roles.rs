//! Sends every request of the wire protocol with every role, and compares who is refused with a table of rules.
//!
//! The requests are generated from the message types, so a new request fails the test until it has a rule here.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use waltz_core::access::{AccessConfig, Bearer, Role};
use waltz_core::cluster::SYSTEM_PREFIX;
use waltz_core::wire::{
    AppendRefusal, ClientRequest, Message, OperatorRequest, Refusal, ServerReply,
};

use super::rig::Rig;

/// Who may send a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// Anybody may present a token. Other tests cover which tokens are accepted.
    Anybody,
    /// A reader of any log.
    ReaderOfSomeLog,
    /// This role, in the log that the connection uses.
    InLog(Role),
    /// This role, in all logs.
    InCluster(Role),
}

const RULES: [(Rule, &str); 6] = [
    (Rule::Anybody, "Authenticate"),
    (Rule::ReaderOfSomeLog, "UseLog"),
    (
        Rule::InLog(Role::Reader),
        "Describe Mount IsConnected Credit Unmount Fetch Current Search Status Consumers Logs HotLocks \
         Terms Recollect Standing Trend Lineages SearchArchive Skip Kafka ReportUnreachable ReportStalls \
         JobError",
    ),
    (
        Rule::InLog(Role::Writer),
        "Append ReportJobError AdvanceConsumer SetConsumer RemoveConsumer ChangeTerms.Archive",
    ),
    // `ChangeGroup` needs the role in the topic that it names, which is neither log here.
    (Rule::InCluster(Role::Reader), "Inspect ChangeGroup"),
    (
        Rule::InCluster(Role::Admin),
        "SetReplicas Recover Trim AddPartitions DrainServer DrainStorage Prefer PreferRegion \
         CreateCluster ForgetNode RestoreCluster SetLoads DeleteCluster RecoverCluster CreateLog \
         AlterLog DeleteLog Recall Seal TrimWith Upgrade \
         ChangeTerms.ReleaseName ChangeTerms.ArchiveNewLogs ChangeTerms.RemoveArchive \
         ChangeTerms.SuspendTrimming ChangeTerms.Merge ChangeTerms.Confirm ChangeTerms.Forget \
         ChangeTerms.Exempt ChangeTerms.BeginDeletion ChangeTerms.CancelDeletion \
         Copy.Begin Copy.Log Copy.Partition Copy.Records Copy.End Copy.Stage Copy.Publish \
         AdvanceConsumer.system SetConsumer.system RemoveConsumer.system",
    ),
];

/// A role, and the logs that it is for. The connection uses the log `default`.
type Caller = Option<(Role, &'static str)>;

const CALLERS: [Caller; 9] = [
    None,
    Some((Role::Node, "*")),
    Some((Role::Reader, "other")),
    Some((Role::Writer, "other")),
    Some((Role::Reader, "default")),
    Some((Role::Writer, "default")),
    Some((Role::Reader, "*")),
    Some((Role::Writer, "*")),
    Some((Role::Admin, "*")),
];

impl Rule {
    fn allows(self, caller: Caller) -> bool {
        let Some((role, logs)) = caller.filter(|(role, _)| *role != Role::Node) else {
            return false;
        };
        match self {
            Self::Anybody | Self::ReaderOfSomeLog => true,
            Self::InLog(needed) => role >= needed && logs != "other",
            Self::InCluster(needed) => role >= needed && logs == "*",
        }
    }
}

/// Returns a message for each variant of the enum that follows `prefix` in the encoding. All its fields are zero.
fn variants(prefix: &[u8]) -> Vec<(Vec<u8>, Message)> {
    let variant = |index: u8| {
        let head = [prefix, &[index]].concat();
        // A known variant lacks its fields, and an unknown one is rejected by `serde`.
        if postcard::from_bytes::<Message>(&head) == Err(postcard::Error::SerdeDeCustom) {
            return None;
        }
        let padded = [&head[..], &[0; 256]].concat();
        let (message, _) = postcard::take_from_bytes(&padded).expect("zeros are valid fields");
        Some((head, message))
    };
    (0..128).map_while(variant).collect()
}

fn variant_name(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

/// Returns every request that follows `prefix`, with the name that [`RULES`] has for it.
fn requests(prefix: &[u8]) -> Vec<(String, ClientRequest)> {
    let mut all = Vec::new();
    for (head, message) in variants(prefix) {
        let Message::Client(request) = message else { panic!("{message:?} is no request") };
        let name = match (&request, head.len()) {
            // The number of the call stands before the operator's request.
            (ClientRequest::Operate { .. }, 2) => {
                all.extend(requests(&[&head[..], &[0]].concat()));
                continue;
            }
            (ClientRequest::Operate { request, .. }, length) => match request {
                OperatorRequest::ChangeTerms { .. } | OperatorRequest::Copy { .. }
                    if length == 4 =>
                {
                    all.extend(requests(&head));
                    continue;
                }
                OperatorRequest::ChangeTerms { change } => {
                    format!("ChangeTerms.{}", variant_name(change))
                }
                OperatorRequest::Copy { step } => format!("Copy.{}", variant_name(step)),
                request => variant_name(request),
            },
            (request, _) => variant_name(request),
        };
        all.extend(of_system_consumer(&request).map(|request| (format!("{name}.system"), request)));
        all.push((name, request));
    }
    all
}

fn of_system_consumer(request: &ClientRequest) -> Option<ClientRequest> {
    use OperatorRequest::{AdvanceConsumer, RemoveConsumer, SetConsumer};
    let mut request = request.clone();
    let ClientRequest::Operate {
        request:
            AdvanceConsumer { consumer, .. }
            | SetConsumer { consumer, .. }
            | RemoveConsumer { consumer, .. },
        ..
    } = &mut request
    else {
        return None;
    };
    *consumer = format!("{SYSTEM_PREFIX}any");
    Some(request)
}

/// Returns the encoded head of the first kind of message that matches.
fn head_of(is_wanted: impl Fn(&Message) -> bool) -> Vec<u8> {
    let mut all = variants(&[]).into_iter();
    all.find(|(_, message)| is_wanted(message)).expect("there is such a message").0
}

fn node_for(caller: Caller) -> Rig {
    let mut access = AccessConfig::default();
    access.require_tokens();
    if let Some((role, logs)) = caller {
        let logs = logs.parse().expect("it is a pattern");
        access.allow_in(logs, Bearer::Anyone, role).expect("the role can be limited");
    }
    let mut rig = Rig::with(1, 1, |config| config.access = access.clone());
    rig.expects_refusals = true;
    rig.run(Duration::from_secs(3));
    rig
}

fn is_denied(rig: &mut Rig, request: ClientRequest) -> bool {
    rig.heard.clear();
    rig.turned_away.clear();
    let conn = rig.dial(0);
    rig.ask(0, conn, request, Bytes::new());
    let is_denial = |(reply, _): &(ServerReply, Bytes)| {
        matches!(
            reply,
            ServerReply::Denied { .. }
                | ServerReply::AppendRefused { reason: AppendRefusal::Access(_), .. }
        )
    };
    rig.heard.iter().any(is_denial)
        || rig.turned_away.iter().any(|refusal| matches!(refusal, Refusal::Access(_)))
}

#[test]
fn every_request_of_a_client_has_a_rule_that_nodes_enforce() {
    let requests = requests(&head_of(|message| matches!(message, Message::Client(_))));
    let rules = RULES.iter().flat_map(|(rule, all)| all.split(' ').map(move |name| (name, *rule)));
    let generated: BTreeSet<_> = requests.iter().map(|(name, _)| name.as_str()).collect();
    let known: BTreeSet<_> = rules.clone().map(|(name, _)| name).collect();
    assert_eq!(generated, known, "each request needs a rule in RULES, and in docs/security.md");
    for caller in CALLERS {
        let mut rig = node_for(caller);
        for (name, request) in &requests {
            let (_, rule) = rules.clone().find(|(known, _)| known == name).expect("it was checked");
            if rule != Rule::Anybody {
                let is_allowed = !is_denied(&mut rig, request.clone());
                assert_eq!(is_allowed, rule.allows(caller), "{name} by {caller:?}");
            }
        }
    }
}

#[test]
fn no_role_lets_a_client_send_the_messages_of_nodes() {
    let is_of_clients = |message: &Message| {
        matches!(
            message,
            Message::Client(_)
                | Message::Ping
                | Message::Pong
                | Message::Refused(_)
                | Message::Long { .. }
        )
    };
    for caller in CALLERS {
        let mut rig = node_for(caller);
        for (_, message) in variants(&[]).into_iter().filter(|(_, one)| !is_of_clients(one)) {
            let conn = rig.dial(0);
            rig.turned_away.clear();
            rig.say(0, conn, message.frame());
            assert!(!rig.turned_away.is_empty(), "{message:?} by {caller:?}");
        }
    }
}
