// The applications that use Kafka's protocol, with franz-go. Each record's key is a number that identifies it.

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"degraded/lab"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const (
	partitions = 4
	tableKeys  = 100
	// With its defaults, a client would take longer to give up a silent node than the cluster takes to replace it.
	requestTimeout = 3 * time.Second
)

func (c *cluster) kafkaOptions(more ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.SeedBrokers(c.servers()...), kgo.DialTLSConfig(c.tls()), kgo.SASL(scram.Auth{User: "app", Pass: password}.AsSha256Mechanism()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(time.Second), kgo.MetadataMinAge(250 * time.Millisecond),
		kgo.DialTimeout(requestTimeout), kgo.RequestTimeoutOverhead(requestTimeout), kgo.ProduceRequestTimeout(requestTimeout),
		kgo.RetryBackoffFn(func(int) time.Duration { return 250 * time.Millisecond }), kgo.UnknownTopicRetries(-1),
	}, more...)
}

func (c *cluster) kafka(more ...kgo.Opt) *kgo.Client {
	return lab.Must(kgo.NewClient(c.kafkaOptions(more...)...))
}

func member(group, topic string) []kgo.Opt {
	return []kgo.Opt{kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.HeartbeatInterval(time.Second), kgo.RebalanceTimeout(10 * time.Second)}
}

func number(text []byte) int64 { return lab.Must(strconv.ParseInt(string(text), 10, 64)) }

func text(number int64) []byte { return strconv.AppendInt(nil, number, 10) }

// produce is an idempotent producer for one partition. It retries for ever, so each record is acknowledged in the end.
func (l *load) produce(topic string, partition int32, pause time.Duration, fill func(id int64, record *kgo.Record)) {
	client, name := l.cluster.kafka(), fmt.Sprint("producer ", topic, "/", partition)
	defer client.Close()
	for ; l.writing.Err() == nil; time.Sleep(pause) {
		batch := make([]*kgo.Record, 5)
		for at := range batch {
			batch[at] = &kgo.Record{Topic: topic, Partition: partition}
			fill(l.lastID.Add(1), batch[at])
		}
		if err := client.ProduceSync(context.Background(), batch...).FirstErr(); err != nil {
			fail("stalled", "%s gave up: %v", name, err)
			continue
		}
		l.ledger.acknowledged(batch)
		l.progress.made(name)
	}
}

func identified(id int64, record *kgo.Record) {
	record.Key, record.Value = text(id), make([]byte, 1_000)
}

// tableRow keeps each key in one partition, so that its values ascend.
func tableRow(id int64, record *kgo.Record) {
	record.Key, record.Value = text(rand.Int64N(tableKeys)*2+int64(record.Partition)), text(id)
}

func (l *load) consume() {
	client := l.cluster.kafka(append(member("readers", "events"), kgo.AutoCommitInterval(time.Second))...)
	defer client.Close()
	for l.reading.Err() == nil {
		client.PollFetches(l.reading).EachRecord(func(record *kgo.Record) {
			l.ledger.consumed(record)
			l.progress.made(fmt.Sprint("group events/", record.Partition))
		})
	}
	lab.Check(client.CommitUncommittedOffsets(context.Background()))
}

// process copies each event's key to `results` exactly once. It aborts some transactions, and restarts after an error.
func (l *load) process(instance int) {
	options := append(member("processors", "events"), kgo.TransactionalID(fmt.Sprint("processor-", instance)),
		kgo.TransactionTimeout(10*time.Second), kgo.SessionTimeout(10*time.Second))
	for l.reading.Err() == nil {
		session := lab.Must(kgo.NewGroupTransactSession(l.cluster.kafkaOptions(options...)...))
		var err error
		for ; err == nil && l.reading.Err() == nil; time.Sleep(200 * time.Millisecond) {
			err = l.transact(session)
		}
		if err != nil {
			say("  processor %d restarts: %v", instance, err)
		}
		session.Close()
	}
}

func (l *load) transact(session *kgo.GroupTransactSession) error {
	var results []*kgo.Record
	events := session.PollRecords(l.reading, 2_000).Records()
	for _, event := range events {
		results = append(results, &kgo.Record{Topic: "results", Partition: (event.Partition + 1) % partitions, Key: event.Key})
	}
	if len(events) == 0 {
		return nil
	}
	if err := session.Begin(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	isComplete := session.ProduceSync(ctx, results...).FirstErr() == nil
	isCommitted, err := session.End(ctx, kgo.TransactionEndTry(isComplete && rand.IntN(30) != 0))
	if isCommitted && err == nil {
		for _, event := range events {
			l.progress.made(fmt.Sprint("transactions events/", event.Partition))
		}
	}
	return err
}

func (l *load) work() {
	var refusals atomic.Int64
	client := l.cluster.kafka(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"), kgo.ShareAckCallback(
		func(_ *kgo.Client, results kgo.ShareAckResults) {
			if results.Error() != nil {
				refusals.Add(1)
			}
		}))
	defer client.Close()
	for l.reading.Err() == nil {
		jobs, before := client.PollFetches(l.reading).Records(), refusals.Load()
		for _, job := range jobs {
			l.ledger.delivered(job)
			job.Ack(kgo.AckAccept)
		}
		if client.FlushAcks(context.Background()) == nil && refusals.Load() == before {
			for _, job := range jobs {
				l.ledger.accepted(job)
				l.progress.made(fmt.Sprint("queue jobs/", job.Partition))
			}
		}
	}
}
