// The member of `groups/run`, and the load of `balsa-compare --study groups`.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func eachPartition(act func(string, int32)) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		for topic, partitions := range topics {
			for _, partition := range partitions {
				act(topic, partition)
			}
		}
	}
}

// `groups/run` describes the modes and the output.
func member(servers []string, group, pattern, name, mode string) {
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	report := func(event string) func(context.Context, *kgo.Client, map[string][]int32) {
		return eachPartition(func(topic string, partition int32) { fmt.Println(time.Now().UnixMicro(), event, topic, partition) })
	}
	options := []kgo.Opt{kgo.ConsumerGroup(group), kgo.ClientID(name), kgo.ConsumeTopics(pattern), kgo.ConsumeRegex(),
		kgo.MetadataMaxAge(time.Second), kgo.MetadataMinAge(100 * time.Millisecond), kgo.FetchMaxWait(500 * time.Millisecond),
		kgo.AutoCommitInterval(500 * time.Millisecond), kgo.BlockRebalanceOnPoll(),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil)),
		kgo.OnPartitionsAssigned(report("assigned")), kgo.OnPartitionsLost(report("lost")),
		kgo.OnPartitionsRevoked(func(always context.Context, client *kgo.Client, topics map[string][]int32) {
			if err := client.CommitUncommittedOffsets(always); err != nil {
				fmt.Fprintln(os.Stderr, "cannot commit:", err)
			}
			report("revoked")(always, client, topics)
		})}
	switch mode {
	case "classic":
		options = append(options, kgo.Balancers(kgo.RangeBalancer()), kgo.HeartbeatInterval(500*time.Millisecond))
	case "static":
		options = append(options, kgo.ServerSideBalancer(), kgo.InstanceID("go-franz"))
	default:
		options = append(options, kgo.ServerSideBalancer())
	}
	client, err := connect(servers, options...)
	check(err)
	fmt.Println("started")
	for running.Err() == nil {
		client.PollFetches(running).EachRecord(func(record *kgo.Record) {
			fmt.Println(time.Now().UnixMicro(), "record", record.Topic, record.Partition, record.Offset, string(record.Value))
		})
		client.AllowRebalance()
	}
	client.Close()
}

const (
	benchGroup     = "bench"
	benchHeartbeat = 5 * time.Second // the default of both servers
	benchRecordGap = 5 * time.Millisecond
	benchWindow    = 2 * time.Second
)

// observed is what the members have seen. Its maps are by partition.
type observed struct {
	sync.Mutex
	held         []int // the number of partitions, by member
	lastAssigned time.Time
	revoked      map[int32]time.Time
	delays       map[int32]time.Duration
	handover     time.Duration
}

func (seen *observed) locked(act func()) {
	seen.Lock()
	defer seen.Unlock()
	act()
}

func (seen *observed) addMember(servers []string) {
	number := len(seen.held)
	seen.locked(func() { seen.held = append(seen.held, 0) })
	assigned := eachPartition(func(_ string, partition int32) {
		seen.locked(func() {
			seen.held[number]++
			seen.lastAssigned = time.Now()
			if since, moved := seen.revoked[partition]; moved {
				seen.handover = max(seen.handover, time.Since(since))
			}
		})
	})
	revoked := eachPartition(func(_ string, partition int32) {
		seen.locked(func() {
			seen.held[number]--
			seen.revoked[partition] = time.Now()
		})
	})
	client, err := connect(servers, kgo.ConsumerGroup(benchGroup), kgo.ConsumeTopics(benchTopic), kgo.ServerSideBalancer(),
		kgo.OnPartitionsAssigned(assigned), kgo.OnPartitionsRevoked(revoked), kgo.OnPartitionsLost(revoked))
	check(err)
	go func() {
		for {
			client.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) {
				seen.locked(func() {
					seen.delays[record.Partition] = max(seen.delays[record.Partition], time.Since(record.Timestamp))
				})
			})
		}
	}()
}

// settle waits until the partitions are spread evenly, and each has delivered a record.
func (seen *observed) settle(partitions int) {
	for deadline, settled := time.Now().Add(90*time.Second), false; !settled; time.Sleep(20 * time.Millisecond) {
		seen.locked(func() {
			total := 0
			for _, count := range seen.held {
				total += count
			}
			settled = total == partitions && slices.Max(seen.held)-slices.Min(seen.held) <= 1 && len(seen.delays) == partitions
			if time.Now().After(deadline) {
				check(fmt.Errorf("the group does not settle: %d partitions deliver, and the members have %v", len(seen.delays), seen.held))
			}
		})
	}
}

// measure returns the effects of a change, in seconds.
func (seen *observed) measure(partitions int, change func()) map[string]float64 {
	seen.locked(func() { clear(seen.revoked); clear(seen.delays); seen.handover = 0 })
	began, delay := time.Now(), time.Duration(0)
	change()
	seen.settle(partitions)
	// The random part keeps joins out of step with the heartbeats.
	time.Sleep(benchWindow/2 + rand.N(benchWindow))
	seen.Lock()
	defer seen.Unlock()
	for partition, its := range seen.delays {
		if _, moved := seen.revoked[partition]; !moved {
			delay = max(delay, its)
		}
	}
	return map[string]float64{"join": seen.lastAssigned.Sub(began).Seconds(), "handover": seen.handover.Seconds(), "delay": delay.Seconds()}
}

// benchGroups takes MEMBERS PARTITIONS JOINS, and prints JSON: a sample without a join, then one for each join. The group
// then stays idle until standard input closes.
func benchGroups(servers []string, arguments []string) {
	argument := func(at int) int {
		number, err := strconv.Atoi(arguments[at])
		check(err)
		return number
	}
	members, partitions, joins := argument(0), argument(1), argument(2)
	createBenchTopic(servers, int32(partitions))
	producer, err := connect(servers, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.UnknownTopicRetries(-1))
	check(err)
	always, ticker := context.Background(), time.NewTicker(benchRecordGap)
	go func() {
		for number := 0; ; number++ {
			<-ticker.C
			record := &kgo.Record{Topic: benchTopic, Partition: int32(number % partitions), Value: make([]byte, benchRecordBytes)}
			producer.Produce(always, record, func(_ *kgo.Record, err error) { check(err) })
		}
	}()
	seen := &observed{revoked: map[int32]time.Time{}, delays: map[int32]time.Duration{}}
	// The first member waits for the coordinator. The others spread their heartbeats over the interval.
	seen.addMember(servers)
	seen.settle(partitions)
	for range members - 1 {
		seen.addMember(servers)
		time.Sleep(benchHeartbeat / time.Duration(members))
	}
	seen.settle(partitions)
	describe := kmsg.ConsumerGroupDescribeRequest{Groups: []string{benchGroup}}
	described, err := describe.RequestWith(always, producer)
	if err == nil {
		err = kerr.ErrorForCode(described.Groups[0].ErrorCode)
	}
	if err != nil {
		check(fmt.Errorf("the group does not use the consumer protocol: %w", err))
	}
	time.Sleep(2 * benchHeartbeat) // the members catch up
	samples := []map[string]float64{seen.measure(partitions, func() {})}
	for range joins {
		samples = append(samples, seen.measure(partitions, func() { seen.addMember(servers) }))
	}
	ticker.Stop()
	check(json.NewEncoder(os.Stdout).Encode(samples))
	io.Copy(io.Discard, os.Stdin)
}
