//! Schedules the reads for feeds and single-record fetches. Storage and the archive have separate limits on reads in
//! flight, so an unresponsive archive does not block other reads. Feeds and fetches alternate, each in FIFO order.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{ClientId, Mark, TransactionId};
use waltz_protocol::net::ConnectionId;

/// The recipient of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MountReadPurpose {
    /// The feed of this client's mount. If that mount has ended since, the result is ignored.
    Feed(ClientId),
    /// A call for one record.
    Fetch(Fetch),
    /// No recipient is left. The read still counts as in flight until it ends, so that the limit on reads holds.
    Nobody,
}

/// A call for one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fetch {
    pub(super) conn: ConnectionId,
    pub(super) call: u64,
    pub(super) id: TransactionId,
}

/// Where a record is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Keeper {
    /// Replicas.
    Storage,
    /// The archive, as the record was trimmed.
    Archive,
}

impl Keeper {
    const ARCHIVED: u64 = 1 << 63;

    /// Where the record `id` is stored, if the log is trimmed up to `start`.
    pub(super) fn of(id: TransactionId, start: Mark) -> Self {
        if start.includes(id) { Self::Archive } else { Self::Storage }
    }

    /// Where the read with this request number was sent.
    pub(super) fn asked(request: u64) -> Self {
        if request & Self::ARCHIVED == 0 { Self::Storage } else { Self::Archive }
    }

    /// The request number of this keeper's `n`-th read.
    fn request(self, n: u64) -> u64 {
        match self {
            Self::Storage => n,
            Self::Archive => n | Self::ARCHIVED,
        }
    }
}

/// The queued reads of either storage or the archive, with the limit on its reads in flight.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Lane {
    keeper: Keeper,
    most: usize,
    in_flight: usize,
    last: u64,
    feeds: VecDeque<ClientId>,
    fetches: VecDeque<Fetch>,
}

impl Lane {
    fn new(keeper: Keeper, most: usize) -> Self {
        let feeds = VecDeque::new();
        let fetches = VecDeque::new();
        Self { keeper, most, in_flight: 0, last: 0, feeds, fetches }
    }

    fn begin(&mut self, allows_feeds: bool) -> Option<(u64, MountReadPurpose)> {
        if self.in_flight >= self.most {
            return None;
        }
        let prefers_feeds = self.last.is_multiple_of(2) || self.fetches.is_empty();
        let feed = if prefers_feeds && allows_feeds { self.feeds.pop_front() } else { None };
        let purpose = match feed {
            Some(client) => MountReadPurpose::Feed(client),
            None => MountReadPurpose::Fetch(self.fetches.pop_front()?),
        };
        self.last += 1;
        self.in_flight += 1;
        Some((self.keeper.request(self.last), purpose))
    }
}

/// The reads that are in flight or queued.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MountReads {
    storage: Lane,
    archive: Lane,
    in_flight: BTreeMap<u64, MountReadPurpose>,
}

impl MountReads {
    pub(super) fn new(most: usize, most_archived: usize) -> Self {
        Self {
            storage: Lane::new(Keeper::Storage, most),
            archive: Lane::new(Keeper::Archive, most_archived),
            in_flight: BTreeMap::new(),
        }
    }

    /// Queues a read for a client's feed.
    pub(super) fn add_feed(&mut self, client: ClientId, keeper: Keeper) {
        self.lane(keeper).feeds.push_back(client);
    }

    /// Queues a fetch.
    pub(super) fn add_fetch(&mut self, fetch: Fetch, keeper: Keeper) {
        self.lane(keeper).fetches.push_back(fetch);
    }

    /// About how many feeds read from the storage.
    pub(super) fn catching_up(&self) -> usize {
        self.storage.feeds.len() + self.storage.in_flight
    }

    /// The number of queued fetches.
    pub(super) fn waiting_fetches(&self) -> usize {
        self.storage.fetches.len() + self.archive.fetches.len()
    }

    /// Starts the next queued read, and returns it with its request number. Feeds read from storage only if
    /// `allows_feeds` is set.
    pub(super) fn begin(&mut self, allows_feeds: bool) -> Option<(u64, MountReadPurpose)> {
        let (request, purpose) =
            self.storage.begin(allows_feeds).or_else(|| self.archive.begin(true))?;
        self.in_flight.insert(request, purpose);
        Some((request, purpose))
    }

    /// The recipient of a read in flight.
    pub(super) fn purpose(&mut self, request: u64) -> Option<&mut MountReadPurpose> {
        self.in_flight.get_mut(&request)
    }

    /// Ends a read.
    pub(super) fn end(&mut self, request: u64) -> Option<MountReadPurpose> {
        let purpose = self.in_flight.remove(&request)?;
        self.lane(Keeper::asked(request)).in_flight -= 1;
        Some(purpose)
    }

    /// Moves queued storage reads of trimmed records to the archive's queue. `next` returns a feed's next record.
    pub(super) fn trimmed(
        &mut self,
        start: Mark,
        next: impl Fn(ClientId) -> Option<TransactionId>,
    ) {
        let is_trimmed = |id| Keeper::of(id, start) == Keeper::Archive;
        let feeds = &mut self.storage.feeds;
        let fetches = &mut self.storage.fetches;
        let (trimmed, kept): (VecDeque<_>, _) =
            feeds.drain(..).partition(|client| next(*client).is_some_and(is_trimmed));
        *feeds = kept;
        self.archive.feeds.extend(trimmed);
        let (trimmed, kept): (VecDeque<_>, _) =
            fetches.drain(..).partition(|fetch| is_trimmed(fetch.id));
        *fetches = kept;
        self.archive.fetches.extend(trimmed);
    }

    /// Removes a client's feed from the queues.
    pub(super) fn cancel_feed(&mut self, client: ClientId) {
        for lane in [&mut self.storage, &mut self.archive] {
            lane.feeds.retain(|waiting| *waiting != client);
        }
    }

    /// Forgets the calls of a closed connection.
    pub(super) fn remove_connection(&mut self, conn: ConnectionId) {
        for lane in [&mut self.storage, &mut self.archive] {
            lane.fetches.retain(|fetch| fetch.conn != conn);
        }
        for purpose in self.in_flight.values_mut() {
            if matches!(purpose, MountReadPurpose::Fetch(fetch) if fetch.conn == conn) {
                *purpose = MountReadPurpose::Nobody;
            }
        }
    }

    /// All unanswered fetches, in flight or queued.
    pub(super) fn fetches(&self) -> impl Iterator<Item = Fetch> + '_ {
        let in_flight = self.in_flight.values().filter_map(|purpose| match purpose {
            MountReadPurpose::Fetch(fetch) => Some(*fetch),
            MountReadPurpose::Feed(_) | MountReadPurpose::Nobody => None,
        });
        in_flight
            .chain(self.storage.fetches.iter().copied())
            .chain(self.archive.fetches.iter().copied())
    }

    /// Asserts the invariants that hold after every step. Scans all reads.
    pub(super) fn assert_sound(&self) {
        for lane in [&self.storage, &self.archive] {
            let keepers = self.in_flight.keys().map(|request| Keeper::asked(*request));
            let in_flight = keepers.filter(|keeper| *keeper == lane.keeper).count();
            assert_eq!(lane.in_flight, in_flight, "reads in flight");
            assert!(lane.in_flight <= lane.most, "reads in flight are bounded");
        }
    }

    /// The clients whose feeds have a queued read.
    pub(super) fn waiting_feeds(&self) -> impl Iterator<Item = ClientId> + '_ {
        self.storage.feeds.iter().chain(&self.archive.feeds).copied()
    }

    fn lane(&mut self, keeper: Keeper) -> &mut Lane {
        match keeper {
            Keeper::Storage => &mut self.storage,
            Keeper::Archive => &mut self.archive,
        }
    }
}
