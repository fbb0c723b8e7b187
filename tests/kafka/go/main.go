// Command clients reads Waltz with the Kafka clients for Go.
//
//	clients CLIENT read BROKERS TOPIC GROUP COUNT   prints COUNT records as a member of a group, and commits them
//	clients CLIENT member BROKERS                   is a member in the kill test, like member.py
//	clients kafka-go fetch BROKERS TOPIC OFFSET     prints the offsets that one fetch returns
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
)

// The kill test's group, which reads all partitions of one topic.
const (
	stormGroup      = "storm"
	stormTopic      = "default"
	stormPartitions = 3
	sessionTimeout  = 2 * time.Second
	shortPause      = 100 * time.Millisecond
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func number(text string) int {
	value, err := strconv.Atoi(text)
	check(err)
	return value
}

func printRecord(partition int, offset int64, at time.Time, key []byte, headers []string, value []byte) {
	fmt.Printf("%d|%d|%d|%s|%s|%s\n", partition, offset, at.UnixMilli(), key, strings.Join(headers, ","), value)
}

// report writes one event of the kill test.
func report(event string, partition int, offset int64, value string) {
	fmt.Printf("%d %s %d %d %s\n", os.Getpid(), event, partition, offset, value)
}

// reportRebalance says that any partition may start anew. These clients fetch offsets before they name the partitions.
func reportRebalance() {
	for partition := range stormPartitions {
		report("assigned", partition, -1, "-")
	}
}

// consume reports a record of the kill test, and commits every fifth.
func consume(partition int, offset int64, value []byte, commit func(next int64) bool) {
	report("read", partition, offset, string(value))
	if offset%5 == 4 && commit(offset+1) {
		report("committed", partition, offset+1, "-")
	}
}

// untilEndOfInput runs a member until standard input ends with the test.
func untilEndOfInput(member func([]string), brokers []string) {
	go member(brokers)
	_, err := io.Copy(io.Discard, os.Stdin)
	check(err)
}

func main() {
	brokers, args := strings.Split(os.Args[3], ","), os.Args[4:]
	switch command := os.Args[1] + " " + os.Args[2]; command {
	case "franz-go read":
		franzRead(brokers, args[0], args[1], number(args[2]))
	case "sarama read":
		saramaRead(saramaConfig(), brokers, args[0], args[1], number(args[2]))
	case "sarama-fixed read":
		saramaRead(fixedSaramaConfig(), brokers, args[0], args[1], number(args[2]))
	case "sarama member":
		untilEndOfInput(saramaMember, brokers)
	case "kafka-go read":
		kafkaGoRead(brokers, args[0], args[1], number(args[2]))
	case "kafka-go member":
		untilEndOfInput(kafkaGoMember, brokers)
	case "kafka-go fetch":
		kafkaGoFetch(brokers, args[0], int64(number(args[1])))
	default:
		log.Fatalf("there is no command %q", command)
	}
}
