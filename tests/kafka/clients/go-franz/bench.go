// The load of `balsa-compare --study transactions`.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	benchTopic       = "bench"
	benchPartitions  = 3
	benchRecords     = 10
	benchRecordBytes = 100
	// Kafka asks for a retry while it writes markers. The default of 250 ms would measure the client instead.
	benchBackoff = 10 * time.Millisecond
)

// sample describes one committed transaction, in seconds.
type sample struct {
	At     float64 `json:"at"`      // since the load began
	Commit float64 `json:"commit"`  // the flush and EndTxn, as in Java's commitTransaction
	EndTxn float64 `json:"end_txn"` // that request alone
}

// bench takes PRODUCERS DURATION, and prints all samples as JSON.
func bench(servers []string, arguments []string) {
	producers, err := strconv.Atoi(arguments[0])
	check(err)
	duration, err := time.ParseDuration(arguments[1])
	check(err)
	createBenchTopic(servers, benchPartitions)
	var all sync.WaitGroup
	clients := make([]*kgo.Client, producers)
	for at := range clients {
		// The flush ends the linger, so each partition gets one batch.
		clients[at], err = connect(servers, kgo.TransactionalID(fmt.Sprint("bench-", at)), kgo.ProducerLinger(time.Second),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()),
			kgo.UnknownTopicRetries(-1), kgo.MetadataMinAge(benchBackoff), kgo.ConcurrentTransactionsBackoff(benchBackoff),
			kgo.RetryBackoffFn(func(int) time.Duration { return benchBackoff }), kgo.RequestRetries(10_000))
		check(err)
		defer clients[at].Close()
		all.Go(func() { commitOne(clients[at], time.Now()) })
	}
	all.Wait()
	samples, began := make([][]sample, producers), time.Now()
	for at, client := range clients {
		all.Go(func() {
			for time.Since(began) < duration {
				samples[at] = append(samples[at], commitOne(client, began))
			}
		})
	}
	all.Wait()
	check(json.NewEncoder(os.Stdout).Encode(samples))
}

func commitOne(client *kgo.Client, began time.Time) sample {
	always, value := context.Background(), make([]byte, benchRecordBytes)
	rand.Read(value)
	check(client.BeginTransaction())
	for number := range int32(benchRecords) {
		record := &kgo.Record{Topic: benchTopic, Partition: number % benchPartitions, Value: value}
		client.Produce(always, record, func(_ *kgo.Record, err error) { check(err) })
	}
	buffered := time.Now()
	check(client.Flush(always))
	flushed := time.Now()
	check(client.EndTransaction(always, kgo.TryCommit))
	return sample{time.Since(began).Seconds(), time.Since(buffered).Seconds(), time.Since(flushed).Seconds()}
}

// createBenchTopic retries until all three nodes have started.
func createBenchTopic(servers []string, partitions int32) {
	client, err := connect(servers)
	check(err)
	defer client.Close()
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: benchTopic, NumPartitions: partitions, ReplicationFactor: 3}}
	for deadline := time.Now().Add(90 * time.Second); time.Now().Before(deadline); time.Sleep(200 * time.Millisecond) {
		var cluster *kmsg.MetadataResponse
		if cluster, err = kmsg.NewPtrMetadataRequest().RequestWith(context.Background(), client); err != nil || len(cluster.Brokers) < 3 {
			continue
		}
		var response *kmsg.CreateTopicsResponse
		if response, err = request.RequestWith(context.Background(), client); err == nil {
			err = kerr.ErrorForCode(response.Topics[0].ErrorCode)
		}
		if err == nil || err == kerr.TopicAlreadyExists {
			return
		}
	}
	check(fmt.Errorf("cannot create the topic on three nodes: %v", err))
}
