// Guards writes with a lock's fencing token, so that a holder that has lost the lock cannot write.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type holder struct {
	lease clientv3.LeaseID
	key   string
	token int64 // The fencing token, which is the create revision of the key.
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	endpoints := cmp.Or(os.Getenv("ETCD_ENDPOINTS"), "http://127.0.0.1:7400,http://127.0.0.1:7410,http://127.0.0.1:7420")
	etcd, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(endpoints, ","), DialTimeout: 30 * time.Second})
	if err != nil {
		return err
	}
	defer etcd.Close()

	return withLock(ctx, etcd, func(alice holder) error {
		if err := write(ctx, etcd, alice, "alice"); err != nil {
			return err
		}
		// As if Alice had stalled until her lease expired.
		if _, err := etcd.Revoke(ctx, alice.lease); err != nil {
			return err
		}
		return withLock(ctx, etcd, func(bob holder) error {
			if err := write(ctx, etcd, bob, "bob"); err != nil {
				return err
			}
			return write(ctx, etcd, alice, "alice")
		})
	})
}

func withLock(ctx context.Context, etcd *clientv3.Client, work func(holder) error) error {
	session, err := concurrency.NewSession(etcd, concurrency.WithTTL(60)) // Keeps a lease alive.
	if err != nil {
		return err
	}
	defer session.Close() // Revokes the lease, which releases the lock.
	mutex := concurrency.NewMutex(session, "/locks/report")
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	response, err := etcd.Get(ctx, mutex.Key())
	if err != nil {
		return err
	}
	if len(response.Kvs) == 0 {
		return concurrency.ErrSessionExpired
	}
	return work(holder{lease: session.Lease(), key: mutex.Key(), token: response.Kvs[0].CreateRevision})
}

// write checks the token and writes in one transaction. After a separate check, the lock could still expire.
func write(ctx context.Context, etcd *clientv3.Client, lock holder, author string) error {
	response, err := etcd.Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(lock.key), "=", lock.token)).
		Then(clientv3.OpPut("/report/author", author)).
		Commit()
	if err != nil {
		return err
	}
	outcome := "refused"
	if response.Succeeded {
		outcome = "accepted"
	}
	fmt.Printf("%s writes with token %d: %s\n", author, lock.token, outcome)
	return nil
}
