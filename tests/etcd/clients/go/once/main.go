// Writes new keys with short deadlines until its standard input ends, each key by one call: once SERVERS
//
// It prints "ok" or "failed" for each call. At the end it prints "twice KEY" for each key with more than one version,
// and "lost KEY" for each acknowledged key that is missing.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

func connect(endpoints []string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func write(running context.Context, endpoints []string, prefix string, acknowledged *sync.Map) {
	client, pace := connect(endpoints), time.Tick(20*time.Millisecond)
	for number := 0; running.Err() == nil; number++ {
		<-pace
		key := fmt.Sprint(prefix, number)
		call, cancel := context.WithTimeout(context.Background(), time.Duration(30+number%8*20)*time.Millisecond)
		var err error
		if number%2 == 0 {
			_, err = client.Put(call, key, "")
		} else {
			_, err = client.Txn(call).Then(clientv3.OpPut(key, "")).Commit()
		}
		cancel()
		if err != nil {
			fmt.Println("failed")
			continue
		}
		acknowledged.Store(key, true)
		fmt.Println("ok")
	}
}

func main() {
	servers := strings.Split(os.Args[1], ",")
	running, stop := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	var acknowledged sync.Map
	// The client resends without a pause only if it has several endpoints. One server named twice counts as two.
	for at, server := range servers {
		for kind, endpoints := range [][]string{servers, {server, "http://" + server}} {
			writers.Go(func() { write(running, endpoints, fmt.Sprintf("/once/%d/%d/", at, kind), &acknowledged) })
		}
	}
	io.Copy(io.Discard, os.Stdin)
	stop()
	writers.Wait()

	call, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	found, err := connect(servers).Get(call, "/once/", clientv3.WithPrefix())
	if err != nil {
		log.Fatal(err)
	}
	for _, key := range found.Kvs {
		acknowledged.Delete(string(key.Key))
		if key.Version > 1 {
			fmt.Println("twice", string(key.Key))
		}
	}
	for key := range acknowledged.Range {
		fmt.Println("lost", key)
	}
}
