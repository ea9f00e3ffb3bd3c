// Breaks each rule on the running cluster, to show that each check can fail.

package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"
	"time"

	"degraded/lab"
	"github.com/twmb/franz-go/pkg/kgo"
)

// They must stay referenced, or they would be closed.
var leaked []*tls.Conn

func (s *soak) sabotage() {
	// The status cannot name a crash that did not happen, and a frozen majority serves nobody.
	s.play(episode{victim: 1, fault: fault{name: "false crash", named: "node_unreachable", apply: func(*soak, episode) func() { return func() {} }}})
	s.play(episode{lasts: 12 * time.Second, fault: fault{name: "frozen majority", resume: afterCrash, apply: func(s *soak, _ episode) func() {
		ends := []func(){freeze(s, episode{victim: 1}), freeze(s, episode{victim: 2}), freeze(s, episode{victim: 3})}
		return func() { ends[0](); ends[1](); ends[2]() }
	}}})

	kafka, keys := s.primary.kafka(), s.primary.etcd()
	defer kafka.Close()
	defer keys.Close()
	for range 2 {
		lab.Check(kafka.ProduceSync(context.Background(), &kgo.Record{Topic: "results", Key: text(0)}).FirstErr())
	}
	s.primary.must("topic trim jobs --partition 0 --before 3")
	s.load.sabotageLevel7(kafka)

	for round := range 9 {
		for range 60 {
			leaked = append(leaked, lab.Must(tls.Dial("tcp", address(s.survivor), s.primary.tls())))
		}
		for number := range 20 {
			lab.Must(keys.Put(context.Background(), fmt.Sprint("/soak/ballast/", round, "/", number), strings.Repeat("x", 1<<20)))
		}
		lab.Shell("fallocate --length 200M %s", s.primary.file("data%d/ballast%d", s.survivor, round))
		s.samples = append(s.samples, s.measure())
	}
}

func (l *load) sabotageLevel7(kafka *kgo.Client) {
	// A cache answers a lookup with a record that has been replaced.
	client := l.cluster.http(address(1))
	defer client.close()
	var cached response
	until("a profile is found", func() bool {
		cached = l.profiles.lookUp(1, 0, client.send)
		return cached.status == http.StatusOK
	})
	until("the profile changes", func() bool {
		newer := l.profiles.lookUp(1, 0, client.send)
		return newer.status == http.StatusOK && newer.place() != cached.place()
	})
	l.profiles.lookUp(1, 0, func(request) response { return cached })

	// Two rivals leave out their condition.
	pair := l.rivals(l.accounts)
	defer pair.close()
	pair.race(request{method: http.MethodPut, path: keyPath("accounts", "unguarded")}, noOffset)

	// A writer with an outdated token leaves out its fence, in both partitions.
	writer := l.appender(l.invoices.history, false)
	defer writer.close()
	for partition := range fewPartitions {
		writer.submit(request{method: http.MethodPost, path: fmt.Sprint("/topics/invoices/records?partition=", partition)}, 0)
	}

	// A large batch appears a second time.
	copied := &kgo.Record{Topic: "large", Key: text(0), Value: largeValue(place{})}
	lab.Check(kafka.ProduceSync(context.Background(), copied).FirstErr())
}
