// Compares a cluster's contents with the ledger, after the applications have stopped.

package main

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"degraded/lab"
	"github.com/twmb/franz-go/pkg/kgo"
)

// lags says whether a group has not finished its topic.
func (c *cluster) lags(group string) bool {
	type position struct{ Position, Tail int64 }
	var described struct{ Positions []position }
	lab.Check(json.Unmarshal([]byte(c.must("consumers describe %s -o json", group)), &described))
	return len(described.Positions) < partitions || slices.ContainsFunc(described.Positions, func(it position) bool { return it.Position != it.Tail })
}

// readAll reads the committed records of a topic. Markers and compaction hide its last offset, so it stops once the expected
// count is reached and nothing follows, or once nothing arrives for long.
func (c *cluster) readAll(topic string, expected int, each func(*kgo.Record)) {
	client := c.kafka(kgo.ConsumeTopics(topic))
	defer client.Close()
	for count := 0; ; {
		wait := 30 * time.Second
		if count >= expected {
			wait = 3 * time.Second
		}
		ctx, cancel := context.WithTimeout(context.Background(), wait)
		records := client.PollFetches(ctx).Records()
		isOver := ctx.Err() != nil
		if cancel(); isOver && len(records) == 0 {
			return
		}
		count += len(records)
		for _, record := range records {
			each(record)
		}
	}
}

func (l *load) verify(c *cluster, hasKeys bool) {
	for topic, source := range map[string]string{"events": "events", "jobs": "jobs", "results": "events"} {
		places, found := l.ledger.places[source], map[int64]bool{}
		c.readAll(topic, len(places), func(record *kgo.Record) {
			id := number(record.Key)
			if place, isKnown := places[id]; found[id] {
				fail("doubled", "%s has %s %d twice", c.name, topic, id)
			} else if isKnown && topic == source && place != placeOf(record) {
				fail("lost", "%s has %s %d at %v instead of %v", c.name, topic, id, placeOf(record), place)
			}
			found[id] = true
		})
		for id, place := range places {
			if !found[id] {
				fail("lost", "%s lacks %s %d, from %v", c.name, topic, id, place)
			}
		}
	}
	table := map[int64]int64{}
	c.readAll("table", len(l.ledger.table), func(record *kgo.Record) { table[number(record.Key)] = number(record.Value) })
	for key, value := range l.ledger.table {
		if table[key] != value {
			fail("lost", "%s has %d for the table's key %d, instead of %d", c.name, table[key], key, value)
		}
	}
	if lagging := slices.DeleteFunc([]string{"readers", "processors"}, func(group string) bool { return !c.lags(group) }); len(lagging) > 0 {
		fail("lost", "%s lacks the last committed offsets of %v", c.name, lagging)
	}
	if hasKeys {
		client := c.etcd()
		defer client.Close()
		if value := lab.Must(readCounter(client)); value < l.ledger.counter {
			fail("lost", "%s has the counter at %d instead of %d", c.name, value, l.ledger.counter)
		}
	}
	say("compared %s with %d events and results, %d jobs, %d rows and %d increments", c.name, len(l.ledger.places["events"]),
		len(l.ledger.places["jobs"]), len(l.ledger.table), l.ledger.counter)
}

// resume checks that a recovered cluster accepts a record, and that a group continues exactly there.
func (l *load) resume(c *cluster) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, id := c.kafka(member("readers", "events")...), l.lastID.Add(1)
	defer client.Close()
	lab.Check(client.ProduceSync(ctx, &kgo.Record{Topic: "events", Key: text(id)}).FirstErr())
	var records []*kgo.Record
	for len(records) == 0 && ctx.Err() == nil {
		records = client.PollFetches(ctx).Records()
	}
	if len(records) == 0 {
		fail("lost", "in %s, the group skips a new event", c.name)
	} else if number(records[0].Key) != id {
		fail("doubled", "in %s, the group repeats event %s", c.name, records[0].Key)
	}
}
