// The load of `balsa-compare --study keys`: load SERVERS JOB KEYS VALUE_BYTES. It sends to the leader, and prints JSON.
package main

import (
	"context"
	cryptorand "crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

var (
	ctx              = context.Background()
	kv               pb.KVClient
	keys, valueBytes int
	noise            = make([]byte, 4<<20)

	mutex  sync.Mutex
	result struct {
		Requests, Failures int
		Seconds, Longest   float64
		Error              string
	}
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connectToLeader(servers []string) pb.KVClient {
	for range 300 {
		for _, server := range servers {
			connection := must(grpc.NewClient(server, grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30))))
			status, err := pb.NewMaintenanceClient(connection).Status(ctx, &pb.StatusRequest{})
			if err == nil && status.Leader == status.Header.MemberId {
				return pb.NewKVClient(connection)
			}
			connection.Close()
		}
		time.Sleep(100 * time.Millisecond)
	}
	log.Fatal("no leader")
	return nil
}

func key(number int) []byte {
	return fmt.Appendf(nil, "/registry/bench/%08d", number)
}

func putOf(key []byte) *pb.PutRequest {
	return &pb.PutRequest{Key: key, Value: noise[rand.N(len(noise)-valueBytes):][:valueBytes]}
}

// Repeats a request until it succeeds. Its latency includes the failed attempts.
func send[Q, R any](call func(context.Context, Q, ...grpc.CallOption) (R, error), request Q) R {
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		response, err := call(ctx, request)
		mutex.Lock()
		if err == nil {
			result.Requests++
			result.Longest = max(result.Longest, time.Since(began).Seconds())
		} else {
			result.Failures++
			result.Error = err.Error()
		}
		mutex.Unlock()
		if err == nil || time.Since(began) > 30*time.Second {
			return must(response, err)
		}
	}
}

// Calls step with 0, 1, 2 and so on, until it returns false.
func inFlight(count int, step func(int) bool) {
	var next atomic.Int64
	var workers sync.WaitGroup
	for range count {
		workers.Go(func() {
			for step(int(next.Add(1) - 1)) {
			}
		})
	}
	workers.Wait()
}

func untilInputCloses(count int, step func()) {
	var isClosed atomic.Bool
	go func() {
		io.Copy(io.Discard, os.Stdin)
		isClosed.Store(true)
	}()
	inFlight(count, func(int) bool {
		step()
		return !isClosed.Load()
	})
}

// Puts every stride-th key, in the largest transactions that both systems accept.
func fill(stride int) {
	span := stride * min(128, max(1, (1<<20)/valueBytes))
	inFlight(16, func(number int) bool {
		request := &pb.TxnRequest{}
		for at := number * span; at < min((number+1)*span, keys); at += stride {
			request.Success = append(request.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: putOf(key(at))}})
		}
		return len(request.Success) > 0 && send(kv.Txn, request).Succeeded
	})
}

func compact() {
	revision := send(kv.Range, &pb.RangeRequest{Key: key(0)}).Header.Revision
	_, err := kv.Compact(ctx, &pb.CompactionRequest{Revision: revision, Physical: true})
	if err != nil && rpctypes.Error(err) != rpctypes.ErrCompacted {
		log.Fatal(err)
	}
}

// Lists as Kubernetes does: all pages are read at the revision of the first.
func list() {
	request, count := &pb.RangeRequest{Key: key(0), RangeEnd: key(keys), Limit: 500}, 0
	for hasMore := true; hasMore; {
		page := send(kv.Range, request)
		if request.Revision == 0 {
			request.Revision = page.Header.Revision
		}
		count, hasMore = count+len(page.Kvs), page.More
		request.Key = append(page.Kvs[len(page.Kvs)-1].Key, 0)
	}
	if count != keys {
		log.Fatalf("listed %d of %d keys", count, keys)
	}
}

func main() {
	keys, valueBytes = must(strconv.Atoi(os.Args[3])), must(strconv.Atoi(os.Args[4]))
	cryptorand.Read(noise)
	kv = connectToLeader(strings.Split(os.Args[1], ","))
	fmt.Println("ready")
	began := time.Now()
	switch job := os.Args[2]; job {
	case "fill":
		fill(1)
	case "history":
		fill(32)
	case "compact":
		compact()
	case "list":
		list()
	case "puts":
		untilInputCloses(64, func() { send(kv.Put, putOf(key(rand.N(keys)))) })
	case "churn":
		untilInputCloses(4, func() { send(kv.Put, putOf([]byte("/churn"))) })
	case "probe":
		untilInputCloses(1, func() {
			send(kv.Put, putOf([]byte("/probe")))
			time.Sleep(10 * time.Millisecond)
		})
	default:
		log.Fatalf("unknown job %q", job)
	}
	result.Seconds = time.Since(began).Seconds()
	json.NewEncoder(os.Stdout).Encode(result)
}
