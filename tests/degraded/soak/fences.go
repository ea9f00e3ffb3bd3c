// Fenced appends to the topic `invoices`. Two writers take over from each other, and each appends until it is refused.

package main

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type fences struct {
	*history
	lastToken atomic.Int64
	// By partition, the highest token for which a raise or an append was acknowledged.
	confirmed struct {
		sync.Mutex
		tokens [fewPartitions]int64
	}
}

func (f *fences) confirm(partition int, token int64) {
	f.confirmed.Lock()
	defer f.confirmed.Unlock()
	f.confirmed.tokens[partition] = max(f.confirmed.tokens[partition], token)
}

func (f *fences) highest(partition int) int64 {
	f.confirmed.Lock()
	defer f.confirmed.Unlock()
	return f.confirmed.tokens[partition]
}

func (l *load) writeFenced(usesSession bool) {
	writer := l.appender(l.invoices.history, usesSession)
	defer writer.close()
	for ; l.writing.Err() == nil; time.Sleep(time.Second + rand.N(time.Second)) {
		token := l.invoices.lastToken.Add(1)
		// Otherwise its first append to each partition raises the fence there.
		if rand.IntN(2) == 0 {
			l.invoices.raise(writer, token)
		}
		for l.writing.Err() == nil && l.invoices.appendWith(writer, token) == stored {
			l.progress.made("fence")
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func (f *fences) raise(writer *appender, token int64) {
	answer := writer.send(request{method: http.MethodPut, path: fmt.Sprint("/topics/invoices/fences/writer?token=", token)})
	if answer.status == http.StatusOK {
		for partition := range fewPartitions {
			f.confirm(partition, token)
		}
	} else if answer.status != http.StatusPreconditionFailed || token == f.lastToken.Load() {
		fail("fence", "raising the fence to %d got %v", token, answer)
	}
}

func (f *fences) appendWith(writer *appender, token int64) outcome {
	partition := rand.IntN(fewPartitions)
	highest := f.highest(partition)
	path := fmt.Sprintf("/topics/invoices/records?partition=%d&fence=writer:%d", partition, token)
	it := writer.submit(request{method: http.MethodPost, path: path}, token)
	switch {
	case it.outcome == stored && token < highest:
		fail("fence", "token %d was accepted at %v, after the fence had risen to %d", token, it.place, highest)
	case it.outcome == stored:
		f.confirm(partition, token)
	case it.outcome == refused && token == f.lastToken.Load():
		fail("fence", "token %d was refused, although there is no higher one", token)
	}
	return it.outcome
}

// verifyFences checks that the tokens in each partition never fall.
func verifyFences(c *cluster, h *history) {
	highest := map[int32]int64{}
	h.verify(c, func(record *kgo.Record, it attempt) {
		if it.basis < highest[record.Partition] {
			fail("fence", "%s has token %d at %v, after token %d", h.topic, it.basis, placeOf(record), highest[record.Partition])
		}
		highest[record.Partition] = max(highest[record.Partition], it.basis)
	})
}
