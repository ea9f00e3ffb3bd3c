// The applications that use etcd's protocol, with its own client.

package main

import (
	"context"
	"time"

	"degraded/lab"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const (
	counterKey   = "/soak/counter"
	leaseSeconds = 10
)

func (c *cluster) etcd() (client *etcd.Client) {
	config := etcd.Config{Endpoints: c.servers(), TLS: c.tls(), Username: "app", Password: password, Logger: zap.NewNop(),
		DialTimeout: requestTimeout, DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: requestTimeout}
	until("a login", func() bool {
		var err error
		client, err = etcd.New(config)
		return err == nil
	})
	return client
}

func briefly[T any](do func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(etcd.WithRequireLeader(context.Background()), requestTimeout)
	defer cancel()
	return do(ctx)
}

// retried is for requests that may be repeated. The client sends each attempt to its next node.
func retried[T any](do func(context.Context) (T, error)) (result T, err error) {
	for range 3 {
		if result, err = briefly(do); err == nil {
			break
		}
	}
	return result, err
}

func readCounter(client *etcd.Client) (int64, error) {
	read, err := retried(func(ctx context.Context) (*etcd.GetResponse, error) { return client.Get(ctx, counterKey) })
	if err != nil || len(read.Kvs) == 0 {
		return 0, err
	}
	return number(read.Kvs[0].Value), nil
}

// count increments a counter under a lock. Only the lock keeps two clients from writing the same value.
func (l *load) count() {
	client := l.cluster.etcd()
	defer client.Close()
	for ; l.writing.Err() == nil; time.Sleep(100 * time.Millisecond) {
		lease, err := briefly(func(ctx context.Context) (*etcd.LeaseGrantResponse, error) { return client.Grant(ctx, leaseSeconds) })
		if err != nil {
			continue
		}
		session := lab.Must(concurrency.NewSession(client, concurrency.WithLease(lease.ID), concurrency.WithTTL(leaseSeconds)))
		for mutex := concurrency.NewMutex(session, "/soak/lock"); l.writing.Err() == nil && l.increment(client, mutex) == nil; {
			time.Sleep(100 * time.Millisecond)
		}
		session.Orphan()
		_, _ = retried(func(ctx context.Context) (*etcd.LeaseRevokeResponse, error) { return client.Revoke(ctx, lease.ID) }) // or it expires
	}
}

func (l *load) increment(client *etcd.Client, mutex *concurrency.Mutex) error {
	if _, err := retried(func(ctx context.Context) (any, error) { return nil, mutex.Lock(ctx) }); err != nil {
		return err
	}
	value, err := readCounter(client)
	if err != nil {
		return err
	}
	put, err := briefly(func(ctx context.Context) (*etcd.TxnResponse, error) {
		return client.Txn(ctx).If(mutex.IsOwner()).Then(etcd.OpPut(counterKey, string(text(value+1)))).Commit()
	})
	if err == nil && put.Succeeded {
		l.ledger.counted(value + 1)
		l.progress.made("lock")
	}
	_, err = retried(func(ctx context.Context) (any, error) { return nil, mutex.Unlock(ctx) })
	return err
}

// watch must see every value of the counter once, in order.
func (l *load) watch() {
	client, revision := l.cluster.etcd(), int64(1)
	defer client.Close()
	for ; l.reading.Err() == nil; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithCancel(etcd.WithRequireLeader(l.reading))
		for response := range client.Watch(ctx, counterKey, etcd.WithRev(revision)) {
			if response.CompactRevision != 0 {
				fail("lost", "the watch needs revision %d, but history begins at %d", revision, response.CompactRevision)
				revision = response.CompactRevision
			}
			for _, event := range response.Events {
				l.ledger.watched(number(event.Kv.Value))
				l.progress.made("watch")
				revision = event.Kv.ModRevision + 1
			}
		}
		cancel()
	}
}

// lead keeps one lease for as long as it can.
func (l *load) lead() {
	client := l.cluster.etcd()
	defer client.Close()
	for ; l.reading.Err() == nil; time.Sleep(100 * time.Millisecond) {
		lease, err := briefly(func(ctx context.Context) (*etcd.LeaseGrantResponse, error) { return client.Grant(ctx, leaseSeconds) })
		if err != nil {
			continue
		}
		for range lab.Must(client.KeepAlive(context.WithoutCancel(l.reading), lease.ID)) {
			if l.reading.Err() != nil {
				return
			}
		}
		l.lostLeases.Add(1)
		say("  a lease is lost")
	}
}
