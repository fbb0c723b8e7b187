//! `ScheduleOptions`: a schedule as a process declares it.

use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use waltz_protocol::id::PartitionId;
use waltz_protocol::time::WallTime;
use waltz_workers::queue::format::{is_reserved, micros};
use waltz_workers::schedules::Declaration;
use waltz_workers::schedules::calendar::{Dialect, portable_expression, portable_zone};
use waltz_workers::schedules::format::TimeFormat;
use waltz_workers::schedules::rule::{Definition, Rule};

use crate::values::transaction::{system_time_of, wall_time_of};
use crate::workers::WorkerError;
use crate::workers::chains::chain_options;

pub(super) fn invalid(schedule: &str, problem: impl fmt::Display) -> WorkerError {
    WorkerError::Invalid(format!("schedule '{schedule}': {problem}"))
}

type Answer = BoxFuture<'static, Result<SystemTime, String>>;

/// The settings of a [`Schedule`](super::Schedule). Its name is also that of its events and of its own worker, and has up to 48
/// letters, digits, `-`, `_` and `.`.
#[derive(Clone)]
#[must_use]
pub struct ScheduleOptions {
    pub(super) name: String,
    pub(super) definition: Definition,
    pub(super) partition: PartitionId,
    pub(super) time_format: TimeFormat,
    function: Option<Arc<dyn Fn(SystemTime) -> Answer + Send + Sync>>,
    has_unused_zone: bool,
}

impl ScheduleOptions {
    fn new(name: String, rule: Rule) -> Self {
        Self {
            name,
            definition: Definition { rule, skips_missed: false },
            partition: PartitionId(0),
            time_format: TimeFormat::Zulu,
            function: None,
            has_unused_zone: false,
        }
    }

    /// Runs at each multiple of an interval, counted from 1970 in UTC.
    pub fn every(name: impl Into<String>, interval: Duration) -> Self {
        Self::new(name.into(), Rule::Every(micros(interval)))
    }

    /// Runs at the times of a cron expression: five fields, six with the seconds first, or a name such as `@daily`. If it
    /// sets both the day of the month and the day of the week, either has to match. As in Vixie cron, both have to match
    /// if one of them begins with `*`.
    pub fn cron(name: impl Into<String>, expression: &str) -> Self {
        Self::in_dialect(name.into(), expression, Dialect::Unix)
    }

    /// Like [`Self::cron`], with the syntax of Spring's `CronExpression`.
    #[doc(hidden)]
    pub fn spring_cron(name: impl Into<String>, expression: &str) -> Self {
        Self::in_dialect(name.into(), expression, Dialect::Spring)
    }

    fn in_dialect(name: String, expression: &str, dialect: Dialect) -> Self {
        let expression = portable_expression(expression, dialect);
        Self::new(name, Rule::Cron { expression, zone: "UTC".to_owned(), dialect })
    }

    /// Runs at the times of a function, which returns the first deadline after its argument. It must be quick, and may be
    /// called several times for each run, also with past times.
    pub fn function(
        name: impl Into<String>,
        following: impl Fn(SystemTime) -> SystemTime + Send + Sync + 'static,
    ) -> Self {
        Self::remote_function(name, move |time| Box::pin(ready(Ok(following(time)))))
    }

    /// Like [`Self::function`], for a function in another language.
    #[doc(hidden)]
    pub fn remote_function(
        name: impl Into<String>,
        following: impl Fn(SystemTime) -> Answer + Send + Sync + 'static,
    ) -> Self {
        Self { function: Some(Arc::new(following)), ..Self::new(name.into(), Rule::Function) }
    }

    /// Sets the time zone of a cron expression, such as `Europe/Berlin`, `+05:30` or `UTC+2`, which is two hours ahead of
    /// UTC. The default is UTC.
    pub fn zone(mut self, name: impl Into<String>) -> Self {
        match &mut self.definition.rule {
            Rule::Cron { zone, .. } => *zone = portable_zone(name.into()),
            _ => self.has_unused_zone = true,
        }
        self
    }

    /// Sets whether each deadline that an outage has missed gets a run, which is the default. Otherwise only the first does.
    pub fn make_up(mut self, makes_up: bool) -> Self {
        self.definition.skips_missed = !makes_up;
        self
    }

    /// Sets the partition of the timer and the events; 0 by default. The same name in another partition runs separately.
    pub fn partition(self, partition: PartitionId) -> Self {
        Self { partition, ..self }
    }

    /// Sets how the events show their deadlines.
    #[doc(hidden)]
    pub fn time_format(self, time_format: TimeFormat) -> Self {
        Self { time_format, ..self }
    }

    /// Returns the first deadline after a time. It needs no cluster.
    ///
    /// # Errors
    /// [`WorkerError::Invalid`] if the options are invalid, or yield no later deadline.
    pub async fn next_after(&self, time: SystemTime) -> Result<SystemTime, WorkerError> {
        let name = &self.name;
        chain_options(&self.name).check()?;
        if is_reserved(&self.name) {
            return Err(invalid(name, "its name can't begin with `waltz-`"));
        } else if self.has_unused_zone {
            return Err(invalid(name, "only a cron expression can have a time zone"));
        }
        let after = wall_time_of(time);
        let next = self
            .evaluate(after)
            .await
            .and_then(|next| self.declaration().check_deadline(after, next));
        next.map(system_time_of).map_err(|problem| invalid(name, problem))
    }

    pub(super) fn declaration(&self) -> Declaration {
        Declaration {
            name: self.name.clone(),
            definition: self.definition.clone(),
            time_format: self.time_format,
        }
    }

    /// Asks the function or the rule for the first deadline after a time. The result is not checked.
    pub(super) async fn evaluate(&self, after: WallTime) -> Result<WallTime, String> {
        match &self.function {
            Some(function) => function(system_time_of(after)).await.map(wall_time_of),
            None => {
                Ok(self.definition.rule.next(after)?.expect("only a function is not computable"))
            }
        }
    }
}

impl fmt::Debug for ScheduleOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScheduleOptions")
            .field("name", &self.name)
            .field("definition", &self.definition)
            .field("partition", &self.partition)
            .finish_non_exhaustive()
    }
}
