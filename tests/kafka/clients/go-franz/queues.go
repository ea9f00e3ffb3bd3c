// The worker of `queues/run`, and the load of `balsa-compare --study queues`.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type shareClient struct {
	*kgo.Client
	outcomes sync.Map // by partition: whether all acknowledgements since the last flush succeeded
}

func connectShare(servers []string, group, topic string, options ...kgo.Opt) *shareClient {
	share := &shareClient{}
	note := func(_ *kgo.Client, results kgo.ShareAckResults) {
		for _, result := range results {
			if result.Err != nil {
				fmt.Fprintln(os.Stderr, "cannot acknowledge:", result.Err)
				share.outcomes.Store(result.Partition, false)
			}
			share.outcomes.LoadOrStore(result.Partition, true)
		}
	}
	client, err := connect(servers, append(options, kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.ShareAckCallback(note),
		kgo.MetadataMinAge(100*time.Millisecond))...)
	check(err)
	share.Client = client
	return share
}

// flush accepts the polled records that have no acknowledgement yet, and returns the partitions that confirmed.
func (share *shareClient) flush() (confirmed []int32) {
	share.MarkAcks(kgo.AckAccept)
	check(share.FlushAcks(context.Background()))
	for partition, succeeded := range share.outcomes.Range {
		if succeeded.(bool) {
			confirmed = append(confirmed, partition.(int32))
		}
	}
	share.outcomes.Clear()
	return confirmed
}

// `queues/run` describes the values and the output.
func worker(servers []string, group, topic, name string) {
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	client := connectShare(servers, group, topic, kgo.ClientID(name), kgo.ShareMaxRecords(5), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil)))
	defer client.Close()
	for running.Err() == nil {
		records, work := client.PollFetches(running).Records(), 20*time.Millisecond
		for _, record := range records {
			fmt.Println(time.Now().UnixMicro(), "record", record.Partition, record.Offset, record.DeliveryCount(), string(record.Key))
			if string(record.Value) == name {
				work = time.Hour
			}
		}
		time.Sleep(work)
		fmt.Println(time.Now().UnixMicro(), "done")
		for _, record := range records {
			switch string(record.Value) {
			case "release":
				record.Ack(kgo.AckRelease)
			case "reject":
				record.Ack(kgo.AckReject)
			}
		}
		for _, partition := range client.flush() {
			fmt.Println(time.Now().UnixMicro(), "confirmed", partition)
		}
	}
}

type queueBench struct {
	servers                                  []string
	producer                                 *kgo.Client
	workers, partitions, records, batchBytes int
}

func (load *queueBench) produce(count int) {
	value := make([]byte, benchRecordBytes)
	rand.Read(value)
	for number := range count {
		record := &kgo.Record{Topic: benchTopic, Partition: int32(number % load.partitions), Value: value}
		load.producer.Produce(context.Background(), record, func(_ *kgo.Record, err error) { check(err) })
	}
	check(load.producer.Flush(context.Background()))
}

func (load *queueBench) newGroup(start string) string {
	group := rand.Text()
	request := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: &start}, {Name: "share.heartbeat.interval.ms", Value: kmsg.StringPtr("1000")},
		},
	}}}
	response, err := request.RequestWith(context.Background(), load.producer)
	check(err)
	check(kerr.ErrorForCode(response.Resources[0].ErrorCode))
	return group
}

// start returns once every worker of a new group has had an accept confirmed. Until then they work slowly.
func (load *queueBench) start(from string, size int32) (accepted []atomic.Int64, stop func()) {
	running, cancel := context.WithCancel(context.Background())
	group, accepted := load.newGroup(from), make([]atomic.Int64, load.partitions)
	var all sync.WaitGroup
	var waiting atomic.Int64
	waiting.Store(int64(load.workers))
	for range load.workers {
		var options []kgo.Opt
		if size > 0 {
			options = append(options, kgo.ShareMaxRecords(size), kgo.ShareMaxRecordsStrict())
		}
		client, ready := connectShare(load.servers, group, benchTopic, options...), sync.OnceFunc(func() { waiting.Add(-1) })
		all.Go(func() {
			defer client.Close()
			for running.Err() == nil {
				fetches := client.PollFetches(running)
				confirmed := client.flush()
				fetches.EachPartition(func(one kgo.FetchTopicPartition) {
					if slices.Contains(confirmed, one.Partition) {
						accepted[one.Partition].Add(int64(len(one.Records)))
						ready()
					}
				})
				if waiting.Load() > 0 {
					time.Sleep(200 * time.Millisecond)
				}
			}
		})
	}
	for deadline := time.Now().Add(90 * time.Second); waiting.Load() > 0; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			check(fmt.Errorf("%d workers get no records", waiting.Load()))
		}
		if from == "latest" {
			load.produce(load.workers)
		}
	}
	time.Sleep(200 * time.Millisecond)
	return accepted, func() { cancel(); all.Wait() }
}

// drain returns confirmed accepts per second. It stops before a partition is empty, so that no fetch waits for a producer.
func (load *queueBench) drain(size int32, seconds float64) float64 {
	accepted, stop := load.start("earliest", size)
	defer stop()
	progress := func() (total int64, isDrained bool) {
		for partition := range accepted {
			count := accepted[partition].Load()
			total, isDrained = total+count, isDrained || count > int64(load.records/load.partitions*95/100)
		}
		return total, isDrained
	}
	before, isDrained := progress()
	if isDrained {
		check(fmt.Errorf("a partition was drained while the workers joined: raise --records"))
	}
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		if total, isDrained := progress(); isDrained || time.Since(began).Seconds() >= seconds {
			return float64(total-before) / time.Since(began).Seconds()
		}
	}
}

// benchQueues answers each line of its input with a number. The lines are `fill WORKERS PARTITIONS RECORDS BATCH-BYTES`,
// `drain FETCH-SIZE SECONDS`, where size 0 is the default, and `idle`, which leaves workers polling an empty queue.
func benchQueues(servers []string) {
	load := queueBench{servers: servers}
	for {
		var command string
		var rate, seconds float64
		var size int32
		fmt.Scan(&command)
		switch command {
		case "fill":
			_, err := fmt.Scan(&load.workers, &load.partitions, &load.records, &load.batchBytes)
			check(err)
			createBenchTopic(servers, int32(load.partitions))
			load.producer, err = connect(servers, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.UnknownTopicRetries(-1),
				kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(int32(load.batchBytes)))
			check(err)
			load.produce(load.records)
		case "drain":
			_, err := fmt.Scan(&size, &seconds)
			check(err)
			rate = load.drain(size, seconds)
		case "idle":
			_, stop := load.start("latest", 1)
			defer stop()
		default:
			return
		}
		fmt.Println(rate)
	}
}
