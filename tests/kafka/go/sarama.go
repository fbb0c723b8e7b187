package main

import (
	"context"
	"log"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
)

// handler is called for each record of a group's session.
type handler func(sarama.ConsumerGroupSession, *sarama.ConsumerMessage)

func (handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (handle handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		handle(session, record)
	}
	return nil
}

func saramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Version = sarama.V3_6_0_0
	return config
}

// fixedSaramaConfig does not negotiate versions, and has the setting that docs/kafka.md gives for that case.
func fixedSaramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.ApiVersionsRequest, config.Version = false, sarama.V2_3_0_0
	return config
}

func saramaRead(config *sarama.Config, brokers []string, topic, name string, count int) {
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(brokers, name, config)
	check(err)
	ctx, done := context.WithCancel(context.Background())
	defer done()
	var read atomic.Int64
	show := func(session sarama.ConsumerGroupSession, record *sarama.ConsumerMessage) {
		var headers []string
		for _, header := range record.Headers {
			headers = append(headers, string(header.Key)+"="+string(header.Value))
		}
		printRecord(int(record.Partition), record.Offset, record.Timestamp, record.Key, headers, record.Value)
		session.MarkMessage(record, "")
		if read.Add(1) == int64(count) {
			done()
		}
	}
	for ctx.Err() == nil {
		check(group.Consume(ctx, []string{topic}, handler(show)))
	}
	check(group.Close())
}

// saramaCommit returns whether a commit was acknowledged, which a session's own commits don't tell.
func saramaCommit(client sarama.Client, session sarama.ConsumerGroupSession, partition int32, offset int64) bool {
	request := sarama.NewOffsetCommitRequest(client.Config(), stormGroup)
	request.ConsumerGroupGeneration, request.ConsumerID = session.GenerationID(), session.MemberID()
	request.AddBlockWithLeaderEpoch(stormTopic, partition, offset, -1, 0, "")
	coordinator, err := client.Coordinator(stormGroup)
	if err != nil {
		return false
	}
	response, err := coordinator.CommitOffset(request)
	return err == nil && response.Errors[stormTopic][partition] == sarama.ErrNoError
}

func saramaMember(brokers []string) {
	config := saramaConfig()
	config.Consumer.Group.Session.Timeout, config.Consumer.Group.Heartbeat.Interval = sessionTimeout, shortPause
	config.Consumer.Retry.Backoff, config.Consumer.Group.Rebalance.Retry.Backoff = shortPause, shortPause
	client, err := sarama.NewClient(brokers, config)
	check(err)
	group, err := sarama.NewConsumerGroupFromClient(stormGroup, client)
	check(err)
	handle := func(session sarama.ConsumerGroupSession, record *sarama.ConsumerMessage) {
		consume(int(record.Partition), record.Offset, record.Value, func(next int64) bool {
			return saramaCommit(client, session, record.Partition, next)
		})
	}
	for {
		reportRebalance()
		if err := group.Consume(context.Background(), []string{stormTopic}, handler(handle)); err != nil {
			log.Print(err)
			time.Sleep(shortPause)
		}
	}
}
