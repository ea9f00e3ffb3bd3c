// Starts and stops the applications, and checks that each keeps making progress.

package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// What each kind of client needs beyond the cluster's time, by its own settings.
var allowances = map[string]time.Duration{
	"producer": 0,
	// A poll that began before the fault, after the producer has resumed.
	"group": requestTimeout,
	// Several requests in a row, and a new member if one of them fails.
	"transactions": 10*time.Second + requestTimeout,
	// A worker learns of a new leader with its next heartbeat.
	"queue": 5*time.Second + requestTimeout,
	// A holder whose unlock fails keeps the lock until its lease expires.
	"lock":  leaseSeconds * time.Second,
	"watch": leaseSeconds * time.Second,
	// One producer writes to both partitions in turn, and may have to find a new leader for each.
	"indexed": requestTimeout,
	// A request that began before the fault, and one that began before the cluster had recovered.
	"lookup": 2 * requestTimeout,
	// Up to three requests in a row, each of which may try a faulty node first.
	"condition": 3 * requestTimeout,
	"fence":     3 * requestTimeout,
	// The producer's own pause, and a poll that began before the fault.
	"large": largePause + requestTimeout,
}

// progress has the longest pause of each client and partition, by a name that begins with its kind.
type progress struct {
	sync.Mutex
	last    map[string]time.Time
	longest map[string]time.Duration
}

func (p *progress) made(name string) {
	p.Lock()
	defer p.Unlock()
	if last, isKnown := p.last[name]; isKnown {
		p.longest[name] = max(p.longest[name], time.Since(last))
	}
	p.last[name] = time.Now()
}

func (p *progress) reset() {
	p.Lock()
	defer p.Unlock()
	clear(p.longest)
}

// idleSince lists those that have made no progress since then.
func (p *progress) idleSince(then time.Time) (idle []string, known int) {
	p.Lock()
	defer p.Unlock()
	for name, last := range p.last {
		if last.Before(then) {
			idle = append(idle, name)
		}
	}
	return idle, len(p.last)
}

type load struct {
	cluster                  *cluster
	ledger                   *ledger
	progress                 progress
	lastID, lostLeases       atomic.Int64
	writing, reading         context.Context
	stopWriting, stopReading context.CancelFunc
	writers, readers         sync.WaitGroup

	// What the applications of feature level 7 have sent and seen, by topic.
	profiles           *profiles
	accounts, sequence *history
	invoices           *fences
	large              largeRecords
}

func startLoad(c *cluster) *load {
	l := &load{cluster: c, ledger: newLedger(), progress: progress{last: map[string]time.Time{}, longest: map[string]time.Duration{}}}
	l.profiles = newProfiles()
	l.accounts = newHistory("accounts", "condition")
	l.sequence = newHistory("sequence", "condition")
	l.invoices = &fences{history: newHistory("invoices", "fence")}
	l.writing, l.stopWriting = context.WithCancel(context.Background())
	l.reading, l.stopReading = context.WithCancel(context.Background())
	// Kafka's workers would start a new queue at its end.
	c.must("work jobs --as workers --until-empty -- true")
	for partition := range int32(partitions) {
		l.writers.Go(func() { l.produce("events", partition, 100*time.Millisecond, identified) })
		l.writers.Go(func() { l.produce("jobs", partition, 500*time.Millisecond, identified) })
	}
	for instance := range 2 {
		l.writers.Go(func() { l.produce("table", int32(instance), 200*time.Millisecond, tableRow) })
		l.writers.Go(l.count)
		l.readers.Go(l.consume)
		l.readers.Go(func() { l.process(instance) })
		l.readers.Go(l.work)
	}
	l.readers.Go(l.watch)
	l.readers.Go(l.lead)
	until("every client works", func() bool {
		idle, known := l.progress.idleSince(time.Now().Add(-time.Second))
		return known == 5*partitions+4 && len(idle) == 0
	})
	return l
}

// checkProgress waits until every client has resumed, and judges the pauses since the last reset.
func (l *load) checkProgress(resume time.Duration, mayLoseLease bool) {
	now, idle := time.Now(), []string{}
	if !within(time.Minute, func() bool { idle, _ = l.progress.idleSince(now); return len(idle) == 0 }) {
		fail("stalled", "these have not resumed: %v", idle)
	}
	l.progress.Lock()
	defer l.progress.Unlock()
	byKind := map[string]time.Duration{}
	for name, pause := range l.progress.longest {
		kind, _, _ := strings.Cut(name, " ")
		if byKind[kind] = max(byKind[kind], pause); pause > resume+allowances[kind] {
			fail("stalled", "%s paused for %.1f s; %v are allowed", name, pause.Seconds(), resume+allowances[kind])
		}
	}
	if l.lostLeases.Swap(0) > 0 && !mayLoseLease {
		fail("stalled", "a lease of %d s was lost", leaseSeconds)
	}
	summary := ""
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		summary += fmt.Sprintf(" %s %.1f", kind, byKind[kind].Seconds())
	}
	say("  longest pauses in s:%s", summary)
}

// finish stops the writers, and the readers once they have everything.
func (l *load) finish() {
	l.stopWriting()
	l.writers.Wait()
	var missing string
	if !within(2*time.Minute, func() bool { missing = l.ledger.unread(); return missing == "" && !l.cluster.lags("processors") }) {
		fail("lost", "the readers have not finished: %s", missing)
	}
	if !within(time.Minute, l.large.isRead) {
		fail("batch", "the reader of large has not finished")
	}
	l.stopReading()
	l.readers.Wait()
}
