// Runs everything at once: five secured nodes, an archive and a standby, with real clients, faults and an operator.
package main

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"degraded/lab"
)

const usage = `usage: go run -C tests/degraded ./soak [OPTIONS] BALSA RELEASE RCLONE

These are the absolute paths of an optimised balsa, of the release to upgrade from, and of rclone. Needs Linux, root,
iproute2, nftables and strace, and an otherwise idle machine. The seed repeats the faults and the operator's actions, but
not their timing. The run ends with a failover to the standby, and a restore. The exit code is 1 if a check fails:

  lost, doubled               an acknowledged record, result, job, value or change is missing, or appears twice
  lookup                      a lookup by key is not linearizable, or disagrees with the log
  condition                   a version or an expected offset has no winner or two, or a retry has another outcome
  fence                       a lower token follows a higher one, a refused append is stored, or the highest is refused
  batch                       a large batch is missing, doubled or changed
  stalled                     a kind of client did not resume in time, or a lock was lost
  status                      it does not name a fault, or still names one after its end
  memory, descriptors, disk   they keep growing; only runs of about ten minutes or more can tell
`

var (
	seed     = flag.Uint64("seed", 1, "chooses the faults and actions")
	duration = flag.Duration("time", 40*time.Minute, "after which no further fault begins")
	sabotage = flag.Bool("sabotage", false, "break each rule on purpose, and fail unless every check notices")
	only     = flag.String("only", "", "a regular expression for the faults and actions after the upgrade")

	began    = time.Now()
	failures = struct {
		sync.Mutex
		byCheck map[string]int
	}{byCheck: map[string]int{}}
)

var checks = []string{"lost", "doubled", "lookup", "condition", "fence", "batch", "stalled", "status", "memory", "descriptors", "disk"}

func say(format string, values ...any) {
	fmt.Printf("%s %5.0f s  %s\n", time.Now().UTC().Format("15:04:05"), time.Since(began).Seconds(), fmt.Sprintf(format, values...))
}

// fail lets the run continue, since later checks may explain the failure.
func fail(check, format string, values ...any) {
	failures.Lock()
	defer failures.Unlock()
	if failures.byCheck[check]++; failures.byCheck[check] <= 20 {
		say("FAILED %s: %s", check, fmt.Sprintf(format, values...))
	}
}

func within(limit time.Duration, isDone func() bool) bool {
	for deadline := time.Now().Add(limit); !isDone(); time.Sleep(500 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

func until(what string, isDone func() bool) {
	if !within(3*time.Minute, isDone) {
		panic("not within three minutes: " + what)
	}
}

type soak struct {
	random           *rand.Rand
	primary, standby *cluster
	mirror           *process
	load             *load
	isUpgraded       bool
	// It is not restarted after the upgrade, so that a leak in it would show.
	survivor int
	samples  []sample
}

func run() {
	s := &soak{random: rand.New(rand.NewPCG(*seed, 0))}
	s.survivor = 1 + s.random.IntN(5)
	s.setUp()
	s.load = startLoad(s.primary)
	s.upgrade()
	s.load.startLevel7()
	if *sabotage {
		s.sabotage()
	}
	for !*sabotage && time.Since(began) < *duration {
		s.play(s.draw())
		s.samples = append(s.samples, s.measure())
		s.load.large.reread(s.primary)
	}
	checkGrowth(s.samples)
	s.load.large.keep(s.primary)
	s.load.finish()
	s.load.verify(s.primary, true)
	s.load.verifyLevel7(s.primary)
	s.primary.must("backup %s", backups)
	s.failOver()
	s.restore()
}

func passed() bool {
	failed := slices.Sorted(maps.Keys(failures.byCheck))
	if *sabotage {
		missed := slices.DeleteFunc(slices.Clone(checks), func(check string) bool { return slices.Contains(failed, check) })
		say("checks that noticed the sabotage: %v; that did not: %v", failed, missed)
		return len(missed) == 0
	}
	say("seed %d; failed checks: %v", *seed, failures.byCheck)
	return len(failed) == 0
}

func main() {
	flag.Usage = func() { fmt.Fprint(os.Stderr, usage, "\n"); flag.PrintDefaults() }
	if flag.Parse(); flag.NArg() != 3 || slices.ContainsFunc(flag.Args(), func(path string) bool { return !filepath.IsAbs(path) }) {
		flag.Usage()
		os.Exit(2)
	}
	if os.Getpid() == 1 {
		if run(); !passed() {
			os.Exit(1)
		}
		return
	}
	dir := lab.Must(os.MkdirTemp("", "balsa-soak-"))
	command := lab.Isolated(dir)
	command.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir}, storeEnvironment...)
	if err := command.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "the soak failed; its logs are in", dir)
		os.Exit(1)
	}
	lab.Check(os.RemoveAll(dir))
}
