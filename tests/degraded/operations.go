package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"degraded/lab"
)

// An operator's commands during a fault. These clusters have no load.
var operations = []fault{
	{name: "replace-behind-cut", operate: replaceBehindCut},
	{name: "create-across-cut", operate: createAcrossCut},
	{name: "drain-beside-cut", operate: drainBesideCut, nodes: 5},
	{name: "drain-beside-demoted", operate: drainBesideDemoted, nodes: 4},
	{name: "idle-disk-hangs", operate: hangIdleDisk},
}

func require(holds bool, otherwise string) {
	if !holds {
		panic(otherwise)
	}
}

// cutFirstLink separates nodes 1 and 2, and waits until every node knows.
func (c *cluster) cutFirstLink() {
	lab.Filter(1, "ip saddr %s drop", lab.Host(2))
	lab.Filter(2, "ip saddr %s drop", lab.Host(1))
	for _, node := range c.nodes {
		until("the status names the link", func() bool { return slices.Contains(c.status(node).kinds(), "link_cut") })
	}
}

// leads says whether any of the nodes leads a partition. Node 0 leads those without a leader.
func (s status) leads(nodes ...int) bool {
	return slices.ContainsFunc(s.Partitions, func(it partition) bool { return slices.Contains(nodes, it.Leader) })
}

func replaceBehindCut(c *cluster) {
	lab.Must(balsa(3, "topic create single --partitions 3 --replication 1"))
	c.cutFirstLink()
	until("node 1 reaches node 2 through node 3", func() bool { return !strings.Contains(lab.Must(balsa(1, "node list")), "down") })
	require(!strings.Contains(lab.Must(balsa(1, "status")), "partition recover"), "the status advises a recovery")
	_, err := balsa(1, "node replace 2 --force")
	require(err != nil, "a running node was declared lost")
	lab.Check(c.processes[2].Kill())
	until("a stopped node can be declared lost", func() bool { _, err := balsa(1, "node replace 2 --force"); return err == nil })
}

func createAcrossCut(c *cluster) {
	c.cutFirstLink()
	lab.Must(balsa(3, "topic create pairs --partitions 6 --replication 2"))
	until("every partition has a leader", func() bool { return !c.status(3).leads(0) })
}

// drain fails if one of the unfit nodes leads before the drain is over.
func (c *cluster) drain(node int, unfit ...int) {
	until("the leaders move", func() bool { return !c.status(4).leads(append(unfit, 0)...) })
	done := make(chan error, 1)
	go func() { _, err := balsa(4, "node drain %d", node); done <- err }()
	until("the drain ends", func() bool {
		require(!c.status(4).leads(unfit...), fmt.Sprint("one of the nodes ", unfit, " leads"))
		return len(done) > 0
	})
	lab.Check(<-done)
}

func drainBesideCut(c *cluster) {
	c.cutFirstLink()
	c.drain(3, 1, 2)
}

func drainBesideDemoted(c *cluster) {
	lab.Must(balsa(2, "node demote 1"))
	c.drain(3, 1)
}

func hangIdleDisk(c *cluster) {
	canStop := func() bool { _, err := balsa(1, "node can-stop 2"); return err == nil }
	until("node 2 can stop", canStop)
	c.delaySyncs(3, time.Minute)
	until("the delay is in place", func() bool {
		return !strings.Contains(lab.Shell("cat /proc/%d/task/*/status", c.processes[3].Pid), "TracerPid:\t0\n")
	})
	require(!canStop(), "node 2 may be stopped, though no write succeeds without it")
}
