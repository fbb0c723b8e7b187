//! Tells a connection that has died silently from one whose statement takes long.
//!
//! A plain timeout would cut a long query, or a wait for a migration. So while a driver waits, a second operation asks
//! the server on another connection whether the waiting session is working.

use std::time::Duration;

use crate::backend::{self, Backend, Identity, postgres_micros, server_expression};
use crate::dialect::Dialect;
use crate::operation::Step;
use crate::session::{Session, Setback};
use crate::statement::Mode;

/// How long a driver waits for the database before it starts [`Marks::watch`](crate::Marks::watch).
pub const WATCH_AFTER: Duration = Duration::from_secs(2);

/// How long a reply may be outstanding while the server reports that the session is not working.
pub(crate) const SILENCE: Duration = Duration::from_secs(5);
/// The pause between two questions about the state of a session.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// How long a wait may last while the session's server can't be asked.
const UNREACHABLE: Duration = Duration::from_secs(30);
/// How long a wait may last while the server refuses to tell the session's state.
const UNKNOWN: Duration = Duration::from_secs(15 * 60);
/// How long connecting may take, until an attempt has been abandoned.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a decision whose waits the driver can't see may run, until one has been interrupted.
const FIRST_DECISION_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit up to which the two timeouts above grow, and the most that the retry timeout extends a wait.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(15 * 60);

const ASK: &str = "ask for the state of a session";

impl<E> Session<E> {
    /// Returns once the connection of `watched` has to be abandoned, with the reason.
    pub(crate) async fn watch(&mut self, watched: &Backend) -> String {
        let watched = watched.lock().clone();
        let finding = match watched.identity {
            Some(identity) => self.watch_session(identity, watched.idle_timeout).await,
            None => self.watch_connecting().await,
        };
        format!("a connection to the database is abandoned, because {finding}")
    }

    /// A decision that is merely slow looks the same here. So this waits much longer, and twice as long after each time.
    pub(crate) async fn watch_unseen(&mut self, watched: &Backend) -> String {
        let timeout = FIRST_DECISION_TIMEOUT
            .max(self.options().timeout)
            .max(self.instance.known().decision_timeout);
        self.port.ask(Step::Sleep(timeout)).await;
        self.watch(watched).await;
        self.instance.known().decision_timeout = LONGEST_TIMEOUT.min(timeout.saturating_mul(2));
        format!(
            "a decision is interrupted after {} s, because the database is not working for it; its connection may be \
             dead. If it needs more time, raise the retry timeout of the database (`patience`)",
            timeout.as_secs()
        )
    }

    /// Until the session is known, the driver only connects and runs short statements. Connecting can be slow, for
    /// example if the first of several hosts is down, so the next attempt gets twice the time.
    async fn watch_connecting(&mut self) -> String {
        let timeout = FIRST_CONNECT_TIMEOUT.max(self.instance.known().connect_timeout);
        self.port.ask(Step::Sleep(timeout - WATCH_AFTER)).await;
        self.instance.known().connect_timeout = LONGEST_TIMEOUT.min(2 * timeout);
        format!("it has not answered for {} s", timeout.as_secs())
    }

    async fn watch_session(&mut self, identity: Identity, idle_timeout: Duration) -> String {
        let mut working_at = self.port.now();
        let mut pause = SILENCE - WATCH_AFTER;
        // A batch's idle timeout grows with each abandoned attempt, so a long statement finishes in the end.
        let unreachable =
            UNREACHABLE.max(self.options().timeout.min(LONGEST_TIMEOUT)).max(idle_timeout);
        loop {
            self.port.ask(Step::Sleep(pause)).await;
            pause = ASK_EVERY;
            let state = self.state_of(identity).await;
            self.release().await;
            let (limit, finding) = match state.as_deref() {
                Ok("working") => {
                    working_at = self.port.now();
                    continue;
                }
                Ok("idle") => (Duration::ZERO, "the server is not working on its statement"),
                // The answer to a commit may be on its way.
                Ok("gone") => (SILENCE, "the server has ended its transaction"),
                Ok("elsewhere") => (unreachable, "new connections reach another server"),
                Ok("network") => (unreachable, "the server is waiting for the network"),
                Err(_) if !self.was_answered => (unreachable, "new connections fail too"),
                _ => (UNKNOWN.max(idle_timeout), "the server does not show its session"),
            };
            if self.port.now().since(working_at) >= limit {
                return format!("it does not answer, and {finding}");
            }
        }
    }

    async fn state_of(&mut self, identity: Identity) -> Result<String, Setback<E>> {
        self.begin(Mode::Autocommit).await?;
        let rows = self.query(ASK, state_query(self.options().dialect, identity)).await?;
        Ok(rows.text(0).unwrap_or_default().to_owned())
    }

    /// Neither server notices a closed connection while it runs a statement. MySQL does while it waits for a migration,
    /// so its statement is only killed if it holds the locks of a batch.
    pub(crate) async fn cancel(&mut self, waiting: backend::State) {
        let is_needed =
            self.options().dialect == Dialect::Postgres || !waiting.idle_timeout.is_zero();
        if let Some(identity) = waiting.identity.filter(|_| is_needed) {
            // After a failure, the session ends when its statement does.
            drop(self.try_cancel(identity).await);
            self.release().await;
        }
    }

    async fn try_cancel(&mut self, identity: Identity) -> Result<(), Setback<E>> {
        let Identity { session, began, .. } = identity;
        let sql = if self.options().dialect == Dialect::Postgres {
            self.begin(Mode::Autocommit).await?;
            let start = postgres_micros("xact_start");
            format!(
                "SELECT pg_cancel_backend(pid) FROM pg_stat_get_activity({session}) WHERE {start} = {began}"
            )
        } else if self.state_of(identity).await? == "working" {
            format!("KILL QUERY {session}")
        } else {
            return Ok(());
        };
        self.query("cancel a statement", sql).await.map(drop)
    }
}

/// A session that has only just become idle counts as working, because one call of a driver can run many statements.
/// Every role may see its own sessions.
fn state_query(dialect: Dialect, Identity { server, session, began, .. }: Identity) -> String {
    let silence = SILENCE.as_secs();
    let state = match dialect {
        Dialect::Postgres => format!(
            "SELECT CASE WHEN state IS NULL OR state = 'disabled' THEN 'unknown' \
             WHEN {} <> {began} THEN 'gone' \
             WHEN state_change > now() - interval '{silence} s' AND state <> 'idle' THEN 'working' \
             WHEN state = 'idle' THEN 'gone' WHEN state ~ '^idle' THEN 'idle' \
             WHEN wait_event_type = 'Client' THEN 'network' ELSE 'working' END \
             FROM pg_stat_get_activity({session})",
            postgres_micros("xact_start")
        ),
        _ => format!(
            "SELECT CASE WHEN command = 'Sleep' AND time >= {silence} THEN 'idle' ELSE 'working' END \
             FROM information_schema.processlist WHERE id = {session}"
        ),
    };
    let this_server = server_expression(dialect);
    format!(
        "SELECT CASE WHEN {this_server} = {server} THEN COALESCE(({state}), 'gone') ELSE 'elsewhere' END"
    )
}
