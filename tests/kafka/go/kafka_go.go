package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"sync"

	"github.com/segmentio/kafka-go"
)

func kafkaGoRead(brokers []string, topic, group string, count int) {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, GroupID: group, MaxWait: 10 * shortPause})
	var records []kafka.Message
	for range count {
		record, err := reader.FetchMessage(context.Background())
		check(err)
		var headers []string
		for _, header := range record.Headers {
			headers = append(headers, header.Key+"="+string(header.Value))
		}
		printRecord(record.Partition, record.Offset, record.Time, record.Key, headers, record.Value)
		records = append(records, record)
	}
	check(reader.CommitMessages(context.Background(), records...))
	check(reader.Close())
}

// kafkaGoFetch sends one fetch with the default of MinBytes, which is 0.
func kafkaGoFetch(brokers []string, topic string, offset int64) {
	client := kafka.Client{Addr: kafka.TCP(brokers...)}
	response, err := client.Fetch(context.Background(), &kafka.FetchRequest{Topic: topic, Offset: offset, MaxBytes: 1 << 20})
	check(err)
	check(response.Error)
	for {
		record, err := response.Records.ReadRecord()
		if errors.Is(err, io.EOF) {
			return
		}
		check(err)
		fmt.Println(record.Offset)
	}
}

// kafkaGoClaim reads one partition until its generation ends.
func kafkaGoClaim(ctx context.Context, brokers []string, generation *kafka.Generation, claim kafka.PartitionAssignment) {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: stormTopic, Partition: claim.ID, MaxWait: 10 * shortPause})
	// Closing waits for a fetch, which must not delay the rebalance.
	defer func() { go reader.Close() }()
	check(reader.SetOffset(claim.Offset))
	commit := func(next int64) bool {
		return generation.CommitOffsets(map[string]map[int]int64{stormTopic: {claim.ID: next}}) == nil
	}
	for ctx.Err() == nil {
		if record, err := reader.ReadMessage(ctx); err == nil {
			consume(claim.ID, record.Offset, record.Value, commit)
		}
	}
}

func kafkaGoMember(brokers []string) {
	reportRebalance()
	group, err := kafka.NewConsumerGroup(kafka.ConsumerGroupConfig{
		ID: stormGroup, Brokers: brokers, Topics: []string{stormTopic}, StartOffset: kafka.LastOffset,
		SessionTimeout: sessionTimeout, HeartbeatInterval: shortPause, JoinGroupBackoff: shortPause,
	})
	check(err)
	for {
		generation, err := group.Next(context.Background())
		if err != nil {
			log.Print(err)
			continue
		}
		var claims sync.WaitGroup
		for _, claim := range generation.Assignments[stormTopic] {
			claims.Add(1)
			generation.Start(func(ctx context.Context) {
				defer claims.Done()
				kafkaGoClaim(ctx, brokers, generation, claim)
			})
		}
		claims.Wait()
		reportRebalance()
	}
}
