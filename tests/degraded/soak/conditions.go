// Conditional appends. In each race, two appenders send the same condition, which holds, so exactly one of them must win.
// The topic `accounts` has conditions on a key's version, and `sequence` has expected offsets.

package main

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	racePause = 400 * time.Millisecond
	// Stands for the offset before a key's or a partition's first record.
	noOffset = int64(-1)
)

// rivals are an appender with idempotency keys and one with a session.
type rivals [2]*appender

func (l *load) rivals(h *history) rivals { return rivals{l.appender(h, false), l.appender(h, true)} }

func (r rivals) close() {
	for _, rival := range r {
		rival.close()
	}
}

// race returns the winner's offset. Nobody else may write to the key or partition, whose newest record is at previous.
func (r rivals) race(it request, previous int64) (newest int64) {
	var attempts [2]attempt
	var racing sync.WaitGroup
	for at, rival := range r {
		racing.Go(func() { attempts[at] = rival.submit(it, previous) })
	}
	racing.Wait()
	newest = previous
	winners := 0
	for _, sent := range attempts {
		if sent.outcome == stored {
			winners++
			newest = max(newest, sent.place.offset)
		}
	}
	if winners != 1 {
		fail("condition", "%d appends to %s won the race after offset %d", winners, it.path, previous)
	}
	return newest
}

// raceByVersion reads one of its own keys, and replaces the version that it has read.
func (l *load) raceByVersion(instance int) {
	pair := l.rivals(l.accounts)
	defer pair.close()
	newest := map[string]int64{}
	for ; l.writing.Err() == nil; time.Sleep(racePause) {
		key := fmt.Sprint(instance, "-", rand.IntN(8))
		read := pair[0].send(lookupOf("accounts", key))
		update := request{method: http.MethodPut, path: keyPath("accounts", key), headers: map[string]string{"If-None-Match": "*"}}
		previous := noOffset
		if read.status == http.StatusOK {
			update.headers = map[string]string{"If-Match": read.headers.Get("ETag")}
			previous = read.place().offset
		} else if !read.isAbsent() {
			fail("lookup", "the lookup of account %s got %v", key, read)
			continue
		}
		if won, isKnown := newest[key]; isKnown && won != previous {
			fail("lookup", "account %s was found at offset %d, but its last winner is at %d", key, previous, won)
		}
		if newest[key] = pair.race(update, previous); newest[key] > previous {
			l.progress.made(fmt.Sprint("condition accounts/", instance))
		}
	}
}

// raceByOffset appends to its own partition. The key is the partition's number, so that one rule covers both topics.
func (l *load) raceByOffset(partition int) {
	pair := l.rivals(l.sequence)
	defer pair.close()
	for previous := noOffset; l.writing.Err() == nil; time.Sleep(racePause) {
		path := fmt.Sprintf("/topics/sequence/records?partition=%d&key=%[1]d&expected_offset=%d", partition, previous+1)
		if newest := pair.race(request{method: http.MethodPost, path: path}, previous); newest > previous {
			previous = newest
			l.progress.made(fmt.Sprint("condition sequence/", partition))
		}
	}
}

// verifyConditions checks that no update is lost: each record directly follows the one that its writer knew.
func verifyConditions(c *cluster, h *history) {
	newest := map[string]int64{}
	h.verify(c, func(record *kgo.Record, it attempt) {
		previous, isKnown := newest[string(record.Key)]
		if !isKnown {
			previous = noOffset
		}
		if it.basis != previous {
			fail("condition", "%s %s at %v follows offset %d instead of %d", h.topic, record.Key, placeOf(record), previous, it.basis)
		}
		newest[string(record.Key)] = record.Offset
	})
}
