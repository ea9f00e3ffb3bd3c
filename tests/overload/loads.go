package main

// What each kind of client does. Every client has its own connection to node 1.

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"
)

// A client runs until its context is done, and reports the bytes that it transfers.
type client func(ctx context.Context, number int, count func(int) bool) error

type load struct {
	name    string
	clients []int
	run     client
}

const keyCount, valueBytes = 8_000, 1_000

var (
	crowd   = []int{3, 30, 300}
	allKeys = field(1, "k/") + field(2, "k0")
	loads   = []load{
		{"none", []int{0}, nil},
		{"consumers", crowd, consume},
		{"subscriptions", crowd, subscribe},
		{"watchers", crowd, watch},
		{"ranges", crowd, list},
		{"puts", crowd, put},
		{"large-values", []int{2_800}, watchLargeValue},
		{"producers", crowd, flood},
		{"frozen-consumers", []int{40}, freezeConsumer},
		{"frozen-subscriptions", []int{400}, freezeSubscription},
		{"frozen-ranges", []int{60}, freezeRange},
		{"leaked-connections", []int{descriptors}, leak},
		{"tls-storm", []int{2_000}, reconnect},
		{"large-schema", []int{8}, validate},
		{"many-topics", []int{1}, createTopics},
		{"leases", []int{100}, grantLeases},
		{"one-shot-producers", []int{256}, produceOnce},
	}
	// The partitions that node 1 leads, by topic.
	led = map[string][]int32{}
	// One for each of those in the topic bulk.
	fullBatches [][]byte
)

func prepare() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	connection, keys := dial(ctx), dialGRPC(ctx)
	for _, topic := range []string{"backlog --partitions 36", "bulk --partitions 36 --retention-bytes 50MB", "small --partitions 3", "ids --partitions 3"} {
		must(balsa("topic create " + topic))
	}
	for key := range keyCount {
		check(keys.call("/etcdserverpb.KV/Put", field(1, fmt.Sprint("k/", key))+field(2, strings.Repeat("v", valueBytes)), nil))
	}
	for _, partition := range status().Partitions {
		if partition.Leader == 1 {
			led[partition.Topic] = append(led[partition.Topic], partition.Partition)
		}
	}
	for _, partition := range led["backlog"] {
		for range 100 {
			must(connection.append(produce("setup", "backlog", partition, 100_000, -1)))
		}
	}
	for _, partition := range led["bulk"] {
		fullBatches = append(fullBatches, produce("producer", "bulk", partition, 1_000_000, -1))
	}
	codes := `{"const": 0}`
	for code := 1; code < 2_000; code++ {
		codes += fmt.Sprintf(`, {"const": %d}`, code)
	}
	check(os.WriteFile("codes.json", []byte(`{"type": "object", "properties": {"code": {"oneOf": [`+codes+`]}}}`), 0o600))
	must(balsa("schema register codes codes.json"))
	must(balsa("kv quota 32MiB"))
}

func partitionOf(topic string, number int) int32 { return led[topic][number%len(led[topic])] }

func consume(ctx context.Context, number int, count func(int) bool) error {
	for connection := dial(ctx); ; number++ {
		size, err := connection.ask(fetch("consumer", "backlog", led["backlog"], int64(number%8*10)))
		if err != nil {
			return err
		}
		count(size)
	}
}

func subscription(number int) string {
	return field(1, "backlog") + field(2, int(partitionOf("backlog", number))) + field(3, 0)
}

func subscribe(ctx context.Context, number int, count func(int) bool) (err error) {
	for connection := dialGRPC(ctx); err == nil; {
		err = connection.call("/balsa.v1.Log/Read", subscription(number), count)
	}
	return err
}

// watch catches up from the first revision, again and again.
func watch(ctx context.Context, _ int, count func(int) bool) (err error) {
	for connection := dialGRPC(ctx); err == nil; {
		left := keyCount * valueBytes
		err = connection.call("/etcdserverpb.Watch/Watch", field(1, allKeys+field(3, 1)), func(size int) bool {
			left -= size
			return count(size) && left > 0
		})
	}
	return err
}

func list(ctx context.Context, _ int, count func(int) bool) (err error) {
	for connection := dialGRPC(ctx); err == nil; {
		err = connection.call("/etcdserverpb.KV/Range", allKeys, count)
	}
	return err
}

func put(ctx context.Context, number int, count func(int) bool) (err error) {
	request := field(1, fmt.Sprint("k/", number)) + field(2, strings.Repeat("v", valueBytes))
	for connection := dialGRPC(ctx); err == nil; count(valueBytes) {
		err = connection.call("/etcdserverpb.KV/Put", request, nil)
	}
	return err
}

// watchLargeValue has the first client change a value of 1 MB every five seconds, which all others watch.
func watchLargeValue(ctx context.Context, number int, count func(int) bool) (err error) {
	connection := dialGRPC(ctx)
	if number > 0 {
		return connection.call("/etcdserverpb.Watch/Watch", field(1, field(1, "large")), count)
	}
	for ; err == nil; count(1e6) {
		time.Sleep(5 * time.Second)
		err = connection.call("/etcdserverpb.KV/Put", field(1, "large")+field(2, strings.Repeat("v", 1e6)), nil)
	}
	return err
}

func flood(ctx context.Context, number int, count func(int) bool) error {
	for connection := dial(ctx); ; number++ {
		batch := fullBatches[number%len(fullBatches)]
		if _, err := connection.append(batch); err != nil {
			return err
		}
		count(len(batch))
	}
}

func freezeConsumer(ctx context.Context, number int, _ func(int) bool) error {
	time.Sleep(time.Duration(number) * 30 * time.Millisecond) // so that each gets a full response
	_, err := dial(ctx).Write(fetch("frozen", "backlog", led["backlog"], 0))
	return err
}

func freezeSubscription(ctx context.Context, number int, _ func(int) bool) error {
	_, err := dialGRPC(ctx).open("/balsa.v1.Log/Read", subscription(number))
	return err
}

func freezeRange(ctx context.Context, _ int, _ func(int) bool) error {
	_, err := dialGRPC(ctx).open("/etcdserverpb.KV/Range", allKeys)
	return err
}

func leak(ctx context.Context, _ int, _ func(int) bool) error {
	_, err := dial(ctx).ask(request("leak", 18, 0))
	return err
}

// reconnect is a distant client, whose handshake takes 300 ms.
func reconnect(ctx context.Context, _ int, _ func(int) bool) error {
	connection := dial(ctx)
	delay := func(tls.ConnectionState) error { time.Sleep(300 * time.Millisecond); return nil }
	connection.Conn = tls.Client(connection.Conn, &tls.Config{InsecureSkipVerify: true, VerifyConnection: delay})
	_, err := connection.ask(request("storm", 18, 0))
	return err
}

func validate(ctx context.Context, _ int, _ func(int) bool) (err error) {
	for err == nil {
		err = post(ctx, "/topics/bulk/records?format=lines&schema=codes", strings.Repeat(`{"code": 7}`, 10_000))
	}
	return err
}

func post(ctx context.Context, path, body string) error {
	call := must(http.NewRequestWithContext(ctx, "POST", "http://"+address(1)+path, strings.NewReader(body)))
	call.Header.Set("content-type", "application/json")
	response, err := http.DefaultClient.Do(call)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	// Only a response that was read leaves its connection open.
	if text := must(io.ReadAll(response.Body)); response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s", text)
	}
	return nil
}

func createTopics(ctx context.Context, _ int, _ func(int) bool) error {
	fields := []any{int32(700)}
	for topic := range 700 {
		fields = append(fields, fmt.Sprint("many-", topic), int32(1), int16(3), int32(0), int32(0))
	}
	_, err := dial(ctx).ask(request("admin", 19, 2, append(fields, int32(60_000), false)...))
	return err
}

func grantLeases(ctx context.Context, _ int, _ func(int) bool) (err error) {
	connection := dialGRPC(ctx)
	for lease := 0; lease < 660 && err == nil; lease++ {
		err = connection.call("/etcdserverpb.Lease/LeaseGrant", field(1, 3_600), nil)
	}
	return err
}

// produceOnce ends when the partition refuses it.
func produceOnce(ctx context.Context, _ int, _ func(int) bool) (err error) {
	for connection := dial(ctx); err == nil; {
		if _, err = connection.ask(request("one-shot", 22, 0, int16(-1), int32(0))); err == nil {
			_, err = connection.append(produce("one-shot", "ids", led["ids"][0], 1, int64(binary.BigEndian.Uint64(connection.buffer[10:]))))
		}
	}
	return err
}
