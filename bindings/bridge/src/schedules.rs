//! Schedules for Python and Java.
//!
//! A binding calls `open` until it returns nothing, and from then on treats the [`Schedule`] as a worker. If the schedule has
//! a deadline function, `open` returns questions for it, and so does `next` of the worker's only runner. A question is a time
//! and an object that takes `deadline` or `fail`.

use std::future::ready;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use futures_util::future::{Either, poll_fn, select};
use tokio::sync::{Mutex as AsyncMutex, mpsc, oneshot};
use waltz_client::Client;
use waltz_client::schedules::{self, ScheduleOptions, TimeFormat};

use crate::asking::take_error;
use crate::engine::locked;
use crate::value::call::{Call, Ended};
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list, micros};
use crate::workers::{Log, control};

type Answer = Result<SystemTime, String>;

fn take_time(given: &mut Arguments) -> Result<SystemTime, Fault> {
    let micros = given.number::<i64>("a time")?.max(0).cast_unsigned();
    Ok(SystemTime::UNIX_EPOCH + Duration::from_micros(micros))
}

/// Takes a list of the name, the rule, whether a cron expression is Spring's, the zone, whether missed runs are made up, the
/// partition, and whether times end in `Z`. The rule is an interval, a cron expression, or nothing for a function.
fn take_options(
    given: &mut Arguments,
    with_function: impl FnOnce(String) -> ScheduleOptions,
) -> Result<ScheduleOptions, Fault> {
    let mut given = given.list("a schedule")?;
    let name = given.text("the schedule's name")?;
    let rule = (given.value(), given.flag("the dialect")?);
    let options = match rule {
        (Value::Number(micros), _) => {
            ScheduleOptions::every(name, Duration::from_micros(micros.max(0).cast_unsigned()))
        }
        (Value::Text(expression), false) => ScheduleOptions::cron(name, &expression),
        (Value::Text(expression), true) => ScheduleOptions::spring_cron(name, &expression),
        _ => with_function(name),
    };
    let zone = given.optional(|it| it.text("the time zone"))?;
    let options = zone
        .into_iter()
        .fold(options, ScheduleOptions::zone)
        .make_up(given.flag("`make_up`")?)
        .partition(given.partition()?);
    Ok(options.time_format(if given.flag("the format")? {
        TimeFormat::Zulu
    } else {
        TimeFormat::Offset
    }))
}

fn answering(name: String, answer: Answer) -> ScheduleOptions {
    ScheduleOptions::remote_function(name, move |_| Box::pin(ready(answer.clone())))
}

/// Takes a time, the function's result for it if there is one, and a schedule. Returns the next deadline.
pub(crate) fn next_deadline(mut given: Arguments) -> Result<Call, Fault> {
    let after = take_time(&mut given)?;
    let answer = given
        .optional(take_time)?
        .ok_or_else(|| "its function has returned no deadline".to_owned());
    let options = take_options(&mut given, |name| answering(name, answer))?;
    Ok(Call::polled(async move { Ok(Value::Number(micros(options.next_after(after).await?))) }))
}

/// Takes a schedule and starts it. It has to be called on the client's thread.
pub(crate) fn start(client: Client, mut given: Arguments) -> Result<Value, Fault> {
    let (sender, receiver) = mpsc::unbounded_channel();
    let options = take_options(&mut given, |name| {
        ScheduleOptions::remote_function(name, move |after| {
            let (asked, answer) = oneshot::channel();
            // A question that nobody receives is dropped, which fails it.
            let _ = sender.send(list![
                Value::Number(micros(after)),
                Arc::new(Question(Mutex::new(Some(asked))))
            ]);
            Box::pin(async {
                answer.await.unwrap_or_else(|_| Err("its function has not answered".to_owned()))
            })
        })
    })?;
    let inner = Arc::new(OnceLock::new());
    let opened = inner.clone();
    let opening = Call::spawned(tokio::spawn(async move {
        drop(opened.set(client.schedule(options).await?));
        Ok(Value::Nothing)
    }));
    let schedule = Schedule {
        inner,
        opening: Mutex::new(opening),
        needs_runner: AtomicBool::new(!receiver.is_closed()),
        questions: AsyncMutex::new(receiver),
        log: Log::of_this_thread(),
    };
    Ok(Arc::new(schedule).into())
}

struct Schedule {
    inner: Arc<OnceLock<schedules::Schedule>>,
    opening: Mutex<Call>,
    /// It ends when the schedule's tasks have ended, and at once if there is no function.
    questions: AsyncMutex<mpsc::UnboundedReceiver<Value>>,
    needs_runner: AtomicBool,
    log: Log,
}

impl Schedule {
    async fn next_question(&self) -> Option<Value> {
        self.questions.lock().await.recv().await
    }

    async fn open(self: Arc<Self>) -> Ended {
        let opened = poll_fn(|cx| locked(&self.opening).poll(cx.waker()));
        match select(opened, pin!(self.next_question())).await {
            Either::Left((ended, _)) => ended,
            Either::Right((Some(question), _)) => Ok(question),
            Either::Right((None, opened)) => opened.await,
        }
    }
}

impl Target for Schedule {
    fn call(self: Arc<Self>, name: &str, given: Arguments) -> Result<Call, Fault> {
        if name == "open" {
            return Ok(Call::polled(self.open()));
        }
        let worker = self.inner.get().ok_or_else(Fault::closed)?.worker().clone();
        match name {
            "next_runner" if self.needs_runner.swap(false, Ordering::Relaxed) => {
                Ok(Call::answer(Arc::new(Runner(self))))
            }
            "next_runner" => Ok(self.log.clone().polled(async move {
                worker.more_stuck_than(usize::MAX).await;
                worker.close().await;
                Ok(Value::Nothing)
            })),
            _ => control(worker, self.log.clone(), name, given),
        }
    }
}

/// The thread or task that calls the deadline function.
struct Runner(Arc<Schedule>);

impl Target for Runner {
    fn call(self: Arc<Self>, name: &str, _: Arguments) -> Result<Call, Fault> {
        match name {
            "next" => Ok(Call::polled(async move { Ok(self.0.next_question().await.into()) })),
            _ => Err(Fault::unknown(name)),
        }
    }
}

impl Drop for Runner {
    /// A binding that could not start the thread gets another runner.
    fn drop(&mut self) {
        let is_open = self.0.questions.try_lock().is_ok_and(|questions| !questions.is_closed());
        self.0.needs_runner.store(is_open, Ordering::Relaxed);
    }
}

struct Question(Mutex<Option<oneshot::Sender<Answer>>>);

impl Target for Question {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        let answer = match name {
            "deadline" => Ok(take_time(&mut given)?),
            "fail" => Err(format!("its function has failed: {}", take_error(&mut given)?)),
            _ => return Err(Fault::unknown(name)),
        };
        // The schedule may have been closed meanwhile.
        let _ = locked(&self.0).take().map(|asked| asked.send(answer));
        Ok(Call::answer(()))
    }
}
