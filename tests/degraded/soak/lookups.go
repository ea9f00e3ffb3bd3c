// Lookups in the indexed topic `profiles`, on every node, while a Kafka producer writes and deletes its keys.
//
// There is one producer, so the writes of a key have a known order. A record's value is its number in that order. A lookup
// is linearizable if it returns a write that has been sent, and none older than was acknowledged or found before it began.

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	profileKeys = 500
	// Lookups of these keys race with writes. The others change so rarely that their records reach the archive.
	hotKeys = 4
)

type keyWrite struct {
	isTombstone bool
	// Nil until an acknowledgement, a lookup or the log has shown it.
	place *place
}

type profile struct {
	// Invariant: the first is a tombstone that was never sent, and stands for the key's initial absence.
	writes []keyWrite
	// The newest write that was acknowledged or found.
	visible int
}

type profiles struct {
	sync.Mutex
	byKey [profileKeys]profile
	// By node, how many lookups have found a record.
	found map[int]int
}

func newProfiles() *profiles {
	p := &profiles{found: map[int]int{}}
	for key := range p.byKey {
		p.byKey[key].writes = []keyWrite{{isTombstone: true}}
	}
	return p
}

func drawKey(coldPercent int) int {
	if rand.IntN(100) < coldPercent {
		return rand.IntN(profileKeys)
	}
	return rand.IntN(hotKeys)
}

// next returns a key's next record and its number.
func (p *profiles) next(key int) (*kgo.Record, int) {
	p.Lock()
	defer p.Unlock()
	nth := len(p.byKey[key].writes)
	record := &kgo.Record{Topic: "profiles", Key: text(int64(key))}
	if rand.IntN(10) != 0 {
		record.Value = text(int64(nth))
	}
	p.byKey[key].writes = append(p.byKey[key].writes, keyWrite{isTombstone: record.Value == nil})
	return record, nth
}

// seenAt notes that a write is visible, and checks that everybody sees it at the same place. The caller holds the lock.
func (p *profiles) seenAt(key, nth int, at place) {
	it := &p.byKey[key]
	if earlier := it.writes[nth].place; earlier != nil && *earlier != at {
		fail("lookup", "write %d of profile %d was seen at %v and at %v", nth, key, *earlier, at)
	}
	it.writes[nth].place = &at
	it.visible = max(it.visible, nth)
}

func (l *load) writeProfiles() {
	client := l.cluster.kafka(kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil))) // murmur2, like the index
	defer client.Close()
	for ; l.writing.Err() == nil; time.Sleep(50 * time.Millisecond) {
		key := drawKey(25)
		record, nth := l.profiles.next(key)
		if err := client.ProduceSync(context.Background(), record).FirstErr(); err != nil {
			fail("stalled", "the producer of profiles gave up: %v", err)
			continue
		}
		l.profiles.Lock()
		l.profiles.seenAt(key, nth, placeOf(record))
		l.profiles.Unlock()
		l.progress.made("indexed")
	}
}

// lookUpOn stays with its node under every fault, because a node that is cut off is the likeliest to return an old record.
func (l *load) lookUpOn(node int) {
	client := l.cluster.http(address(node))
	defer client.close()
	for ; l.writing.Err() == nil; time.Sleep(100 * time.Millisecond) {
		if answer := l.profiles.lookUp(node, drawKey(10), client.sendOnce); answer.status == http.StatusOK {
			l.progress.made(fmt.Sprint("lookup profiles/", answer.place().partition))
		}
	}
}

// lookUp checks the response, unless it is an error.
func (p *profiles) lookUp(node, key int, send func(request) response) response {
	it := &p.byKey[key]
	p.Lock()
	oldest := it.visible
	p.Unlock()
	answer := send(lookupOf("profiles", fmt.Sprint(key)))
	p.Lock()
	defer p.Unlock()
	if answer.status == http.StatusOK {
		p.found[node]++
		if nth := int(number(answer.body)); nth < oldest || nth >= len(it.writes) || it.writes[nth].isTombstone {
			fail("lookup", "node %d returned %d for profile %d, which is no value among writes %d to %d", node, nth, key, oldest, len(it.writes)-1)
		} else {
			p.seenAt(key, nth, answer.place())
		}
	} else if answer.isAbsent() && !it.seenAbsent(oldest) {
		fail("lookup", "node %d says that profile %d is absent, but there is no tombstone since write %d", node, key, oldest)
	}
	return answer
}

// seenAbsent assumes the first tombstone that fits, which demands the least of later lookups. It is false if none fits.
func (it *profile) seenAbsent(oldest int) bool {
	for nth := oldest; nth < len(it.writes); nth++ {
		if it.writes[nth].isTombstone {
			it.visible = max(it.visible, nth)
			return true
		}
	}
	return false
}

// idleNodes lists those on which no lookup has found a record.
func (p *profiles) idleNodes(c *cluster) (idle []int) {
	p.Lock()
	defer p.Unlock()
	for _, node := range c.nodes {
		if p.found[node] == 0 {
			idle = append(idle, node)
		}
	}
	return idle
}

// verify compares the log with the writes, and then looks up every key. The producer must have stopped.
func (p *profiles) verify(c *cluster) {
	if idle := p.idleNodes(c); len(idle) > 0 {
		fail("stalled", "no lookup has found a record on the nodes %v", idle)
	}
	count := p.verifyLog(c)
	for at, node := range c.nodes {
		client := c.http(address(node))
		for key := at; key < profileKeys; key += len(c.nodes) {
			if answer := p.lookUp(node, key, client.send); answer.status != http.StatusOK && !answer.isAbsent() {
				fail("lookup", "the lookup of profile %d on node %d got %v", key, node, answer)
				break
			}
		}
		client.close()
	}
	say("compared profiles with %d writes; lookups that found a record, by node: %v", count, p.found)
}

func (p *profiles) verifyLog(c *cluster) (count int) {
	p.Lock()
	defer p.Unlock()
	for _, it := range p.byKey {
		count += len(it.writes) - 1
	}
	var read [profileKeys]int
	c.readAll("profiles", count, func(record *kgo.Record) {
		key := int(number(record.Key))
		read[key]++
		nth := read[key]
		switch writes := p.byKey[key].writes; {
		case nth >= len(writes):
			fail("doubled", "profile %d has more records than were sent, at %v", key, placeOf(record))
		case writes[nth].isTombstone != (record.Value == nil), record.Value != nil && number(record.Value) != int64(nth):
			fail("lost", "profile %d has %q at %v instead of its write %d", key, record.Value, placeOf(record), nth)
		default:
			p.seenAt(key, nth, placeOf(record))
		}
	})
	for key, it := range p.byKey {
		if read[key] < len(it.writes)-1 {
			fail("lost", "profile %d has %d of its %d records", key, read[key], len(it.writes)-1)
		}
	}
	return count
}
