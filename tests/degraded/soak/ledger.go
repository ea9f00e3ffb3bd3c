// What was acknowledged to the applications, and what they received.

package main

import (
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

type place struct {
	partition int32
	offset    int64
}

func placeOf(record *kgo.Record) place { return place{record.Partition, record.Offset} }

type ledger struct {
	sync.Mutex
	// By topic and id.
	places map[string]map[int64]place
	// The last value of each key.
	table map[int64]int64
	// The events and jobs that a reader has received.
	received map[int64]place
	// The delivery count at which each job's acceptance was confirmed.
	acceptedAt           map[int64]int32
	counter, lastWatched int64
}

func newLedger() *ledger {
	return &ledger{places: map[string]map[int64]place{"events": {}, "jobs": {}}, table: map[int64]int64{},
		received: map[int64]place{}, acceptedAt: map[int64]int32{}}
}

func (l *ledger) acknowledged(records []*kgo.Record) {
	l.Lock()
	defer l.Unlock()
	for _, record := range records {
		if record.Topic == "table" {
			l.table[number(record.Key)] = number(record.Value)
		} else {
			l.places[record.Topic][number(record.Key)] = placeOf(record)
		}
	}
}

// consumed allows a repeat after a rebalance, but not at another offset.
func (l *ledger) consumed(record *kgo.Record) {
	l.Lock()
	defer l.Unlock()
	if earlier, isKnown := l.received[number(record.Key)]; isKnown && earlier != placeOf(record) {
		fail("doubled", "%s %s was read at %v and at %v", record.Topic, record.Key, earlier, placeOf(record))
	}
	l.received[number(record.Key)] = placeOf(record)
}

func (l *ledger) delivered(job *kgo.Record) {
	l.consumed(job)
	l.Lock()
	defer l.Unlock()
	if count, isAccepted := l.acceptedAt[number(job.Key)]; isAccepted && job.DeliveryCount() >= count {
		fail("doubled", "job %s was delivered after its acceptance", job.Key)
	}
}

func (l *ledger) accepted(job *kgo.Record) {
	l.Lock()
	defer l.Unlock()
	l.acceptedAt[number(job.Key)] = job.DeliveryCount()
}

func (l *ledger) counted(value int64) {
	l.Lock()
	defer l.Unlock()
	l.counter = max(l.counter, value)
}

func (l *ledger) watched(value int64) {
	l.Lock()
	defer l.Unlock()
	if value <= l.lastWatched {
		fail("doubled", "the counter went from %d to %d: a change was repeated, or a lock had two holders", l.lastWatched, value)
	} else if value > l.lastWatched+1 {
		fail("lost", "the watch went from %d to %d", l.lastWatched, value)
	}
	l.lastWatched = value
}

// unread describes something acknowledged that its reader lacks.
func (l *ledger) unread() string {
	l.Lock()
	defer l.Unlock()
	for topic, places := range l.places {
		for id, place := range places {
			if received, isReceived := l.received[id]; !isReceived || received != place {
				return fmt.Sprint(topic, " ", id, " at ", place)
			}
		}
	}
	if l.lastWatched < l.counter {
		return fmt.Sprint("the counter's value ", l.counter)
	}
	return ""
}
