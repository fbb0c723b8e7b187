//! The client object that Python and Java call. It owns a Rust client, that client's thread and the queue of callback
//! tasks, and dispatches calls such as `append`, `submit` and `feed` by name.

pub(crate) mod cluster;

use std::sync::{Arc, OnceLock};

use tokio::sync::mpsc;
use tracing::Dispatch;
use waltz_client::errors::ConnectError;
use waltz_client::{
    AppendRequest, CatchUp, Client, ClientCallbacks, ClientConfig, Events, FeedMode, Health,
    HistoryOptions, NoDatabase, Partitions, Rebuild, RebuildOptions, RequestName, Resolution,
    SubmitOptions, TransactionId, read_settings,
};

use crate::asking::Asking;
use crate::callbacks::Callbacks;
use crate::connection::cluster::Cluster;
use crate::draft::{CallOptions, Draft, take_query, take_request_name};
use crate::engine::{Engine, Signal};
use crate::entities::Entities;
use crate::feed::Wanted;
use crate::logging::Lines;
use crate::marks::Table;
use crate::rebuild::{Reports, Source};
use crate::recorder::ClientRecorder;
use crate::running_jobs::RunningJobs;
use crate::submitted::{Reporter, Submitted};
use crate::tasks::Tasks;
use crate::value::call::Call;
use crate::value::fault::{Fault, parse_attempt};
use crate::value::{Arguments, Target, Value, list};

pub(crate) struct Connection {
    config: ClientConfig,
    cluster: Option<Arc<Cluster>>,
    has_callbacks: bool,
    /// The kinds of entities of which the callbacks are a read model.
    read_model_kinds: Vec<String>,
    service: Option<String>,
    client: OnceLock<Client>,
    /// The declaration of the database, which applies transactions before `client` is set.
    events: OnceLock<Events>,
    closing: Signal,
    /// Queues callback tasks. The client's thread owns the strong sender, so the queue closes when that thread ends.
    telling: mpsc::WeakUnboundedSender<Value>,
    tasks: Tasks,
    recorder: Arc<ClientRecorder>,
    jobs: RunningJobs,
    pub(crate) engine: Engine,
}

impl Connection {
    /// The arguments are the settings, whether the application has callbacks, whether data is fetched lazily, and the
    /// kinds of a read model. A client of a test cluster ignores environment variables.
    pub(crate) fn open(
        mut arguments: Arguments,
        cluster: Option<Arc<Cluster>>,
    ) -> Result<Call, Fault> {
        let mut settings = arguments.pairs("a setting")?;
        let service = settings.extract_if(.., |(key, _)| key == "service").last();
        let service = service.map(|(_, name)| name);
        let (tokens, settings): (Vec<_>, Vec<_>) =
            settings.into_iter().partition(|(key, _)| key == "token");
        let variables = std::env::vars_os().filter(|_| cluster.is_none());
        let mut config = read_settings(variables, &settings).map_err(Fault::invalid)?;
        config = tokens.into_iter().fold(config, |config, (_, token)| config.token(token));
        if let Some(Cluster { cluster, .. }) = cluster.as_deref() {
            config.bootstrap = cluster.client_config().bootstrap;
        }
        let has_callbacks = arguments.flag("whether there are callbacks")?;
        if arguments.flag("lazy")? {
            config = config.feed(FeedMode::Headers);
        }
        let read_model_kinds =
            arguments.each("kinds", |it| it.text("the kind of an entity type"))?;
        let closing = Signal::new();
        let (sender, tasks) = mpsc::unbounded_channel();
        let telling = sender.downgrade();
        let tasks = Tasks::new(tasks);
        let client = OnceLock::new();
        let lines = Lines(Asking { tasks: sender, closing: closing.listener() });
        let recorder = Arc::<ClientRecorder>::default();
        let engine = Engine::start("waltz-client", Dispatch::new(lines), recorder.clone())?;
        let opened = Self {
            config,
            cluster,
            has_callbacks,
            read_model_kinds,
            service,
            client,
            events: OnceLock::new(),
            closing,
            telling,
            tasks,
            recorder,
            jobs: RunningJobs::default(),
            engine,
        };
        Ok(Call::answer(Arc::new(opened)))
    }

    pub(crate) fn client(&self) -> Result<&Client, Fault> {
        self.client.get().ok_or_else(Fault::closed)
    }

    fn asking(&self) -> Result<Asking, Fault> {
        let tasks = self.telling.upgrade().ok_or_else(Fault::closed)?;
        Ok(Asking { tasks, closing: self.closing.listener() })
    }

    fn callbacks(&self, table: Option<Arc<Table>>) -> Result<Callbacks, Fault> {
        let callbacks = Callbacks::new(self.asking()?, table, self.read_model_kinds.clone());
        ClientCallbacks::events(&callbacks).into_iter().for_each(|it| _ = self.events.set(it));
        Ok(callbacks)
    }

    /// Takes the marks table of the callbacks, if they have one.
    async fn connect(self: Arc<Self>, mut given: Arguments) -> Result<(), Fault> {
        let table = given.optional(|it| it.object("a marks table"))?;
        let client = match self.has_callbacks {
            true => self.connect_with(self.callbacks(table)?).await?,
            false => self.connect_with(NoDatabase::newest()).await?,
        };
        self.connected(client)
    }

    /// Connects as a rebuild. Takes its name, whether it adopts a copy, and the marks table if the callbacks have one.
    /// Returns its reports and its consumer.
    async fn rebuild(self: Arc<Self>, mut given: Arguments) -> Result<Value, Fault> {
        let options = RebuildOptions::new(given.text("a name")?).adopt(given.flag("adopt")?);
        let rebuild = self.start_rebuild(options, given).await?;
        let consumer = rebuild.consumer().to_owned();
        Ok(list![Reports::new(Source::Rebuild(rebuild), self.engine.handle()), consumer])
    }

    /// Connects as a replay. Takes whether it adopts a used database, and the marks table. Returns its reports.
    async fn replay(self: Arc<Self>, mut given: Arguments) -> Result<Value, Fault> {
        let options = RebuildOptions::replay().adopt(given.flag("adopt")?);
        let replay = self.start_rebuild(options, given).await?;
        Ok(Reports::new(Source::Replay(replay), self.engine.handle()).into())
    }

    async fn start_rebuild(
        &self,
        options: RebuildOptions,
        mut given: Arguments,
    ) -> Result<Rebuild, Fault> {
        let config = self.config.clone();
        let callbacks = self.callbacks(given.optional(|it| it.object("a marks table"))?)?;
        let rebuild = match self.cluster.as_deref() {
            Some(Cluster { cluster, .. }) => cluster.rebuild(config, callbacks, options).await?,
            None => Rebuild::connect(config, callbacks, options).await?,
        };
        self.connected(rebuild.client().clone())?;
        Ok(rebuild)
    }

    fn connected(&self, client: Client) -> Result<(), Fault> {
        if let Some(name) = &self.service {
            client.set_service_name(name);
        }
        self.client.set(client).map_err(|_| Fault::invalid("the client is connected already"))
    }

    async fn connect_with(&self, callbacks: impl ClientCallbacks) -> Result<Client, ConnectError> {
        match self.cluster.as_deref() {
            Some(Cluster { cluster, .. }) => cluster.connect(self.config.clone(), callbacks).await,
            None => Client::connect(self.config.clone(), callbacks).await,
        }
    }

    fn close(&self) -> Call {
        let closed = self.client.get().cloned().map(Client::close);
        self.closing.give();
        self.engine.stop_after(async {
            if let Some(closed) = closed {
                closed.await;
            }
            // Let the tasks of conditional appends report their outcomes.
            tokio::task::yield_now().await;
        })
    }

    fn append(
        &self,
        client: &Client,
        name: Option<RequestName>,
        mut arguments: Arguments,
    ) -> Result<Call, Fault> {
        let partition = arguments.partition()?;
        let at = arguments.optional(Arguments::mark)?;
        let options = CallOptions::take(&mut arguments)?;
        let mut draft = Draft::take(&mut arguments)?;
        let unless = draft.unless.take();
        let request = options.of_append(draft.into_request());
        let request = at.into_iter().fold(request, AppendRequest::at);
        Ok(match (name, unless, at) {
            (_, Some(_), None) => {
                return Err(Fault::invalid("a condition needs `at`, the mark of what was read"));
            }
            (None, None, _) => Call::append(client.append(partition, request)),
            (None, Some(query), Some(at)) => {
                let client = client.clone();
                self.engine.spawn_in_order(async move {
                    Ok(client.append_unless(partition, request, &query, at).await?)
                })
            }
            (Some(name), unless, _) => {
                let client = client.clone();
                self.engine.spawn_in_order(async move {
                    let appended =
                        client.append_once(partition, request, name, unless.as_ref()).await?;
                    Ok(list![appended.id, appended.is_repeated])
                })
            }
        })
    }

    fn submit(&self, client: &Client, mut arguments: Arguments) -> Result<Call, Fault> {
        let partition = arguments.partition()?;
        let options = CallOptions::take(&mut arguments)?.of_submission();
        let reporter = arguments
            .optional(|it| Ok(Reporter { tasks: self.asking()?, number: it.number("it")? }))?;
        let order_key =
            arguments.optional(|it| it.number("an order key").map(i64::cast_unsigned))?;
        let how = (partition, order_key.into_iter().fold(options, SubmitOptions::order_key));
        let submit = || Submitted::new(client, how, self.closing.listener(), reporter);
        Ok(Call::answer(Arc::new(match crate::workers::take_handler(&mut arguments)? {
            Some(handler) => handler.enter(submit),
            None => submit(),
        })))
    }

    /// The calls that ask the cluster.
    async fn ask(&self, client: Client, name: &str, mut given: Arguments) -> Result<Value, Fault> {
        let request_timeout = self.config.request_timeout;
        Ok(match name {
            "flush" => client.flush().await?.into(),
            "find_request" => {
                let name = take_request_name(&mut given)?;
                let partition = given.partition()?;
                client.find_request(partition, name).await?.into()
            }
            "wait_until_applied" => {
                let partition = given.partition()?;
                let mark = given.mark()?;
                let timeout =
                    given.optional(|it| it.duration("a timeout"))?.unwrap_or(request_timeout);
                if let Some(id) = mark.id() {
                    client.wait_until_applied(partition, id, timeout).await?;
                }
                Value::Nothing
            }
            "worker" => {
                crate::workers::open(client, self.jobs.clone(), self.closing.listener(), given)
                    .await?
            }
            "schedule" => crate::schedules::start(client, given)?,
            "import" => crate::import::open(client, None, given).await?,
            "rehearse_import" => {
                let copy = self.callbacks(None)?;
                crate::import::open(client, Some(copy), given).await?
            }
            "wait_for_jobs" => {
                let timeout = given.optional(|it| it.duration("a timeout"))?;
                crate::workers::wait(&client, timeout.unwrap_or(request_timeout), given).await?
            }
            "end_of" => client.end_of(given.partition()?).await?.into(),
            "fetch" => {
                let partition = given.partition()?;
                let id = TransactionId(given.number("an id")?);
                vec![client.fetch(partition, id).await?].into()
            }
            "history" => {
                let partition = given.partition()?;
                let query = take_query(&mut given)?;
                let mut options = HistoryOptions::new().after(given.mark()?);
                if let Some(limit) = given.optional(|it| it.number("a limit"))? {
                    options = options.limit(limit);
                }
                if given.flag("newest_first")? {
                    options = options.newest_first();
                }
                let history = client.history_with(partition, &query, options).await?;
                list![history.transactions, history.mark]
            }
            "feed" => {
                let wanted = Wanted::take(&mut given)?;
                Arc::new(wanted.open(client, self.closing.listener()).await?).into()
            }
            "outcome_of" => {
                match client.outcome_of(&parse_attempt(&given.text("an attempt")?)?).await? {
                    Resolution::Committed(id) => id.into(),
                    Resolution::NotCommitted => Value::Nothing,
                }
            }
            "set_partitions" => {
                let chosen = given.optional(|it| it.each("partitions", Arguments::partition))?;
                let chosen = chosen.map_or(Partitions::All, Partitions::from_iter);
                client.set_partitions(chosen).await?.into()
            }
            "consumer_positions" => client.consumer_marks(&given.text("a name")?).await?.into(),
            "advance_consumer" => {
                let consumer = given.text("a name")?;
                let partition = given.partition()?;
                match (given.mark()?, given.log()?) {
                    (mark, None) => client.advance_consumer(partition, consumer, mark).await?,
                    (mark, Some(log)) => {
                        client.advance_consumer_of(partition, log, consumer, mark).await?;
                    }
                }
                Value::Nothing
            }
            "remove_consumer" => {
                let consumer = given.text("a name")?;
                let partition = given.partition()?;
                client.remove_consumer(partition, consumer).await?.into()
            }
            _ => return Err(Fault::unknown(name)),
        })
    }
}

impl Target for Connection {
    fn call(self: Arc<Self>, name: &str, mut arguments: Arguments) -> Result<Call, Fault> {
        match name {
            "connect" => return Ok(self.engine.spawn(self.clone().connect(arguments))),
            "rebuild" => return Ok(self.engine.spawn(self.clone().rebuild(arguments))),
            "replay" => return Ok(self.engine.spawn(self.clone().replay(arguments))),
            "close" => return Ok(self.close()),
            "health" => {
                let health = self.client.get().map_or_else(Health::connecting, Client::health);
                return Ok(Call::answer(health));
            }
            "metrics" => {
                let snapshot = self.client.get().map(|client| self.recorder.snapshot(client));
                return Ok(Call::answer(snapshot.unwrap_or_else(|| list![])));
            }
            // It precedes each `decrypt` in this client's callbacks, through the vault of any client.
            "before_decrypt" => {
                let checked = self.events.get().map_or(Ok(()), Events::check_decrypt);
                return checked.map(Call::answer).map_err(Fault::invalid);
            }
            "hold" => return Ok(Call::answer(Arc::new(Hold { _holder: self.engine.hold() }))),
            "begin_to_close" => {
                self.close();
                return Ok(Call::answer(()));
            }
            // Returns the next callback task, or nothing once the client has stopped.
            "next" => return Ok(Call::polled(async move { Ok(self.tasks.next().await.into()) })),
            _ => {}
        }
        let client = self.client()?;
        Ok(match name {
            "append" => self.append(client, None, arguments)?,
            "append_once" => {
                let name = take_request_name(&mut arguments)?;
                self.append(client, Some(name), arguments)?
            }
            "submit" => self.submit(client, arguments)?,
            "entities" => {
                let timeout = self.config.request_timeout;
                Entities::start(
                    client,
                    &self.engine,
                    self.closing.listener(),
                    self.jobs.clone(),
                    timeout,
                )
            }
            "vault" => crate::vault::begin(client, arguments),
            "catch_up" => {
                let client = client.clone();
                let engine = self.engine.handle().clone();
                self.engine.spawn(async move {
                    Ok(Reports::new(Source::CatchUp(CatchUp::until_now(client)), &engine))
                })
            }
            "id" => Call::answer(client.id().0),
            "cluster" => Call::answer(client.cluster_key().map(|key| key.to_string())),
            "partitions" => Call::answer(client.partitions()),
            "can_check" => {
                Call::answer(self.cluster.as_ref().is_some_and(|it| it.cluster.can_check(client)))
            }
            "pending" => Call::answer(client.pending() as u64),
            "applied" => Call::answer(client.high_water_mark(arguments.partition()?)),
            "chosen" => Call::answer(match &self.config.partitions {
                Partitions::All => Value::Nothing,
                Partitions::Only(chosen) => chosen.iter().copied().collect(),
            }),
            "standstills" => {
                let standstills = client.standstills().into_iter();
                Call::answer(standstills.map(|(one, why)| list![one, why]).collect::<Value>())
            }
            _ => {
                let connection = self.clone();
                let client = client.clone();
                let name = name.to_owned();
                self.engine.spawn(async move { connection.ask(client, &name, arguments).await })
            }
        })
    }
}

/// Blocks the client's thread until this guard is dropped.
struct Hold {
    _holder: std::sync::mpsc::Sender<()>,
}

impl Target for Hold {
    fn call(self: Arc<Self>, name: &str, _: Arguments) -> Result<Call, Fault> {
        Err(Fault::unknown(name))
    }
}
