// Produces two records, and consumes them in a consumer group, at least once.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	servers := cmp.Or(os.Getenv("BOOTSTRAP_SERVERS"), "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420")
	brokers := kgo.SeedBrokers(strings.Split(servers, ",")...)

	producer, err := kgo.NewClient(brokers, kgo.AllowAutoTopicCreation()) // Idempotent by default.
	if err != nil {
		return err
	}
	defer producer.Close()
	items := []*kgo.Record{
		{Topic: "carts", Key: []byte("alice"), Value: []byte("tea")},
		{Topic: "carts", Key: []byte("alice"), Value: []byte("mugs")},
	}
	if err := producer.ProduceSync(ctx, items...).FirstErr(); err != nil {
		return err
	}

	consumer, err := kgo.NewClient(brokers,
		kgo.ConsumerGroup("checkout"),
		kgo.ConsumeTopics("carts"),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(), // Keeps the partitions until their offsets are committed.
	)
	if err != nil {
		return err
	}
	defer consumer.CloseAllowingRebalance()
	for consumed := 0; consumed < len(items); { // A service would loop until it is stopped.
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for record := range fetches.RecordsAll() {
			fmt.Printf("consumed %s at offset %d\n", record.Value, record.Offset)
			consumed++
		}
		// Commit after the work, so that a crash loses nothing.
		if err := consumer.CommitUncommittedOffsets(ctx); err != nil {
			return err
		}
		consumer.AllowRebalance()
	}
	return nil
}
