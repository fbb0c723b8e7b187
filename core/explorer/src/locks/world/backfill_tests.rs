//! Tests a server that serves while it reads the older part of its lock window. The oracle checks its answers.

use waltz_leader::locks::testing::Locks;
use waltz_leader::measure::PartitionMeasurements;
use waltz_leader::partition::instructions::Instructions;
use waltz_protocol::id::{MountId, ReqId};
use waltz_protocol::locks::{LockId, LockKind};
use waltz_protocol::wire::{AppendRefusal, OperatorRequest, ReplicaAnswer};

use super::*;

const WINDOW: LockWindow = LockWindow { records: 256, locks: 1000 };
/// The length of the log that the new server finds.
const RECORDS: u64 = 300;
const ONE: ClientId = ClientId(1);
const OTHER: ClientId = ClientId(2);

fn mark(count: u64) -> Mark {
    Mark::before(TransactionId(count))
}

fn write(lock: u64, computed_at: u64) -> Locks {
    Locks { computed_at, locks: vec![(LockKind::Write, LockId(lock))] }
}

/// A new server with this configuration has just begun to serve a log in which each record is a run, and has changed
/// the lock of its own id.
fn just_taken_over(configure: impl FnOnce(&mut PartitionConfig)) -> Result<World, Broken> {
    let mut world = World::new(WINDOW, 0, Planted::NONE);
    world.take_over()?;
    for id in 0..RECORDS {
        world.append(ONE, write(id, id))?;
        world.drain()?;
    }
    // Feeds may be delayed briefly. Clients that have all records need no read after the failover.
    world.wait()?;
    world.drain()?;
    configure(Arc::make_mut(&mut world.config));
    world.take_over()?;
    Ok(world)
}

/// The same, once the read of the first older part is in flight.
fn taken_over(configure: impl FnOnce(&mut PartitionConfig)) -> Result<World, Broken> {
    let mut world = just_taken_over(configure)?;
    while world.rig.reads.is_empty() {
        world.wait()?;
        world.drain_without_reads()?;
    }
    Ok(world)
}

impl World {
    fn measure(&self) -> PartitionMeasurements {
        self.server.measure(std::iter::empty(), None)
    }

    fn drain_without_reads(&mut self) -> Result<(), Broken> {
        self.drain_until(|_| true)
    }

    fn held(&self) -> Option<usize> {
        self.server.held_appends().map(|held| held.len())
    }
}

#[test]
fn a_new_server_commits_after_reading_only_the_newest_records() -> Result<(), Broken> {
    let mut world = taken_over(|_| {})?;
    assert_eq!(world.measure().lock_changes, 16);
    world.append(ONE, write(RECORDS, RECORDS - 16))?;
    world.append(OTHER, Locks::default())?;
    world.drain_without_reads()?;
    assert_eq!(world.oracle.committed(), mark(RECORDS + 2));

    let mut runs_read = Vec::new();
    while let Some((_, places)) = world.rig.reads.front() {
        runs_read.push(places.len());
        world.finish_read();
        world.drain_without_reads()?;
    }
    assert_eq!(runs_read, [16, 34, 68, 120], "each record of the window is read once");
    assert_eq!(world.measure().lock_changes, WINDOW.records - 1);
    Ok(())
}

#[test]
fn an_append_at_an_old_mark_holds_up_only_its_client_until_the_mark_is_read() -> Result<(), Broken>
{
    let mut world = taken_over(|_| {})?;
    world.append(ONE, write(1000, RECORDS - 20))?;
    world.append(ONE, Locks::default())?;
    world.append(ONE, write(100, 50))?;
    world.append(OTHER, write(1001, RECORDS))?;
    world.drain_without_reads()?;
    assert_eq!((world.held(), world.oracle.committed()), (Some(3), mark(RECORDS + 1)));

    world.finish_read();
    world.drain_without_reads()?;
    assert_eq!((world.held(), world.oracle.committed()), (Some(1), mark(RECORDS + 3)));

    world.drain()?;
    assert_eq!((world.held(), world.oracle.refused_so_far()), (Some(0), (1, 0)));
    Ok(())
}

#[test]
fn the_first_background_read_is_delayed_only_while_no_append_waits() -> Result<(), Broken> {
    let mut world = just_taken_over(|_| {})?;
    world.drain()?;
    assert_eq!(world.measure().lock_changes, 16);
    world.append(ONE, write(1000, 100))?;
    world.drain()?;
    assert_eq!(world.oracle.committed(), mark(RECORDS + 1), "no time has passed");
    Ok(())
}

#[test]
fn a_held_append_of_a_replaced_mount_is_never_committed() -> Result<(), Broken> {
    let mut world = taken_over(|_| {})?;
    world.append(ONE, write(1000, 100))?;
    world.mount(ONE, 1 << 20)?;
    world.drain()?;
    assert_eq!((world.held(), world.oracle.committed()), (Some(0), mark(RECORDS)));
    Ok(())
}

#[test]
fn held_appends_are_bounded_and_dropped_with_their_connection() -> Result<(), Broken> {
    let mut world = taken_over(|config| Arc::make_mut(&mut config.sequencer).in_flight_bytes = 1)?;
    let conn = world.clients[&ONE].conn(ONE);
    let generation = world.generation;
    let session = world.clients[&ONE].session.expect("it is mounted");
    let mut append = |sequence| {
        let req_id = ReqId { client: ONE, generation, partition: PARTITION, sequence };
        let record = write(1000, 100).encode(req_id);
        let request =
            ClientRequest::Append { partition: PARTITION, mount: MountId(2), session, count: 1 };
        world
            .step(|server, cx, out| server.on_request(cx, conn, ONE, request, &record, out))
            .letters
    };
    assert_eq!(append(1), []);
    let partition = PARTITION;
    let mount = MountId(2);
    let reason = AppendRefusal::Busy;
    let busy = ServerReply::AppendRefused { partition, mount, first: 2, last: 2, reason };
    assert_eq!(append(2), [OutboundMessage::reply(conn, busy)]);
    assert_eq!(world.held(), Some(1));
    world.server.on_gone(conn);
    assert_eq!(world.held(), Some(0));
    Ok(())
}

#[test]
fn the_session_ends_if_the_older_records_never_arrive() -> Result<(), Broken> {
    let mut world = taken_over(|_| {})?;
    world.append(ONE, write(1000, 100))?;
    let ends_at = world.now + world.config.patience;
    while world.held() == Some(1) {
        assert!(world.server.deadline().is_some_and(|deadline| deadline <= ends_at));
        world.wait()?;
        world.drain_without_reads()?;
    }
    assert_eq!((world.held(), world.now), (None, ends_at));
    assert!(!world.clients[&ONE].is_mounted());
    Ok(())
}

/// The log was trimmed up to its last 50 records, while the read of the second part began below that.
fn trimmed_during_a_read() -> Result<World, Broken> {
    let mut world = taken_over(|_| {})?;
    let trim = OperatorRequest::Trim { partition: PARTITION, start: mark(250) };
    let operator = ClientId(9);
    let request = ClientRequest::Operate { call: 1, request: trim };
    world.with_server(|server, cx, out| {
        server.on_request(cx, ConnectionId::accepted(9), operator, request, &Bytes::new(), out);
    })?;
    // The first part is read, and then the record that shows that the trim splits no group.
    for _ in 0..2 {
        world.drain_without_reads()?;
        world.finish_read();
    }
    world.drain_without_reads()?;
    world.with_server(apply_retention)?;
    world.drain_without_reads()?;
    Ok(world)
}

/// Trims what is due, with a coordinator that confirms the consumers at once.
fn apply_retention(server: &mut PartitionServer, cx: &mut Context<'_>, out: &mut PartitionOutputs) {
    while server.trim_due(cx, true, out) {
        server.on_consumers_read(true);
    }
}

#[test]
fn records_that_were_trimmed_during_their_read_do_not_enter_the_table() -> Result<(), Broken> {
    let mut world = trimmed_during_a_read()?;
    world.drain()?;
    assert_eq!(world.measure().lock_changes, 50);
    Ok(())
}

#[test]
fn a_failed_read_is_retried_from_the_new_start_of_the_log() -> Result<(), Broken> {
    let mut world = trimmed_during_a_read()?;
    world.finish_read();
    let (mut message, _) = world.answers.pop_front().expect("the read is answered");
    let ReplicaAnswer::Records { request, .. } = message.answer else { panic!("{message:?}") };
    message.answer = ReplicaAnswer::ReadFailed { request, reason: "trimmed".to_owned() };
    world.answers = [(message, Bytes::new())].into();
    world.drain()?;
    assert_eq!(world.measure().lock_changes, 32);
    world.wait()?;
    world.drain()?;
    let measured = world.measure();
    assert_eq!((measured.lock_changes, measured.counts.sessions_ended), (50, 0));
    Ok(())
}

#[test]
fn retention_keeps_the_consumed_records_of_the_window_that_are_not_read_yet() -> Result<(), Broken>
{
    let mut world = taken_over(|config| config.retention.consumed = true)?;
    let hint = SetChange::initial(SetVersion::FIRST, ReplicaSet(vec![member(NODE.0)]));
    let instructions = Instructions { kept_for: [mark(RECORDS)].into(), ..Instructions::default() };
    world.with_server(|server, cx, out| server.on_instructions(cx, hint, instructions, out))?;
    for _ in 0..2 {
        world.with_server(apply_retention)?;
        world.drain()?;
    }
    assert_eq!(world.measure().start, mark(RECORDS - WINDOW.records));
    Ok(())
}
