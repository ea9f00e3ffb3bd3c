// Applies each fault of guarantee 16 to real nodes in network namespaces, while Kafka and etcd clients use them.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"degraded/lab"
)

const usage = `usage: go run -C tests/degraded . [OPTIONS] PROGRAM

PROGRAM is the absolute path of balsa, or of etcd for comparison. Needs Linux, root, iproute2, nftables and strace. Each
fault gets its own cluster in a private network, and takes under a minute. It hits the node that leads the keys.
The exit code is 1 if Balsa breaks guarantee 16.

  put ms, append ms   the median through the other nodes: before the fault, and from 15 s after it began
  failed              requests of any client in that time, through every node that can still serve
  slowest s           of those requests
  elections           in that time, or since the fault began if it should cause none
`

const row = "%-20v %13v %13v %9v %9v %9v  %v\n"

var (
	duration = flag.Duration("time", 20*time.Second, "for which each fault is measured")
	only     = flag.String("only", "", "a regular expression for the faults to apply")
	parallel = flag.Int("parallel", 1, "clusters at a time")
)

func until(what string, isDone func() bool) {
	for began := time.Now(); !isDone(); time.Sleep(200 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			panic("not within a minute: " + what)
		}
	}
}

// measure prints the row of one fault, and returns what breaks the guarantee.
func measure(it fault) (broken []string) {
	requestTimeout += it.extraTime
	c := startCluster(it)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	load := startClients(ctx, c)
	healthy := time.Now()
	time.Sleep(4 * time.Second)
	terms, began := c.terms(), time.Now()
	it.apply(ctx, c)
	from := began
	if it.remedy > 0 {
		time.Sleep(it.remedy)
		terms, from = c.terms(), time.Now()
	}
	time.Sleep(*duration + it.extraTime)
	to, elections := time.Now(), c.terms()-terms
	if elections != 0 && !it.isRandom {
		broken = append(broken, fmt.Sprint(elections, " elections"))
	}
	if !isEtcd() {
		broken = append(broken, checkStatus(c, it)...)
	}
	stop()
	broken = append(broken, load.finish()...)

	failures, total, slowest := load.failures(from, to, func(node int) bool { return node != c.victim || !it.isVictimOut })
	broken = append(broken, slices.Compact(slices.Sorted(slices.Values(failures)))...)
	medians := func(kind string) string {
		return load.median(kind, healthy, began, c.victim) + " / " + load.median(kind, from, to, c.victim)
	}
	fmt.Printf(row, it.name, medians("put"), medians("append"), fmt.Sprint(len(failures), "/", total),
		fmt.Sprintf("%.1f", slowest.Seconds()), elections, strings.Join(c.status(c.other()).kinds(), " "))
	return broken
}

func checkStatus(c *cluster, it fault) (broken []string) {
	for _, node := range c.nodes {
		if node == c.victim && it.isVictimOut {
			continue
		}
		status := c.status(node)
		if named := fmt.Sprint(status.kinds(), status.Notes); !lab.Must(regexp.MatchString(it.named, named)) {
			broken = append(broken, fmt.Sprintf("node %d does not name %s: %s", node, it.named, named))
		}
		if it.moves && slices.ContainsFunc(status.Partitions, func(p partition) bool { return p.Leader == c.victim }) {
			broken = append(broken, fmt.Sprintf("node %d still leads, as node %d sees it", c.victim, node))
		}
	}
	if output, err := balsa(c.other(), "node can-stop %d", c.victim); it.moves && err != nil {
		broken = append(broken, fmt.Sprint("the faulty node may not be stopped: ", output, err))
	}
	if _, err := balsa(c.other(), "node can-stop %d", c.other()); it.needsOther && err == nil {
		broken = append(broken, "the node that every majority needs may be stopped")
	}
	return broken
}

// isolate runs this program again for one fault.
func isolate(it fault) error {
	var causes strings.Builder
	dir := lab.Must(os.MkdirTemp("", "balsa-degraded-"))
	command := lab.Isolated(dir)
	command.Env, command.Stderr = append(os.Environ(), "FAULT="+it.name), &causes
	if err := command.Run(); err != nil {
		return fmt.Errorf("%s failed (%w); the logs are in %s\n%s", it.name, err, dir, &causes)
	}
	return os.RemoveAll(dir)
}

func main() {
	flag.Usage = func() { fmt.Fprint(os.Stderr, usage, "\n"); flag.PrintDefaults() }
	if flag.Parse(); flag.NArg() != 1 {
		flag.Usage()
		os.Exit(2)
	}
	if !isEtcd() {
		faults = append(faults, operations...)
	}
	if at := slices.IndexFunc(faults, func(it fault) bool { return it.name == os.Getenv("FAULT") }); at >= 0 && os.Getpid() == 1 {
		if it := faults[at]; it.operate != nil {
			it.operate(startCluster(it))
			fmt.Printf(row, it.name, "-", "-", "-", "-", "-", "")
		} else if broken := measure(it); len(broken) > 0 && !isEtcd() {
			fmt.Fprintln(os.Stderr, " ", strings.Join(broken, "\n  "))
			os.Exit(1)
		}
		return
	}
	fmt.Printf(row, "fault", "put ms", "append ms", "failed", "slowest s", "elections", "status names")
	var running sync.WaitGroup
	failures := make([]error, len(faults))
	turns := make(chan bool, *parallel)
	for at, it := range faults {
		if lab.Must(regexp.MatchString(*only, it.name)) {
			turns <- true
			running.Go(func() {
				failures[at] = isolate(it)
				<-turns
			})
		}
	}
	running.Wait()
	// The causes come last, where a shortened log still shows them.
	if err := errors.Join(failures...); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
