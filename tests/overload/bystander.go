package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"
)

const lease = 7

// bystander is a small client with a lock, in a process of its own. For each line of its input, it prints its slowest
// request and its failures since the last one. Each put fails once the lease is lost.
func bystander(partition int32) {
	ctx, asked := context.Background(), make(chan bool)
	go func() {
		for input := bufio.NewScanner(os.Stdin); input.Scan(); {
			asked <- true
		}
		os.Exit(0)
	}()
	connection, keys, offset := dial(ctx), dialGRPC(ctx), int64(0)
	check(keys.call("/etcdserverpb.Lease/LeaseGrant", field(1, 10)+field(2, lease), nil))
	requests := []func() error{
		func() error { return post(ctx, "/topics/small/records", strings.Repeat("1", 20_000)) },
		func() (err error) {
			offset, err = connection.append(produce("bystander", "small", partition, 1_000, -1))
			return err
		},
		func() error {
			if size, err := connection.ask(fetch("bystander", "small", []int32{partition}, offset)); size < 1_000 {
				return fmt.Errorf("no record was fetched (%v)", err)
			}
			return nil
		},
		func() error { return keys.call("/etcdserverpb.Lease/LeaseKeepAlive", field(1, lease), nil) },
		func() error { return keys.call("/etcdserverpb.KV/Put", field(1, "lock")+field(3, lease), nil) },
	}
	for slowest, failures := time.Duration(0), 0; ; {
		for _, request := range requests {
			began := time.Now()
			if err := request(); err != nil {
				if failures++; failures == 1 {
					fmt.Fprintln(os.Stderr, "the bystander failed:", err)
				}
			}
			slowest = max(slowest, time.Since(began))
		}
		select {
		case <-asked:
			fmt.Println(slowest.Milliseconds(), failures)
			slowest, failures = 0, 0
		case <-time.After(100 * time.Millisecond):
		}
	}
}
