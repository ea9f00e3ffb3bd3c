// Checks that memory, descriptors and disk level off, from samples between the episodes.

package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"

	"degraded/lab"
)

// A sample has the survivor's memory in MiB and its descriptors, and the MiB of the replicas on all nodes.
type sample map[string]float64

// Growth by up to a fifth and this much is noise: moves change what a node stores, and allocators keep memory.
var noise = sample{"memory": 16, "descriptors": 40, "disk": 60}

var anonymous = regexp.MustCompile(`RssAnon:\s+(\d+)`)

func (s *soak) measure() sample {
	proc := fmt.Sprint("/proc/", s.primary.processes[s.survivor].Pid)
	kib := lab.Must(strconv.ParseFloat(string(anonymous.FindSubmatch(lab.Must(os.ReadFile(proc + "/status")))[1]), 64))
	it := sample{"memory": kib / 1024, "descriptors": float64(len(lab.Must(os.ReadDir(proc + "/fd"))))}
	for _, node := range s.primary.nodes {
		_ = filepath.Walk(s.primary.file("data%d", node), func(_ string, file fs.FileInfo, err error) error {
			if err == nil { // files disappear meanwhile
				it["disk"] += float64(file.Sys().(*syscall.Stat_t).Blocks) * 512 / (1 << 20)
			}
			return nil
		})
	}
	say("  memory %.0f MiB, %.0f descriptors, disk %.0f MiB", it["memory"], it["descriptors"], it["disk"])
	return it
}

// checkGrowth compares the lowest values of the middle and the last third. A peak passes, but a leak raises the floor.
func checkGrowth(samples []sample) {
	third := len(samples) / 3
	if third < 3 {
		say("too few samples to judge growth")
		return
	}
	for _, name := range []string{"memory", "descriptors", "disk"} {
		lowest := func(samples []sample) float64 {
			return slices.MinFunc(samples, func(a, b sample) int { return int(a[name] - b[name]) })[name]
		}
		middle, last := lowest(samples[third:2*third]), lowest(samples[2*third:])
		if say("%s: at least %.0f in the middle third, and %.0f in the last", name, middle, last); last > middle*1.2+noise[name] {
			fail(name, "it grew from %.0f to %.0f", middle, last)
		}
	}
}
