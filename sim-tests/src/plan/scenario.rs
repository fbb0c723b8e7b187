//! The names of the scenarios that `--set` selects.

/// Declares the scenarios. A row has the variant, its name on the command line, and its family. The scenarios of one
/// family exclude each other. `--list` prints each row's comment.
macro_rules! scenarios {
    ($($(#[doc = $about:literal])+ $variant:ident $name:literal $family:ident;)*) => {
        /// A workload, or a variation of one, that a run gets on request.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Scenario {
            $($(#[doc = $about])+ $variant,)*
        }

        impl Scenario {
            pub(super) const ALL: &[Self] = &[$(Self::$variant,)*];

            pub(super) fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            pub(super) fn about(self) -> &'static str {
                match self {
                    $(Self::$variant => concat!($($about),+),)*
                }
            }

            pub(super) fn family(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($family),)*
                }
            }
        }
    };
}

scenarios! {
    /// The workload is the bank, whose instances share a database.
    Bank "bank" bank;
    /// Clients read histories and append on condition, through failovers, trims and damage.
    Histories "histories" histories;
    /// Many clients only append, and get receipts instead of records.
    Writers "writers" writers;
    /// Clients send bursts that must keep their order, and use marks that only other clients have seen.
    Answers "answers" answers;
    /// Adds atomic groups to `histories`, `databases` or `restores`. `histories` also gets colliding keys and request
    /// names.
    AtomicGroups "atomic-groups" groups;
    /// Clients repeat named requests while retention trims and the window for names changes.
    RequestNames "request-names" names;

    /// Five replicas lose two for good, get two new ones, and lose two more.
    LostReplicas "lost-replicas" story;
    /// A minority of the nodes stays half alive. Combine with `nodes=3` or `nodes=5`, and with `sickness`.
    SickMinority "sick-minority" sick;
    /// All nodes get the same lasting fault, so none may count as sick.
    SickEverywhere "sick-everywhere" sick;
    /// Logs are created, renamed and deleted during the workload. No disk is lost. Combine with `never-calm`.
    NamedLogs "named-logs" logs;
    /// A log's name is reused while a node is cut off. No disk is lost. Combine with `never-calm`.
    ReusedNames "reused-names" logs;
    /// Each process has two shards. No disk is lost. Combine with `never-calm`.
    Shards "shards" shards;

    /// Servers archive and trim their logs, over a store that fails, writes late and lists late.
    Archiving "archiving" archiving;
    /// Two rival logs are copied into each partition, most of them from behind a trimmed beginning.
    Copying "copying" copying;
    /// An operator changes and restores logs, and expires and moves the archive. Then the cluster is lost, and is
    /// restored or taken over.
    Restores "restores" restores;
    /// Like `restores`, but the operator often moves the archive while the store's listings lag.
    ArchiveMoves "archive-moves" restores;
    /// Like `restores`, but a standby takes over from the running cluster while its followers keep copying.
    Takeovers "takeovers" restores;
    /// A whole application lives through recoveries, trims, seals, expiries, moves and restores.
    Product "product" product;
    /// An operator recovers by force, restores, deletes and renames logs, and empties disks, while services decide.
    Disasters "disasters" disasters;
    /// Like `disasters`, with recoveries by force only.
    ForcedRecoveries "forced-recoveries" disasters;

    /// Instances share a SQL database that deadlocks, loses commits, stalls, is migrated and fails over.
    Databases "databases" databases;
    /// Like `databases`. Afterwards, an empty database with very few locks has to apply the whole log.
    Refill "refill" databases;
    /// Instances try their decisions in the database, beside instances without trials, other writers and workers.
    Trials "trials" databases;
    /// Checks the bounds on waiting under slow decisions, outages, stalls and overload. The seed selects the
    /// situation. Combine with `nodes=1`.
    TrialWaiting "trial-waiting" databases;
    /// Checks the rules of trials with shared rows, migrations, generated values and locked rows. The seed selects the
    /// situation. Combine with `nodes=1`.
    TrialRules "trial-rules" databases;
    /// A second database is rebuilt from the log, and compared with the serving database.
    Rebuilds "rebuilds" databases;
    /// Instances decide on entities and share a SQL read model of them, through faulty changes, repairs, skips,
    /// erasures, mixed releases and kills.
    ReadModels "read-models" databases;
    /// An operator has bad transactions skipped, beside instances that lack the setting. Then a rebuild skips them too.
    Skips "skips" databases;
    /// Releases with different events are rolled out and back on a database that fails over and is restored. Every
    /// third seed pauses and clones the service while retention trims. The cluster has one node.
    Deployments "deployments" databases;
    /// Instances and jobs decide on entities, with refusals, request names, snapshots, repairs and a fast rival.
    Entities "entities" entities;
    /// Processes that are killed and paused share jobs, timers and messages. Also combines with `restores`.
    Jobs "jobs" jobs;
    /// Handlers hang, kill their process and conflict, on databases that lag and go back, through deployments.
    AwkwardJobs "awkward-jobs" jobs;
    /// Releases of a worker are rolled out and back, with schedules, orderly closes and a process that fails every job.
    Rollouts "rollouts" jobs;
    /// Rival importers are killed and paused. Also combines with `archiving`.
    Imports "imports" imports;
    /// Rival processes of two logs encrypt, decrypt and erase in bulk, with one key store.
    Vault "vault" vault;
    /// A Kafka consumer group rebalances and commits offsets, with rival coordinators.
    KafkaGroups "kafka-groups" kafka;
    /// Consumers read with Kafka's requests through outages, a replaced log and a gap, and beside a greedy token.
    KafkaReaders "kafka-readers" kafka;

    /// Nothing fails, so no failover may happen.
    Calm "calm" calm;
    /// Like `calm`, with clients that never pause.
    CalmBusy "calm-busy" calm;
    /// Like `calm`, but links lose packets. A partition may fail over a few times at most.
    CalmLossy "calm-lossy" calm;
    /// Turns off the checks for a calm run in the seeds that have drawn one.
    NeverCalm "never-calm" calm;
    /// Servers trim nothing.
    NoRetention "no-retention" retention;
    /// Servers trim all that they may, unless an operator trims.
    EagerRetention "eager-retention" retention;
}

impl Scenario {
    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|scenario| scenario.name() == name)
    }
}
