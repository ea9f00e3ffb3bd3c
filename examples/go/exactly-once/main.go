// Writes exactly one invoice for each order: a transaction commits the invoices and the orders' offsets together.
package main

import (
	"cmp"
	"context"
	"errors"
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

	shop, err := kgo.NewClient(brokers, kgo.AllowAutoTopicCreation())
	if err != nil {
		return err
	}
	defer shop.Close()
	orders := []*kgo.Record{
		{Topic: "orders", Key: []byte("alice"), Value: []byte("tea")},
		{Topic: "orders", Key: []byte("alice"), Value: []byte("mugs")},
	}
	if err := shop.ProduceSync(ctx, orders...).FirstErr(); err != nil {
		return err
	}

	session, err := kgo.NewGroupTransactSession(brokers,
		kgo.TransactionalID("billing-1"), // Each instance needs its own, and keeps it across restarts.
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.AllowAutoTopicCreation(),
	)
	if err != nil {
		return err
	}
	defer session.Close()

	invoiced, failOnce := 0, true
	for invoiced < len(orders) { // A service would loop until it is stopped.
		fetches := session.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		if err := session.Begin(); err != nil {
			return err
		}
		var invoices []*kgo.Record
		for order := range fetches.RecordsAll() {
			value := fmt.Appendf(nil, "order %d: %s", order.Offset, order.Value)
			invoices = append(invoices, &kgo.Record{Topic: "invoices", Key: order.Key, Value: value})
		}
		failure := session.ProduceSync(ctx, invoices...).FirstErr()
		if failOnce { // Only for the demonstration: fail after the invoices are in the log.
			failOnce, failure = false, errors.New("simulated failure")
		}
		// End commits, or aborts and rewinds the consumer. Cancelling it would leave the outcome unknown.
		committed, err := session.End(context.WithoutCancel(ctx), kgo.TransactionEndTry(failure == nil))
		switch {
		case err != nil:
			return err // Exiting is always safe: the next run resumes at the committed offsets.
		case committed:
			invoiced += len(invoices)
		default:
			fmt.Println("aborted:", cmp.Or(failure, errors.New("the group rebalanced")))
		}
	}
	fmt.Printf("committed %d invoices\n", invoiced)
	return nil
}
