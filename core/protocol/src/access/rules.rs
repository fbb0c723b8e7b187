//! Access rules, which grant roles to certificate names and tokens, and the rights that result for a peer.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{Identity, LogPattern, TokenHash};

/// A set of permissions. `Admin` includes `Writer`, which includes `Reader`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// May read logs and query the cluster's status.
    Reader,
    /// May also append and register consumers.
    Writer,
    /// May also send all admin requests.
    Admin,
    /// May send requests to replicas and the coordinator, as a node of the cluster. Includes no other role.
    Node,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 4] = [Self::Reader, Self::Writer, Self::Admin, Self::Node];
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reader => "reader",
            Self::Writer => "writer",
            Self::Admin => "admin",
            Self::Node => "node",
        })
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = Self::ALL.into_iter().find(|role| role.to_string().eq_ignore_ascii_case(text));
        named.ok_or_else(|| {
            format!("{text:?} is not a role; the roles are reader, writer, admin and node")
        })
    }
}

/// The principal to which a rule grants a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Bearer {
    /// Whose certificate has this name.
    Name(String),
    /// Who presents this token.
    Token(TokenHash),
    /// Whoever asks.
    Anyone,
}

impl Bearer {
    fn is_peer(&self, identity: Option<&Identity>) -> bool {
        match self {
            Self::Name(name) => identity.is_some_and(|identity| identity.is(name)),
            Self::Anyone => true,
            Self::Token(_) => false,
        }
    }

    fn presents(&self, token: &TokenHash) -> bool {
        match self {
            Self::Token(known) => known.matches(token),
            Self::Name(_) | Self::Anyone => false,
        }
    }
}

/// A role that somebody has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Rule {
    bearer: Bearer,
    role: Role,
    logs: LogPattern,
}

/// The rules of a node.
///
/// ```
/// use waltz_protocol::access::{AccessConfig, Bearer, Identity, Role};
///
/// let mut access = AccessConfig::default();
/// assert!(access.of_peer(None).may(Role::Admin), "nothing is configured");
/// access.allow(Bearer::Name("billing".to_owned()), Role::Writer);
/// let billing: Identity = ["billing"].into_iter().collect();
/// assert!(access.of_peer(Some(&billing)).may(Role::Reader));
/// assert!(!access.of_peer(Some(&billing)).may(Role::Admin));
/// assert!(!access.of_peer(None).may(Role::Reader));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AccessConfig {
    rules: Vec<Rule>,
}

impl AccessConfig {
    /// Adds a rule about the whole cluster.
    pub fn allow(&mut self, bearer: Bearer, role: Role) {
        self.rules.push(Rule { bearer, role, logs: LogPattern::all() });
    }

    /// Adds a rule about some logs.
    ///
    /// # Errors
    /// When the role is one for the whole cluster.
    pub fn allow_in(
        &mut self,
        logs: LogPattern,
        bearer: Bearer,
        role: Role,
    ) -> Result<(), NotByLog> {
        if !logs.is_all() && !matches!(role, Role::Reader | Role::Writer) {
            return Err(NotByLog(role));
        }
        self.rules.push(Rule { bearer, role, logs });
        Ok(())
    }

    /// Turns token authentication on, even if no rule names a token. Without this, an empty list of
    /// tokens would be the same as no access control, and everyone would be an admin.
    pub fn require_tokens(&mut self) {
        self.allow(Bearer::Token(TokenHash::UNOBTAINABLE), Role::Reader);
    }

    /// Whether there is no rule, so that everyone may do everything.
    pub fn is_open(&self) -> bool {
        self.rules.is_empty()
    }

    /// Whether any token has a role.
    pub fn has_tokens(&self) -> bool {
        self.rules.iter().any(|rule| matches!(rule.bearer, Bearer::Token(_)))
    }

    /// What a peer with this certificate, or with none, may do.
    pub fn of_peer(&self, identity: Option<&Identity>) -> Rights {
        if self.is_open() {
            return Rights::ALL;
        }
        self.rights(|bearer| bearer.is_peer(identity))
    }

    /// What a token adds to that.
    pub fn of_token(&self, token: &str) -> Rights {
        self.of_token_hash(&TokenHash::of(token))
    }

    /// The same, of a token with this hash. All of them are looked at, so that the time it takes tells
    /// nothing of any.
    pub fn of_token_hash(&self, presented: &TokenHash) -> Rights {
        if self.is_open() {
            return Rights::ALL;
        }
        self.rights(|bearer| bearer.presents(presented))
    }

    /// Whether a client with this certificate and this token has a role in one log, perhaps in no other.
    pub fn may_in(
        &self,
        log: &str,
        role: Role,
        identity: Option<&Identity>,
        token: Option<&TokenHash>,
    ) -> bool {
        let is_about = |bearer: &Bearer| {
            bearer.is_peer(identity) | token.is_some_and(|token| bearer.presents(token))
        };
        let rules = self.rules.iter().filter(|rule| is_about(&rule.bearer));
        rules.fold(self.is_open(), |may, rule| may | (rule.logs.has(log) && rule.gives(role)))
    }

    fn rights(&self, is_about: impl Fn(&Bearer) -> bool) -> Rights {
        let rules = self.rules.iter().filter(|rule| is_about(&rule.bearer));
        rules.fold(Rights::default(), |rights, rule| rights.and(rule.rights()))
    }
}

impl Rule {
    /// Whether whoever it is about may do what a client's role takes.
    fn gives(&self, role: Role) -> bool {
        self.role != Role::Node && role != Role::Node && self.role >= role
    }

    fn rights(&self) -> Rights {
        match self.role {
            Role::Node => Rights { node: true, ..Rights::default() },
            role => {
                let client = self.logs.is_all().then_some(role);
                Rights { client, in_some_log: Some(role), node: false }
            }
        }
    }
}

/// The role applies to the whole cluster and can't be limited to some logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the role {0} is for the whole cluster; only reader and writer can be limited to some logs"
)]
pub struct NotByLog(Role);

/// What one peer may do; by default nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Rights {
    /// The highest of a client's roles that it has in all logs.
    client: Option<Role>,
    /// The highest that it has in any.
    in_some_log: Option<Role>,
    node: bool,
}

impl Rights {
    /// Everything.
    pub const ALL: Self =
        Self { client: Some(Role::Admin), in_some_log: Some(Role::Admin), node: true };

    /// Whether it may do what this role takes, in every log.
    pub fn may(self, role: Role) -> bool {
        match role {
            Role::Node => self.node,
            role => self.client.is_some_and(|highest| highest >= role),
        }
    }

    /// Whether there is a log in which it may do what this role of a client takes.
    pub fn may_in_some_log(self, role: Role) -> bool {
        role != Role::Node && self.in_some_log.is_some_and(|highest| highest >= role)
    }

    /// Whether it may do anything that a client does.
    pub fn is_client(self) -> bool {
        self.in_some_log.is_some()
    }

    /// Both, these and those.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            client: self.client.max(other.client),
            in_some_log: self.in_some_log.max(other.in_some_log),
            node: self.node || other.node,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(rules: &[(Bearer, Role)]) -> AccessConfig {
        let mut access = AccessConfig::default();
        rules.iter().for_each(|(bearer, role)| access.allow(bearer.clone(), *role));
        access
    }

    fn allowed(rights: Rights) -> Vec<Role> {
        Role::ALL.into_iter().filter(|role| rights.may(*role)).collect()
    }

    #[test]
    fn without_rules_everyone_may_do_everything() {
        assert_eq!(allowed(AccessConfig::default().of_peer(None)), Role::ALL);
        assert_eq!(allowed(AccessConfig::default().of_token("any")), Role::ALL);
    }

    #[test]
    fn a_rule_is_about_its_bearer_and_no_other() {
        let name = |name: &str| Bearer::Name(name.to_owned());
        let access = rules(&[
            (name("n1"), Role::Node),
            (name("both"), Role::Node),
            (name("both"), Role::Writer),
            (Bearer::Token(TokenHash::of("secret")), Role::Admin),
        ]);
        let of = |name: &str| allowed(access.of_peer(Some(&[name].into_iter().collect())));
        assert_eq!(of("n1"), [Role::Node]);
        assert_eq!(of("both"), [Role::Reader, Role::Writer, Role::Node]);
        assert_eq!(of("N1"), []);
        assert_eq!(allowed(access.of_peer(None)), []);
        assert_eq!(allowed(access.of_token("secret")), [Role::Reader, Role::Writer, Role::Admin]);
        assert_eq!(allowed(access.of_token("secre")), []);
        assert_eq!(allowed(access.of_token("")), []);
    }

    #[test]
    fn what_anyone_may_do_is_added_to_what_is_known() {
        let access =
            rules(&[(Bearer::Anyone, Role::Reader), (Bearer::Name("w".into()), Role::Writer)]);
        assert_eq!(allowed(access.of_peer(None)), [Role::Reader]);
        let writer = ["w"].into_iter().collect();
        assert_eq!(allowed(access.of_peer(Some(&writer))), [Role::Reader, Role::Writer]);
    }

    #[test]
    fn a_role_in_some_logs_is_none_in_others() {
        let mut access = rules(&[(Bearer::Name("all".into()), Role::Reader)]);
        let token = TokenHash::of("secret");
        let all = ["all"].into_iter().collect::<Identity>();
        let payments: LogPattern = "payments.*".parse().unwrap();
        for bearer in [Bearer::Token(token), Bearer::Name("all".into())] {
            access.allow_in(payments.clone(), bearer, Role::Writer).unwrap();
        }
        let by_token = access.of_token("secret");
        assert_eq!(allowed(by_token), []);
        assert!(by_token.is_client() && by_token.may_in_some_log(Role::Writer));
        assert!(!by_token.may_in_some_log(Role::Admin) && !by_token.may_in_some_log(Role::Node));
        let may = |log, role| access.may_in(log, role, None, Some(&token));
        assert!(may("payments.cards", Role::Reader) && may("payments.cards", Role::Writer));
        assert!(!may("payments.cards", Role::Admin) && !may("payments.cards", Role::Node));
        assert!(!may("orders", Role::Reader) && !may("*", Role::Reader));

        assert_eq!(allowed(access.of_peer(Some(&all))), [Role::Reader]);
        let may = |log, role| access.may_in(log, role, Some(&all), None);
        assert!(may("orders", Role::Reader) && !may("orders", Role::Writer));
        assert!(may("payments.cards", Role::Writer));
        for role in [Role::Admin, Role::Node] {
            let refused = access.allow_in(payments.clone(), Bearer::Anyone, role);
            assert_eq!(refused, Err(NotByLog(role)));
        }
    }

    #[test]
    fn roles_are_read_as_they_are_written() {
        for role in Role::ALL {
            assert_eq!(role.to_string().parse(), Ok(role));
        }
        assert!("root".parse::<Role>().is_err());
    }
}
