package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"degraded/lab"
	"github.com/twmb/franz-go/pkg/kgo"
	etcd "go.etcd.io/etcd/client/v3"
)

const (
	partitions     = 6
	bulkPartitions = 48
	// Longer than a packet.
	valueBytes = 2_000
	// For clients that choose their nodes themselves.
	anyNode = 0
)

var requestTimeout = 20 * time.Second

type client struct {
	kind string
	node int
}

type request struct {
	began time.Time
	took  time.Duration
	err   error
}

// clients are franz-go and clientv3. Each repeats one request, and records the outcomes.
type clients struct {
	running  sync.WaitGroup
	mutex    sync.Mutex
	requests map[client][]request
	// By the key of each record.
	acknowledged, consumed sync.Map
}

func within(do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- do(ctx) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done(): // an idempotent producer ignores its context
		return ctx.Err()
	}
}

func (l *clients) repeat(ctx context.Context, who client, pause time.Duration, do func(context.Context) error) {
	until(who.kind+" works", func() bool { return within(do) == nil })
	l.running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(pause) {
			began, err := time.Now(), within(do)
			l.mutex.Lock()
			l.requests[who] = append(l.requests[who], request{began, time.Since(began), err})
			l.mutex.Unlock()
		}
	})
}

func (c *cluster) put(ctx context.Context, node int) error {
	_, err := c.keys[node].Put(ctx, fmt.Sprint("key", node), strings.Repeat("x", valueBytes))
	return err
}

func (c *cluster) kafka(options ...kgo.Opt) *kgo.Client {
	usual := []kgo.Opt{kgo.SeedBrokers(address(1)), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression())}
	return lab.Must(kgo.NewClient(append(usual, options...)...))
}

func startClients(ctx context.Context, c *cluster) *clients {
	l := &clients{requests: map[client][]request{}}
	if !isEtcd() {
		l.startKafka(ctx, c)
	}
	c.chooseVictim()
	for node, keys := range c.keys {
		l.repeat(ctx, client{"put", node}, 100*time.Millisecond, func(ctx context.Context) error { return c.put(ctx, node) })
		lease, key := lab.Must(keys.Grant(ctx, 40)).ID, fmt.Sprint("leased", node)
		l.repeat(ctx, client{"lease and watch", node}, time.Second, func(ctx context.Context) error {
			if _, err := keys.KeepAliveOnce(ctx, lease); err != nil {
				return err
			}
			put, err := keys.Put(ctx, key, "", etcd.WithLease(lease))
			if err == nil && len((<-keys.Watch(ctx, key, etcd.WithRev(put.Header.Revision))).Events) == 0 {
				return errors.New("the watch missed the put")
			}
			return err
		})
	}
	return l
}

func (l *clients) startKafka(ctx context.Context, c *cluster) {
	record := func(topic string, partition int) *kgo.Record {
		key := fmt.Append(nil, topic, partition, time.Now().UnixNano())
		return &kgo.Record{Topic: topic, Partition: int32(partition), Key: key, Value: make([]byte, valueBytes)}
	}
	for partition := range partitions {
		producer := c.kafka()
		l.repeat(ctx, client{"append", anyNode}, 200*time.Millisecond, func(ctx context.Context) error {
			sent, err := producer.ProduceSync(ctx, record("records", partition)).First()
			if err == nil {
				l.acknowledged.Store(string(sent.Key), true)
			}
			return err
		})
	}
	var producer *kgo.Client
	l.repeat(ctx, client{"transaction", anyNode}, time.Second, func(ctx context.Context) error {
		own := producer
		if producer = nil; own == nil {
			own = c.kafka(kgo.TransactionalID("producer"), kgo.ProducerLinger(20*time.Millisecond))
		}
		records := []*kgo.Record{record("transactions", 0), record("transactions", 1), record("transactions", 2)}
		err := errors.Join(own.BeginTransaction(), own.ProduceSync(ctx, records...).FirstErr(), own.EndTransaction(ctx, kgo.TryCommit))
		if err != nil {
			own.Close()
			return err
		}
		for _, sent := range records {
			l.acknowledged.Store(string(sent.Key), true)
		}
		producer = own
		return nil
	})
	consumer := c.kafka(kgo.ConsumerGroup("group"), kgo.ConsumeTopics("records", "transactions"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	go func() {
		for {
			consumer.PollFetches(context.Background()).EachRecord(func(it *kgo.Record) { l.consumed.Store(string(it.Key), true) })
		}
	}()
	l.repeat(ctx, client{"offset commit", anyNode}, time.Second, consumer.CommitUncommittedOffsets)
}

// flood keeps 128 MB of records in flight, or of puts for etcd.
func flood(ctx context.Context, c *cluster) {
	value := make([]byte, 100_000)
	producers := []*kgo.Client{c.kafka(), c.kafka(), c.kafka(), c.kafka()}
	for number := range 1_280 {
		go func() {
			for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
				if isEtcd() {
					c.keys[c.victim].Put(ctx, "bulk", string(value))
				} else {
					producers[number%4].ProduceSync(ctx, &kgo.Record{Topic: "bulk", Partition: int32(number / 4 % bulkPartitions), Value: value})
				}
			}
		}()
	}
}

// finish waits for the last requests, and for the consumer, while the fault lasts.
func (l *clients) finish() (broken []string) {
	l.running.Wait()
	deadline := time.Now().Add(30 * time.Second)
	for key := range l.acknowledged.Range {
		for _, isRead := l.consumed.Load(key); !isRead; _, isRead = l.consumed.Load(key) {
			if time.Sleep(50 * time.Millisecond); time.Now().After(deadline) {
				return []string{fmt.Sprint("an acknowledged record was not consumed: ", key)}
			}
		}
	}
	return nil
}

func (l *clients) between(who client, from, to time.Time) []request {
	return slices.DeleteFunc(slices.Clone(l.requests[who]), func(it request) bool { return it.began.Before(from) || it.began.After(to) })
}

func (l *clients) failures(from, to time.Time, serves func(node int) bool) (failures []string, total int, slowest time.Duration) {
	for who := range l.requests {
		if !serves(who.node) {
			continue
		}
		requests := l.between(who, from, to)
		if len(requests) == 0 {
			requests = []request{{err: errors.New("it hangs")}}
		}
		for _, it := range requests {
			slowest = max(slowest, it.took)
			if total++; it.err != nil {
				failures = append(failures, fmt.Sprintf("%+v: %v", who, it.err))
			}
		}
	}
	return failures, total, slowest
}

func (l *clients) median(kind string, from, to time.Time, victim int) string {
	var times []time.Duration
	for who := range l.requests {
		for _, it := range l.between(who, from, to) {
			if who.kind == kind && who.node != victim && it.err == nil {
				times = append(times, it.took)
			}
		}
	}
	if slices.Sort(times); len(times) == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f", times[len(times)/2].Seconds()*1e3)
}
