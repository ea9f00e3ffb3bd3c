// Starts and verifies the applications that need feature level 7: lookups, conditions, fences and large batches.

package main

import "time"

// The number of partitions of their topics.
const fewPartitions = 2

// startLevel7 returns once each of them has given its checks something to check.
func (l *load) startLevel7() {
	c := l.cluster
	c.must("topic create profiles --partitions %d --index --local-retention 30s", fewPartitions)
	c.must("topic create accounts --partitions %d --index", fewPartitions)
	c.must("topic create sequence --partitions %d", fewPartitions)
	c.must("topic create invoices --partitions %d", fewPartitions)
	c.must("topic create large --partitions %d --retention %.0fs", fewPartitions, largeRetention.Seconds())

	_, earlier := l.progress.idleSince(time.Time{})
	l.writers.Go(l.writeProfiles)
	for _, node := range c.nodes {
		l.writers.Go(func() { l.lookUpOn(node) })
	}
	for instance := range fewPartitions {
		l.writers.Go(func() { l.raceByVersion(instance) })
		l.writers.Go(func() { l.raceByOffset(instance) })
		l.writers.Go(func() { l.produceLarge(int32(instance)) })
	}
	l.writers.Go(func() { l.writeFenced(false) })
	l.writers.Go(func() { l.writeFenced(true) })
	l.readers.Go(l.consumeLarge)

	// Lookups, the two kinds of races, and the producers and the reader of large batches report for each partition.
	// The producer of profiles and the fenced writers report under one name each.
	const names = 5*fewPartitions + 2
	until("every client of feature level 7 works", func() bool {
		_, known := l.progress.idleSince(time.Time{})
		isExercised := l.accounts.isExercised() && l.sequence.isExercised() && l.invoices.isExercised()
		return known == earlier+names && isExercised && len(l.profiles.idleNodes(c)) == 0
	})
	say("lookups, conditions, fences and large batches run")
}

// verifyLevel7 is not for the standby, which has none of these topics.
func (l *load) verifyLevel7(c *cluster) {
	l.profiles.verify(c)
	verifyConditions(c, l.accounts)
	verifyConditions(c, l.sequence)
	verifyFences(c, l.invoices.history)
	l.large.verify(c)
}
