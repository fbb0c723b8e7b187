import java.io.IOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.apache.kafka.common.message.DeleteGroupsRequestData;
import org.apache.kafka.common.message.DeleteGroupsResponseData;
import org.apache.kafka.common.message.DescribeGroupsRequestData;
import org.apache.kafka.common.message.DescribeGroupsResponseData;
import org.apache.kafka.common.message.HeartbeatRequestData;
import org.apache.kafka.common.message.HeartbeatResponseData;
import org.apache.kafka.common.message.JoinGroupRequestData;
import org.apache.kafka.common.message.JoinGroupResponseData;
import org.apache.kafka.common.message.LeaveGroupRequestData;
import org.apache.kafka.common.message.LeaveGroupResponseData;
import org.apache.kafka.common.message.OffsetCommitRequestData;
import org.apache.kafka.common.message.OffsetCommitResponseData;
import org.apache.kafka.common.message.OffsetFetchRequestData;
import org.apache.kafka.common.message.OffsetFetchResponseData;
import org.apache.kafka.common.message.SyncGroupRequestData;
import org.apache.kafka.common.message.SyncGroupResponseData;
import org.apache.kafka.common.protocol.Errors;

/** Takes a group through seeded rebalances, and sends right and wrong requests in each phase, in random versions. */
final class GroupScript {
  private static final int TIMEOUT_MS = 300_000;
  /** Version 0 of a subscription to the topic "default". */
  private static final byte[] SUBSCRIPTION = "\0\0\0\0\0\1\0\7default\0\0\0\0".getBytes();

  private record Member(String id, Wire wire) {}

  private final List<Member> members = new ArrayList<>();
  private final String broker;
  private final String group;
  private final Random random;
  private final Wire wire;
  private int generation;

  GroupScript(String broker, String group, Random random, Wire wire) {
    this.broker = broker;
    this.group = group;
    this.random = random;
    this.wire = wire;
  }

  private static void say(String what, short error, Object... more) {
    Read.OUT.println(what + " " + Errors.forCode(error) + " " + Arrays.deepToString(more));
  }

  private JoinGroupRequestData join(String id, String... assignors) {
    var request = new JoinGroupRequestData().setGroupId(group).setMemberId(id).setProtocolType("consumer")
        .setSessionTimeoutMs(TIMEOUT_MS).setRebalanceTimeoutMs(TIMEOUT_MS);
    for (String name : assignors) {
      request.protocols().add(new JoinGroupRequestData.JoinGroupRequestProtocol().setName(name)
          .setMetadata(SUBSCRIPTION));
    }
    return request;
  }

  private short heartbeat(String id, int claimed, int version) throws IOException {
    var request = new HeartbeatRequestData().setGroupId(group).setMemberId(id).setGenerationId(claimed);
    return wire.send(request, version).receive(HeartbeatResponseData.class).errorCode();
  }

  private short leave(String id) throws IOException {
    int version = random.nextInt(4);
    var request = new LeaveGroupRequestData().setGroupId(group);
    if (version < 3) {
      return wire.send(request.setMemberId(id), version).receive(LeaveGroupResponseData.class).errorCode();
    }
    request.members().add(new LeaveGroupRequestData.MemberIdentity().setMemberId(id));
    return wire.send(request, version).receive(LeaveGroupResponseData.class).members().get(0).errorCode();
  }

  /** Adds or removes a member, and completes the rebalance. */
  void rebalance() throws IOException {
    Member added = null;
    if (random.nextInt(5) >= members.size() + (members.isEmpty() ? 0 : 1)) {
      var invited = wire.send(join("", "range"), random.nextInt(4, 6)).receive(JoinGroupResponseData.class);
      say("invite", invited.errorCode(), invited.generationId());
      added = new Member(invited.memberId(), new Wire(broker));
      added.wire.send(join(added.id, "sticky", "range"), random.nextInt(4, 6));
      while (!members.isEmpty() && heartbeat(members.get(0).id, generation, 0) == 0) {
        Thread.yield();
      }
    } else {
      Member left = members.remove(random.nextInt(members.size()));
      say("leave", leave(left.id));
      left.wire.close();
    }
    if (added == null || !members.isEmpty()) {
      probe();
    }
    for (Member member : members) {
      member.wire.send(join(member.id, "range"), random.nextInt(2, 6));
    }
    if (added != null) {
      members.add(added);
    }
    String leader = "";
    for (Member member : members) {
      var joined = member.wire.receive(JoinGroupResponseData.class);
      generation = joined.generationId();
      leader = joined.leader();
      boolean isListed = joined.members().size() == (member.id.equals(leader) ? members.size() : 0);
      say("join", joined.errorCode(), generation, joined.protocolName(), isListed);
    }
    probe();
    sync(leader);
    probe();
  }

  private void sync(String leader) throws IOException {
    var assignments = members.stream().map(member -> new SyncGroupRequestData.SyncGroupRequestAssignment()
        .setMemberId(member.id).setAssignment(new byte[] {(byte) random.nextInt()})).toList();
    for (Member member : members) {
      member.wire.send(new SyncGroupRequestData().setGroupId(group).setMemberId(member.id).setGenerationId(generation)
          .setAssignments(member.id.equals(leader) ? assignments : List.of()), random.nextInt(4));
    }
    for (Member member : members) {
      var synced = member.wire.receive(SyncGroupResponseData.class);
      say("sync", synced.errorCode(), (Object) synced.assignment());
    }
  }

  /** Sends requests that don't change the group's phase. */
  private void probe() throws IOException {
    for (int count = 0; count < 5; count++) {
      boolean isKnown = !members.isEmpty() && random.nextInt(5) > 0;
      String id = isKnown ? members.get(random.nextInt(members.size())).id : "nobody";
      int claimed = random.nextInt(5) > 0 ? generation : generation + 5;
      switch (random.nextInt(members.isEmpty() ? 8 : 11)) {
        case 0 -> say("heartbeat", heartbeat(id, claimed, random.nextInt(4)));
        case 1, 2, 3 -> commit(id, claimed);
        case 4 -> commit("", -1);
        case 5 -> committed();
        case 6 -> {
          var one = wire.send(new DescribeGroupsRequestData().setGroups(List.of(group)), random.nextInt(5))
              .receive(DescribeGroupsResponseData.class).groups().get(0);
          say("describe", one.errorCode(), one.groupState(), one.protocolType(), one.protocolData(),
              one.members().stream().map(member -> member.clientId() + member.clientHost()
                  + Arrays.toString(member.memberAssignment())).sorted().toList());
        }
        case 7 -> say("leave", leave("nobody"));
        case 8 -> {
          var wrong = List.of(join("", "other"), join("nobody", "range"), join("", "range").setSessionTimeoutMs(1),
              join("", "range").setGroupId(""), join("", "range").setProtocolType("connect"));
          wire.send(wrong.get(random.nextInt(wrong.size())), random.nextInt(2, 6));
          say("join", wire.receive(JoinGroupResponseData.class).errorCode());
        }
        case 9 -> {
          var stale = new SyncGroupRequestData().setGroupId(group).setMemberId(id).setGenerationId(generation - 1);
          say("sync", wire.send(stale, random.nextInt(4)).receive(SyncGroupResponseData.class).errorCode());
        }
        default -> delete(random.nextBoolean() ? group : "missing");
      }
    }
  }

  private void delete(String name) throws IOException {
    wire.send(new DeleteGroupsRequestData().setGroupsNames(List.of(name)), random.nextInt(2));
    say("delete", wire.receive(DeleteGroupsResponseData.class).results().find(name).errorCode());
  }

  private void commit(String id, int claimed) throws IOException {
    var partition = new OffsetCommitRequestData.OffsetCommitRequestPartition().setPartitionIndex(random.nextInt(5))
        .setCommittedOffset(random.nextInt(5000)).setCommittedMetadata("é".repeat(random.nextInt(3)));
    var topic = new OffsetCommitRequestData.OffsetCommitRequestTopic().setName(Script.topic(random))
        .setPartitions(List.of(partition));
    wire.send(new OffsetCommitRequestData().setGroupId(group).setMemberId(id).setGenerationIdOrMemberEpoch(claimed)
        .setTopics(List.of(topic)), random.nextInt(2, 8));
    say("commit", wire.receive(OffsetCommitResponseData.class).topics().get(0).partitions().get(0).errorCode());
  }

  private void committed() throws IOException {
    var topic = new OffsetFetchRequestData.OffsetFetchRequestTopic().setName(Script.topic(random))
        .setPartitionIndexes(List.of(0, 1, 2, 3, 4));
    int version = random.nextInt(1, 6);
    var topics = version > 1 && random.nextBoolean() ? null : List.of(topic);
    var response = wire.send(new OffsetFetchRequestData().setGroupId(group).setTopics(topics), version)
        .receive(OffsetFetchResponseData.class);
    say("committed", response.errorCode(), response.topics().stream().flatMap(one -> one.partitions().stream())
        .map(one -> one.partitionIndex() + ":" + one.committedOffset() + one.metadata() + ":" + one.errorCode())
        .sorted().toList());
  }

  void finish() throws IOException {
    for (Member member : members) {
      say("leave", leave(member.id));
      member.wire.close();
    }
    delete(group);
    committed();
  }
}
