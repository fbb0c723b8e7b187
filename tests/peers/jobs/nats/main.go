// Fills a replicated work queue with empty jobs, and measures how fast eight workers empty it. ../nats.sh runs this.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	name     = "jobs"
	workers  = 8
	replicas = 3
	// How many jobs are published before their acknowledgements are awaited.
	window = 2000
	// How many jobs a worker fetches ahead.
	prefetch = 500
)

func main() {
	server := flag.String("server", "", "the URL of a server of the cluster")
	jobs := flag.Int("jobs", 50000, "the length of the backlog")
	flag.Parse()
	if *server == "" || *jobs < 1 {
		log.Fatal("pass -server, and at least one job")
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()

	producer := connect(*server)
	stream := createQueue(ctx, producer)
	fill(producer, *jobs)
	// The default limit of 1,000 unacknowledged jobs would throttle the workers.
	config := jetstream.ConsumerConfig{Durable: name, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1}
	consumer := must(stream.CreateConsumer(ctx, config))

	// The time runs from the workers' start until the cluster has recorded the last acknowledgement.
	began := time.Now()
	for range workers {
		worker := must(connect(*server).Consumer(ctx, name, name))
		defer must(worker.Consume(acknowledge, jetstream.PullMaxMessages(prefetch))).Stop()
	}
	for must(consumer.Info(ctx)).AckFloor.Stream < uint64(*jobs) {
		time.Sleep(10 * time.Millisecond)
	}
	fmt.Printf("%d jobs, %.0f a second\n", *jobs, float64(*jobs)/time.Since(began).Seconds())
}

// Each worker has a connection of its own, like a separate process.
func connect(server string) jetstream.JetStream {
	connection := must(nats.Connect(server, nats.RetryOnFailedConnect(true), nats.ReconnectWait(200*time.Millisecond)))
	return must(jetstream.New(connection))
}

// createQueue keeps trying until the servers have started and elected a leader.
func createQueue(ctx context.Context, producer jetstream.JetStream) jetstream.Stream {
	config := jetstream.StreamConfig{Name: name, Retention: jetstream.WorkQueuePolicy, Replicas: replicas}
	deadline := time.Now().Add(time.Minute)
	for {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		stream, err := producer.CreateStream(attempt, config)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return must(stream, err)
		}
		time.Sleep(200 * time.Millisecond)
	}
}

func fill(producer jetstream.JetStream, jobs int) {
	for ; jobs > 0; jobs -= window {
		var pending []jetstream.PubAckFuture
		for range min(jobs, window) {
			pending = append(pending, must(producer.PublishAsync(name, nil)))
		}
		for _, publication := range pending {
			select {
			case <-publication.Ok():
			case err := <-publication.Err():
				log.Fatal(err)
			case <-time.After(time.Minute):
				log.Fatal("a job was published, but not acknowledged within a minute")
			}
		}
	}
}

// acknowledge does not wait for the server, just as Waltz's workers do not wait for a job's commit.
func acknowledge(job jetstream.Msg) {
	if err := job.Ack(); err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
