// An episode is a fault, an operator's action, or both, followed by the cluster's recovery.

package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"time"

	"degraded/lab"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// An election takes up to 2 s. A client then has to notice, connect and log in.
	afterCrash = 5 * time.Second
	// A frozen node keeps its connections. franz-go may wait for it in two Produce requests, of two timeouts each, and in
	// one request for metadata between them.
	afterFreeze = afterCrash + 5*requestTimeout
	// Guarantee 16.
	afterGrayFault = 15 * time.Second
	// Guarantee 15.
	besideCrowd = 2 * time.Second
)

type fault struct {
	name string
	// It returns what ends the fault. Nil for none.
	apply func(*soak, episode) func()
	// Clients resume within this time, plus their kind's allowance.
	resume time.Duration
	// The kind of problem under which the other nodes name the victim by then.
	named string
	// The lock's holder uses one node at a time, and may lose its lease if that node stays reachable.
	mayLoseLease bool
}

var faults = []fault{
	{name: "kill", apply: kill, resume: afterCrash, named: "node_unreachable"},
	{name: "freeze", apply: freeze, resume: afterFreeze, named: "node_unreachable", mayLoseLease: true},
	{name: "slow disk", apply: slowDisk, resume: afterGrayFault, named: "node_slow"},
	{name: "cut link", apply: cutLink, resume: afterGrayFault, named: "link_cut", mayLoseLease: true},
	{name: "closed peer port", apply: isolate, resume: afterGrayFault, named: "node_unreachable", mayLoseLease: true},
	{name: "crowd", apply: crowd, resume: besideCrowd},
}

type episode struct {
	fault  fault
	victim int
	lasts  time.Duration
	action action
	target int
	// A permutation of 0 to 4.
	order []int
}

func (it episode) neighbor() int { return it.victim%5 + 1 }

func (it episode) String() string {
	text := ""
	if it.fault.apply != nil {
		text = fmt.Sprintf("%s (node %d, %v) ", it.fault.name, it.victim, it.lasts)
	}
	if it.action.do != nil {
		text += fmt.Sprintf("%s (%d)", it.action.name, it.target)
	}
	return text
}

func (s *soak) draw() episode {
	for {
		it := episode{victim: 1 + s.random.IntN(5), target: 1 + s.random.IntN(5), order: s.random.Perm(5)}
		it.fault = faults[s.random.IntN(len(faults))]
		it.lasts = max(it.fault.resume, 10*time.Second) + time.Duration(5+s.random.IntN(15))*time.Second
		switch choice := s.random.IntN(10); {
		case choice == 0:
			it.fault, it.action = fault{}, action{"replace", (*soak).replace}
		case choice < 6:
			it.action = actions[s.random.IntN(len(actions))]
		}
		restartsSurvivor := it.fault.name == "kill" && it.victim == s.survivor || it.action.name == "replace" && it.target == s.survivor
		if !restartsSurvivor && lab.Must(regexp.MatchString(*only, it.String())) {
			return it
		}
	}
}

func (s *soak) play(it episode) {
	say("%v", it)
	s.load.progress.reset()
	var acting sync.WaitGroup
	if it.action.do != nil {
		acting.Go(func() { it.action.do(s, it) })
	}
	if it.fault.apply != nil {
		ends, end := time.After(it.lasts), it.fault.apply(s, it)
		time.Sleep(it.fault.resume)
		s.checkNamed(it)
		<-ends
		end()
	}
	acting.Wait()
	s.primary.awaitHealth(90 * time.Second)
	resume := it.fault.resume
	if it.action.do != nil {
		resume = max(resume, afterCrash)
	}
	s.load.checkProgress(resume, it.fault.mayLoseLease)
	s.standby.awaitHealth(90 * time.Second)
}

func (s *soak) checkNamed(it episode) {
	for _, node := range s.primary.nodes {
		if node == it.victim || it.fault.named == "" {
			continue
		}
		status, isNamed := s.primary.status(node), false
		for _, problem := range status.Details {
			isNamed = isNamed || problem.Kind == it.fault.named && slices.Contains([]int{problem.Node, problem.Peer}, it.victim)
		}
		if !isNamed {
			fail("status", "node %d does not name %s of node %d: %v", node, it.fault.named, it.victim, status.Problems)
		}
	}
}

func kill(s *soak, it episode) func() {
	s.primary.processes[it.victim].stop(syscall.SIGKILL)
	return func() { s.primary.start(it.victim) }
}

func freeze(s *soak, it episode) func() {
	lab.Check(s.primary.processes[it.victim].Signal(syscall.SIGSTOP))
	return func() { lab.Check(s.primary.processes[it.victim].Signal(syscall.SIGCONT)) }
}

func slowDisk(s *soak, it episode) func() {
	tracer := lab.DelaySyncs(s.primary.processes[it.victim].Pid, 600*time.Millisecond)
	return func() {
		lab.Check(tracer.Process.Signal(os.Interrupt))
		_ = tracer.Wait() // it exits by that signal
	}
}

func cutLink(_ *soak, it episode) func() {
	lab.Filter(it.victim, "ip saddr %s drop", lab.Host(it.neighbor()))
	lab.Filter(it.neighbor(), "ip saddr %s drop", lab.Host(it.victim))
	return func() { lab.RemoveFilters(it.victim); lab.RemoveFilters(it.neighbor()) }
}

// isolate leaves the node reachable for clients.
func isolate(_ *soak, it episode) func() {
	lab.Filter(it.victim, "ip saddr != %s drop", lab.Outside)
	return func() { lab.RemoveFilters(it.victim) }
}

// crowd adds producers and consumers at full speed, and connections that send nothing. Their number suits two cores.
func crowd(s *soak, it episode) func() {
	ctx, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	value, config := make([]byte, 20_000), s.primary.tls()
	for number := range 60 {
		clients.Go(func() {
			client := s.primary.kafka(kgo.ConsumeTopics("bulk"), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.DisableIdempotentWrite())
			defer client.Close()
			for number%6 == 0 && ctx.Err() == nil {
				client.PollFetches(ctx)
			}
			client.PurgeTopicsFromConsuming("bulk")
			for ctx.Err() == nil {
				client.ProduceSync(ctx, &kgo.Record{Topic: "bulk", Partition: int32(number % 10), Value: value})
			}
		})
	}
	for range 300 {
		clients.Go(func() {
			if connection, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address(it.victim)); err == nil {
				<-ctx.Done()
				connection.Close()
			}
		})
	}
	return func() { stop(); clients.Wait() }
}
