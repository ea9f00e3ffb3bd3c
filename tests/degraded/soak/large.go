// Batches that are large enough to be written in place (decision 58), in the topic `large`.
//
// Each partition has one producer, which knows the offset of its next record and derives the content from it. A record that
// is lost, doubled or changed therefore leaves wrong content at some offset. A retention bounds the disk space, so the
// records are checked during the run: once as they arrive, and again after each episode.

package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"degraded/lab"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// IN_PLACE_BYTES_MIN. Each record has this size or more, however the client divides the records into batches.
	largeBytesMin = 120 << 10
	// Three such records fit into the default batch limit.
	largeBytesMax  = 300 << 10
	largePause     = time.Second
	largeRetention = 120 * time.Second
	// Records of up to this age are read again. The rest of the retention is the time for reading them.
	recentAge = 80 * time.Second
)

// offsets has one for each partition.
type offsets [fewPartitions]int64

type largeRecords struct {
	sync.Mutex
	// By partition and offset, when each acknowledged record was sent.
	sentAt [fewPartitions][]time.Time
	// What the live reader expects next.
	read offsets
	// From here on, the records are kept for the final comparisons.
	kept offsets
}

func largeValue(at place) []byte {
	var source [32]byte
	copy(source[:], fmt.Sprint(at.partition, "/", at.offset))
	content := rand.NewChaCha8(source)
	value := make([]byte, largeBytesMin+rand.New(content).IntN(largeBytesMax-largeBytesMin))
	lab.Must(content.Read(value))
	return value
}

// accept checks that a record is the next of its partition, and that it is intact.
func (next *offsets) accept(record *kgo.Record) {
	at := placeOf(record)
	if at.offset != next[at.partition] {
		fail("batch", "a reader of large got %v instead of offset %d", at, next[at.partition])
	}
	if !bytes.Equal(record.Key, text(at.offset)) || !bytes.Equal(record.Value, largeValue(at)) {
		fail("batch", "large has wrong content at %v: %d bytes with the key %.20q", at, len(record.Value), record.Key)
	}
	next[at.partition] = at.offset + 1
}

func (next *offsets) hasReached(tails offsets) bool {
	for partition, tail := range tails {
		if next[partition] < tail {
			return false
		}
	}
	return true
}

func (l *load) produceLarge(partition int32) {
	client := l.cluster.kafka()
	defer client.Close()
	for tail := int64(0); l.writing.Err() == nil; time.Sleep(largePause) {
		batch := make([]*kgo.Record, []int{1, 1, 1, 3}[rand.IntN(4)])
		for at := range batch {
			offset := tail + int64(at)
			batch[at] = &kgo.Record{Topic: "large", Partition: partition, Key: text(offset), Value: largeValue(place{partition, offset})}
		}
		sentAt := time.Now()
		if err := client.ProduceSync(context.Background(), batch...).FirstErr(); err != nil {
			fail("stalled", "the producer of large/%d gave up: %v", partition, err)
			return // it no longer knows its next offset
		}
		tail += int64(len(batch))
		l.large.acknowledged(batch, sentAt)
		l.progress.made(fmt.Sprint("large producer/", partition))
	}
}

func (r *largeRecords) acknowledged(batch []*kgo.Record, sentAt time.Time) {
	r.Lock()
	defer r.Unlock()
	for _, record := range batch {
		if record.Offset != number(record.Key) {
			fail("batch", "record %s of large was acknowledged at %v", record.Key, placeOf(record))
		}
		r.sentAt[record.Partition] = append(r.sentAt[record.Partition], sentAt)
	}
}

func (l *load) consumeLarge() {
	client := l.cluster.kafka(kgo.ConsumeTopics("large"))
	defer client.Close()
	for l.reading.Err() == nil {
		for _, record := range client.PollFetches(l.reading).Records() {
			l.large.Lock()
			l.large.read.accept(record)
			l.large.Unlock()
			l.progress.made(fmt.Sprint("large reader/", record.Partition))
		}
	}
}

// recent returns the range of the acknowledged records that the retention will keep for a while.
func (r *largeRecords) recent() (from, tails offsets) {
	r.Lock()
	defer r.Unlock()
	for partition, times := range r.sentAt {
		first, _ := slices.BinarySearchFunc(times, time.Now().Add(-recentAge), time.Time.Compare)
		from[partition] = int64(first)
		tails[partition] = int64(len(times))
	}
	return from, tails
}

// isRead says whether the live reader has every acknowledged record.
func (r *largeRecords) isRead() bool {
	_, tails := r.recent()
	r.Lock()
	defer r.Unlock()
	return r.read.hasReached(tails)
}

// reread checks the segments. The live reader cannot, because it gets most records from the leader's cache.
func (r *largeRecords) reread(c *cluster) {
	next, tails := r.recent()
	starts := map[int32]kgo.Offset{}
	for partition, offset := range next {
		starts[int32(partition)] = kgo.NewOffset().At(offset)
	}
	client := c.kafka(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"large": starts}))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), largeRetention-recentAge)
	defer cancel()
	for !next.hasReached(tails) && ctx.Err() == nil {
		client.PollFetches(ctx).EachRecord(next.accept)
	}
	if !next.hasReached(tails) {
		fail("batch", "large could be read again only up to %v instead of %v", next, tails)
	}
}

// keep removes the retention, so that the backup and the restored cluster have records to compare.
func (r *largeRecords) keep(c *cluster) {
	c.eventually("topic alter large --retention none")
	r.kept, _ = r.recent()
}

// verify checks the kept records, and that nothing follows them. The producers must have stopped.
func (r *largeRecords) verify(c *cluster) {
	_, tails := r.recent()
	count := 0
	for partition, tail := range tails {
		if tail == r.kept[partition] {
			fail("stalled", "large/%d has no recent record", partition)
		}
		count += int(tail - r.kept[partition])
	}
	next := r.kept
	c.readAll("large", count, func(record *kgo.Record) {
		if record.Offset >= r.kept[record.Partition] {
			next.accept(record)
		}
	})
	if next != tails {
		fail("batch", "large ends at %v instead of %v", next, tails)
	}
	say("compared large with its last %d records; its partitions end at %v", count, tails)
}
