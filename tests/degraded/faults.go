package main

import (
	"context"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"degraded/lab"
)

const remedy = 15 * time.Second

type fault struct {
	name  string
	apply func(context.Context, *cluster)
	// In place of apply and the measurement. It panics if a command does the wrong thing.
	operate func(*cluster)
	// Zero for three.
	nodes int
	// After this time no request may fail, and no leader may change.
	remedy time.Duration
	// Added to the timeout of requests, and to the measurement. A transaction waits for up to ten commits in a row.
	extraTime time.Duration
	// A regular expression for the kinds of problems and the notes in each node's status.
	named string
	// The victim must lose its leaders; it need not serve; no healthy majority is left without the other node.
	moves, isVictimOut, needsOther bool
	// How soon it shows is a matter of chance, so leaders may still be moving.
	isRandom bool
}

var faults = []fault{
	{name: "all-disks-slow", apply: slowDisks, extraTime: remedy, named: "syncs take"},
	{name: "slow-and-killed", apply: slowDisksAndKill, remedy: 2 * remedy, extraTime: remedy, named: "node_unreachable", moves: true, isVictimOut: true, needsOther: true},
	{name: "one-disk-slow", apply: slowDisk, remedy: remedy, named: "node_slow", moves: true, needsOther: true},
	{name: "starved", apply: starve, remedy: remedy, named: "node_slow", moves: true},
	{name: "full-links", apply: fillLinks},
	{name: "dead-connection", apply: dropConnection, remedy: 5 * time.Second, named: `^\[\]`},
	{name: "cut-link", apply: cutLink(""), remedy: remedy, named: "link_cut", moves: true, needsOther: true},
	{name: "large-packets", apply: cutLink("meta length gt 1200"), remedy: remedy, named: "link_cut", moves: true, needsOther: true},
	{name: "closed-port", apply: closePort, remedy: remedy, named: "node_unreachable", moves: true, isVictimOut: true, needsOther: true},
	{name: "packet-loss", apply: losePackets, remedy: remedy, named: "slow|node_unreachable", isVictimOut: true, isRandom: true},
	{name: "name-server", apply: hangNameServer, remedy: 2 * remedy, named: `^\[\]`, isRandom: true},
	{name: "five-one-disk-slow", apply: slowDisk, nodes: 5, remedy: remedy, named: "node_slow", moves: true},
	{name: "five-cut-link", apply: cutLink(""), nodes: 5, remedy: remedy, named: "link_cut", moves: true},
}

func (c *cluster) delaySyncs(node int, delay time.Duration) {
	lab.DelaySyncs(c.processes[node].Pid, delay)
}

func slowDisk(_ context.Context, c *cluster) { c.delaySyncs(c.victim, 600*time.Millisecond) }

func slowDisks(_ context.Context, c *cluster) {
	for _, node := range c.nodes {
		c.delaySyncs(node, 1200*time.Millisecond)
	}
}

func slowDisksAndKill(ctx context.Context, c *cluster) {
	slowDisks(ctx, c)
	time.Sleep(5 * time.Second)
	lab.Check(c.processes[c.victim].Kill())
}

// starve lets the node run for a tenth of the time, as a CPU quota would.
func starve(ctx context.Context, c *cluster) {
	go func() {
		for ctx.Err() == nil {
			lab.Check(c.processes[c.victim].Signal(syscall.SIGSTOP))
			time.Sleep(225 * time.Millisecond)
			lab.Check(c.processes[c.victim].Signal(syscall.SIGCONT))
			time.Sleep(25 * time.Millisecond)
		}
	}()
}

func fillLinks(ctx context.Context, c *cluster) {
	for _, node := range c.nodes {
		lab.Shell("tc -n n%d qdisc add dev eth0 root tbf rate 50mbit burst 256k latency 20ms", node)
	}
	flood(ctx, c)
}

func cutLink(packets string) func(context.Context, *cluster) {
	return func(_ context.Context, c *cluster) {
		lab.Filter(c.victim, "ip saddr %s %s drop", lab.Host(c.neighbor()), packets)
		lab.Filter(c.neighbor(), "ip saddr %s %s drop", lab.Host(c.victim), packets)
	}
}

func closePort(_ context.Context, c *cluster) { lab.Filter(c.victim, "tcp dport %d drop", peerPort) }

func losePackets(_ context.Context, c *cluster) {
	lab.Filter(c.victim, "ip saddr != %s numgen random mod 5 == 0 drop", lab.Outside)
	for _, node := range c.nodes {
		lab.Filter(node, "ip saddr %s numgen random mod 5 == 0 drop", lab.Host(c.victim))
	}
}

// bytesSent lists the connections between two nodes by their ports: first that of `from`, then that of `to`.
func bytesSent(from, to int) map[[2]string]int {
	sent, listed := map[[2]string]int{}, lab.Shell("ss -N n%d -HtinO state established dst %s", from, lab.Host(to))
	for _, it := range regexp.MustCompile(`:(\d+) +[\d.]+:(\d+).* bytes_sent:(\d+)`).FindAllStringSubmatch(listed, -1) {
		sent[[2]string{it[1], it[2]}] = lab.Must(strconv.Atoi(it[3]))
	}
	return sent
}

// dropConnection silences the one connection that carries the neighbor's puts to the leader.
func dropConnection(ctx context.Context, c *cluster) {
	const size = 500_000
	before := bytesSent(c.neighbor(), c.victim)
	lab.Must(c.keys[c.neighbor()].Put(ctx, "large", strings.Repeat("x", size)))
	for ports, bytes := range bytesSent(c.neighbor(), c.victim) {
		if bytes-before[ports] >= size {
			lab.Filter(c.victim, "tcp sport %s tcp dport %s drop", ports[0], ports[1])
			lab.Filter(c.neighbor(), "tcp sport %s tcp dport %s drop", ports[1], ports[0])
			return
		}
	}
	panic("no connection carried the put")
}

// hangNameServer then resets the victim's connections, so that the names are needed. Go caches the hosts file for 5 s.
func hangNameServer(ctx context.Context, c *cluster) {
	silent := lab.Must(net.ListenPacket("udp", lab.Outside+":53"))
	context.AfterFunc(ctx, func() { silent.Close() })
	lab.Check(os.Truncate("hosts", 0))
	time.Sleep(6 * time.Second)
	for _, node := range c.nodes {
		for ports := range bytesSent(node, c.victim) {
			lab.Filter(c.victim, "tcp sport %s tcp dport %s tcp flags & rst == 0 reject with tcp reset", ports[0], ports[1])
			lab.Filter(node, "tcp sport %s tcp dport %s tcp flags & rst == 0 reject with tcp reset", ports[1], ports[0])
		}
	}
}
