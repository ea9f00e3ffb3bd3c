// Writes to every partition of the topic "load" with franz-go, and to keys with etcd's client, and reads the topic.
//
//	load SERVERS ZONE PARTITIONS
//
// It prints `wrote TARGET VALUE OFFSET TIME` for each acknowledgement and `read TARGET VALUE OFFSET TIME` for each record.
// Timeouts are short, so that the cluster's recovery is measured rather than the clients' patience.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	etcd "go.etcd.io/etcd/client/v3"
)

const pause, timeout = 40 * time.Millisecond, 300 * time.Millisecond

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func report(event string, target any, value string, offset int64) {
	fmt.Println(event, target, value, offset, time.Now().UnixMilli())
}

func main() {
	servers, zone := strings.Split(os.Args[1], ","), os.Args[2]
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	repeat := func(target any, write func(value string) (int64, error)) {
		for number := 0; ctx.Err() == nil; number++ {
			value := fmt.Sprint(zone, "-", number)
			if offset, err := write(value); err == nil {
				report("wrote", target, value, offset)
			}
			time.Sleep(pause)
		}
	}

	keys := must(etcd.New(etcd.Config{Endpoints: servers}))
	go repeat("keys", func(value string) (int64, error) {
		limited, cancel := context.WithTimeout(ctx, 2*timeout)
		defer cancel()
		response, err := keys.Put(limited, value, "")
		if err != nil {
			return 0, err
		}
		return response.Header.Revision, nil
	})

	kafka := must(kgo.NewClient(
		kgo.SeedBrokers(servers...), kgo.Rack(zone), kgo.ConsumeTopics("load"), kgo.FetchMaxWait(timeout),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DialTimeout(timeout), kgo.ProduceRequestTimeout(timeout),
		kgo.RequestTimeoutOverhead(timeout), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return pause }),
	))
	for partition := range int32(must(strconv.Atoi(os.Args[3]))) {
		go repeat(partition, func(value string) (int64, error) {
			record := &kgo.Record{Topic: "load", Partition: partition, Value: []byte(value)}
			err := kafka.ProduceSync(ctx, record).FirstErr()
			return record.Offset, err
		})
	}
	for ctx.Err() == nil {
		kafka.PollFetches(ctx).EachRecord(func(record *kgo.Record) {
			report("read", record.Partition, string(record.Value), record.Offset)
		})
	}
}
