// Sends appends that may be refused, records the outcome of each, and checks that retries and the log agree with it.
// The rules of conditions and fences are in their own files.

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"sync"

	"degraded/lab"
	"github.com/twmb/franz-go/pkg/kgo"
)

type outcome string

const (
	stored  outcome = "stored"
	refused outcome = "refused"
	unknown outcome = "unknown"
)

// An attempt is an append of one record, with all its retries. The record's value is the attempt's id.
type attempt struct {
	id      int64
	request request
	// What the append depends on: its fencing token, or the offset of the record that it must follow.
	basis   int64
	outcome outcome
	// Only if it is stored.
	place place
}

// A history has the attempts on one topic.
type history struct {
	sync.Mutex
	topic string
	// The check that fails if a rule is broken.
	check    string
	attempts map[int64]attempt
	// How many attempts were sent again after their outcome was known.
	repeats int
}

func newHistory(topic, check string) *history {
	return &history{topic: topic, check: check, attempts: map[int64]attempt{}}
}

// An appender sends one attempt at a time.
type appender struct {
	*httpClient
	load    *load
	history *history
	// Empty if it uses idempotency keys.
	session string
}

func (l *load) appender(h *history, usesSession bool) *appender {
	it := &appender{httpClient: l.cluster.http(l.cluster.servers()...), load: l, history: h}
	if usesSession {
		it.session = fmt.Sprint("session-", l.lastID.Add(1))
	}
	return it
}

// submit gives the request a value and an identity, and sends it. It repeats some requests, as if their response was lost.
func (a *appender) submit(template request, basis int64) attempt {
	it := attempt{id: a.load.lastID.Add(1), request: template, basis: basis}
	id := string(text(it.id))
	it.request.body = id
	it.request.headers = map[string]string{"Idempotency-Key": id}
	if a.session != "" {
		it.request.headers = map[string]string{"Balsa-Session": a.session, "Balsa-Sequence": id}
	}
	maps.Copy(it.request.headers, template.headers)

	answer := a.send(it.request)
	it.outcome, it.place = outcomeOf(answer)
	a.history.Lock()
	a.history.attempts[it.id] = it
	a.history.Unlock()
	if it.outcome == unknown {
		fail(a.history.check, "append %d to %s got %v", it.id, it.request.path, answer)
	} else if rand.IntN(4) == 0 {
		a.switchServer()
		a.history.repeat(a.httpClient, it)
	}
	return it
}

func outcomeOf(answer response) (outcome, place) {
	switch answer.status {
	case http.StatusOK:
		var parsed struct {
			Records []struct {
				Partition int32
				Offset    int64
			}
		}
		lab.Check(json.Unmarshal(answer.body, &parsed))
		return stored, place{parsed.Records[0].Partition, parsed.Records[0].Offset}
	case http.StatusPreconditionFailed:
		return refused, place{}
	default:
		return unknown, place{}
	}
}

// repeat sends an attempt again, which must have the same outcome.
func (h *history) repeat(client *httpClient, it attempt) {
	answer := client.send(it.request)
	if again, at := outcomeOf(answer); again != it.outcome || at != it.place {
		fail(h.check, "append %d to %s was %s at %v, but its retry got %v", it.id, it.request.path, it.outcome, it.place, answer)
	}
	h.Lock()
	defer h.Unlock()
	h.repeats++
}

// repeatOld repeats attempts from the whole run. It leaves out sessions, which remember only their last request.
func (h *history) repeatOld(c *cluster) {
	client := c.http(c.servers()...)
	defer client.close()
	remaining := 50
	for _, it := range h.attempts { // in random order
		if remaining > 0 && it.outcome != unknown && it.request.headers["Idempotency-Key"] != "" {
			h.repeat(client, it)
			remaining--
		}
	}
}

func (h *history) count(wanted outcome) (count int) {
	h.Lock()
	defer h.Unlock()
	for _, it := range h.attempts {
		if it.outcome == wanted {
			count++
		}
	}
	return count
}

// isExercised says whether there is something of each kind to check.
func (h *history) isExercised() bool {
	hasBothOutcomes := h.count(stored) > 0 && h.count(refused) > 0
	h.Lock()
	defer h.Unlock()
	return hasBothOutcomes && h.repeats > 0
}

// verify checks that the log has each stored attempt once, and nothing else. It passes on each record with its attempt, in
// the order of its partition. The appenders must have stopped.
func (h *history) verify(c *cluster, each func(*kgo.Record, attempt)) {
	if !h.isExercised() {
		fail("stalled", "%s has had no stored, no refused or no repeated append", h.topic)
	}
	h.repeatOld(c)
	found := map[int64]bool{}
	c.readAll(h.topic, h.count(stored), func(record *kgo.Record) {
		it, isKnown := h.attempts[number(record.Value)]
		switch {
		case !isKnown:
			fail(h.check, "%s has a record at %v that nobody sent", h.topic, placeOf(record))
			return
		case found[it.id]:
			fail("doubled", "%s has append %d twice, the second time at %v", h.topic, it.id, placeOf(record))
		case it.outcome == refused:
			fail(h.check, "%s has the refused append %d at %v", h.topic, it.id, placeOf(record))
		case it.outcome == stored && it.place != placeOf(record):
			fail("lost", "%s has append %d at %v instead of %v", h.topic, it.id, placeOf(record), it.place)
		}
		found[it.id] = true
		each(record, it)
	})
	for id, it := range h.attempts {
		if it.outcome == stored && !found[id] {
			fail("lost", "%s lacks append %d, from %v", h.topic, id, it.place)
		}
	}
	say("compared %s with %d stored and %d refused appends, and %d retries", h.topic, h.count(stored), h.count(refused), h.repeats)
}
