// What an operator does: the set-up, the upgrade, moves, replacements and backups, and the two recoveries at the end.

package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"degraded/lab"
)

const mirrorOptions = "--from-config source.properties --topics events|results|jobs|table --accept acls"

// The feature levels of release 0.6.0, which `run` builds, and of this code.
const (
	releaseLevel = 6
	currentLevel = 7
)

func (s *soak) setUp() {
	lab.Build(8)
	lab.Check(os.MkdirAll("store/bucket", 0o700))
	start("store", exec.Command(flag.Arg(2), "serve", "s3", "store", "--addr", lab.Outside+":9000", "--auth-key", "soak,"+password))
	s.primary, s.standby = newCluster("primary", flag.Arg(1), 1, 2, 3, 4, 5), newCluster("standby", binary(), 6, 7, 8)
	s.primary.eventually("archive enable s3://bucket/archive")
	for _, topic := range []string{"events", "results", "jobs"} {
		s.primary.must("topic create %s --partitions %d --local-retention 30s", topic, partitions)
	}
	s.primary.must("topic create table --partitions 2 --compact --compaction-lag-max 30s")
	s.primary.must("topic create bulk --partitions 10 --retention 20s")
	write("source.properties", fmt.Sprintf("bootstrap.servers=%s\nsecurity.protocol=SASL_SSL\nssl.ca.location=primary/ca.pem\n"+
		"sasl.mechanism=SCRAM-SHA-256\nsasl.username=admin\nsasl.password=%s\n", strings.Join(s.primary.servers(), ","), password))
	s.startMirror()
	say("five nodes of the release run, with an archive and a standby; node %d is the survivor", s.survivor)
}

func (s *soak) startMirror() {
	options := mirrorOptions
	if !s.isUpgraded {
		// The release's feature level does not let a mirror read them.
		options += " --accept sessions"
	}
	s.mirror = start("mirror", s.standby.command(context.Background(), s.standby.servers(), "mirror run %s", options))
}

// upgrade includes a crash while versions are mixed. The release promises nothing under the other faults.
func (s *soak) upgrade() {
	s.primary.awaitLevel(releaseLevel)
	crashAfter := s.random.IntN(4)
	for count, index := range s.random.Perm(5) {
		s.play(episode{action: action{"upgrade", (*soak).upgradeNode}, target: index + 1})
		if count == crashAfter {
			s.play(episode{fault: faults[0], victim: 1 + s.random.IntN(5), lasts: 10 * time.Second})
		}
	}
	s.primary.awaitLevel(currentLevel)
	s.isUpgraded = true
	s.restartMirror(episode{})
	s.primary.must("archive enable s3://bucket/archive --deletion-delay 1m")
}

type action struct {
	name string
	// Nil for none.
	do func(*soak, episode)
}

// These may run beside a fault.
var actions = []action{{"move", (*soak).move}, {"backup", (*soak).backUp}, {"restart the mirror", (*soak).restartMirror}}

func (s *soak) upgradeNode(it episode) {
	s.primary.processes[it.target].stop(syscall.SIGTERM)
	s.primary.binaries[it.target] = binary()
	s.primary.start(it.target)
}

func (s *soak) replace(it episode) {
	s.primary.processes[it.target].stop(syscall.SIGKILL)
	lab.Check(os.RemoveAll(s.primary.file("data%d", it.target)))
	s.primary.eventually("node replace %d", it.target)
	s.primary.start(it.target)
}

func (s *soak) move(it episode) {
	topics := []string{"events", "results", "jobs", "table", "profiles", "accounts", "sequence", "invoices", "large"}
	topic := topics[(5*it.victim+it.target)%len(topics)]
	s.primary.eventually("partition move %s --partition %d --to %d,%d,%d", topic, it.order[3]%2, it.order[0]+1, it.order[1]+1, it.order[2]+1)
}

func (s *soak) backUp(episode) {
	s.primary.must("backup %s --keep 5m", backups)
}

func (s *soak) restartMirror(episode) {
	s.mirror.stop(syscall.SIGKILL)
	s.startMirror()
}

// failOver is planned, or follows the loss of the primary after the mirror has caught up.
func (s *soak) failOver() {
	isPlanned := s.random.IntN(2) == 0
	say("failing over; planned: %v", isPlanned)
	if !s.mirror.runs() {
		panic("the mirror has exited by itself")
	}
	if isPlanned {
		s.standby.eventually("mirror promote --move %s", mirrorOptions)
	} else {
		s.standby.must("mirror run --once %s", mirrorOptions)
	}
	for _, node := range s.primary.processes {
		node.stop(syscall.SIGKILL)
	}
	if !isPlanned {
		s.standby.must("mirror promote --force --topics .*")
	}
	s.standby.awaitHealth(time.Minute)
	s.load.verify(s.standby, false)
	s.load.resume(s.standby)
}

func (s *soak) restore() {
	say("restoring the last backup")
	s.primary.must("backup verify %s", backups)
	s.primary.must("restore %s --dir restored --old-nodes-gone --config primary/1.toml primary/2.toml primary/3.toml", backups)
	restored := &cluster{"primary", []int{1, 2, 3}, map[int]*process{}, s.primary.binaries}
	for _, node := range restored.nodes {
		restored.startFrom(node, fmt.Sprintf("restored/node%d/node.toml", 1000+node))
	}
	restored.awaitHealth(time.Minute)
	s.load.verify(restored, true)
	s.load.verifyLevel7(restored)
	s.load.resume(restored)
}
