package main

import (
	"context"
	"errors"
	"log"

	"github.com/twmb/franz-go/pkg/kgo"
)

func franzRead(brokers []string, topic, group string, left int) {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group))
	check(err)
	defer client.Close()
	for left > 0 {
		fetches := client.PollFetches(context.Background())
		// After it has reported missing records, the client continues by itself.
		var lost *kgo.ErrDataLoss
		if errors.As(fetches.Err(), &lost) {
			log.Print(lost)
		} else {
			check(fetches.Err())
		}
		for _, record := range fetches.Records() {
			var headers []string
			for _, header := range record.Headers {
				headers = append(headers, header.Key+"="+string(header.Value))
			}
			printRecord(int(record.Partition), record.Offset, record.Timestamp, record.Key, headers, record.Value)
			left--
		}
	}
	check(client.CommitUncommittedOffsets(context.Background()))
}
