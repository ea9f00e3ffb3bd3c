package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"degraded/lab"
	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	clientPort = 7400
	peerPort   = 7401
)

// A cluster has default settings, and each node in its own network namespace. Peers find each other by name.
type cluster struct {
	nodes     []int
	victim    int
	processes map[int]*os.Process
	keys      map[int]*etcd.Client
}

func isEtcd() bool            { return filepath.Base(flag.Arg(0)) == "etcd" }
func address(node int) string { return fmt.Sprint(lab.Host(node), ":", clientPort) }
func peer(node int) string    { return fmt.Sprintf("node%d.test:%d", node, peerPort) }

// neighbor is the other end of a faulty link, and other is never part of a fault.
func (c *cluster) neighbor() int { return c.victim%len(c.nodes) + 1 }
func (c *cluster) other() int    { return c.neighbor()%len(c.nodes) + 1 }

func balsa(node int, format string, values ...any) (string, error) {
	command := exec.Command(flag.Arg(0), strings.Fields(fmt.Sprintf(format, values...))...)
	command.Env = append(os.Environ(), "BALSA_SERVERS="+address(node))
	output, err := command.Output()
	return string(output), err
}

func startCluster(it fault) *cluster {
	c := &cluster{processes: map[int]*os.Process{}, keys: map[int]*etcd.Client{}}
	for node := range cmp.Or(it.nodes, 3) {
		c.nodes = append(c.nodes, node+1)
	}
	lab.Build(len(c.nodes))
	for _, node := range c.nodes {
		command := lab.On(node, append([]string{flag.Arg(0)}, c.arguments(node)...)...)
		command.Stderr = lab.Must(os.Create(fmt.Sprint(node, ".log")))
		lab.Check(command.Start())
		c.processes[node] = command.Process
		c.keys[node] = lab.Must(etcd.New(etcd.Config{Endpoints: []string{address(node)}, Logger: zap.NewNop()}))
	}
	until("a first put", func() bool { return within(func(ctx context.Context) error { return c.put(ctx, 1) }) == nil })
	if !isEtcd() {
		for topic, count := range map[string]int{"records": partitions, "transactions": partitions, "bulk": bulkPartitions} {
			lab.Must(balsa(1, "topic create %s --partitions %d", topic, count))
		}
	}
	return c
}

func (c *cluster) arguments(node int) []string {
	config := fmt.Sprintf("node_id = %d\ndata_dir = \"%[1]d\"\ninsecure_beyond_loopback = true\n", node)
	config += fmt.Sprintf("[listen]\nclient = %q\npeer = \"%s:%d\"\n", address(node), lab.Host(node), peerPort)
	var members []string
	for _, id := range c.nodes {
		config += fmt.Sprintf("[[nodes]]\nid = %d\nclient = %q\npeer = %q\n", id, address(id), peer(id))
		members = append(members, fmt.Sprint(id, "=http://", peer(id)))
	}
	if isEtcd() {
		return strings.Fields(fmt.Sprintf(`--name %d --listen-client-urls http://%s --advertise-client-urls http://%[2]s
			--listen-peer-urls http://%s:%d --initial-advertise-peer-urls http://%s --initial-cluster %s`,
			node, address(node), lab.Host(node), peerPort, peer(node), strings.Join(members, ",")))
	}
	lab.Check(os.WriteFile(fmt.Sprint(node, ".toml"), []byte(config), 0o600))
	return []string{"start", "--config", fmt.Sprint(node, ".toml")}
}

func (c *cluster) keysStatus(node int) *etcd.StatusResponse {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return lab.Must(c.keys[node].Status(ctx, address(node)))
}

// chooseVictim first waits until the leaders have stayed in place for longer than their return to preferred nodes takes.
func (c *cluster) chooseVictim() {
	terms, since := 0, time.Now()
	until("leaders settle", func() bool {
		if now := c.terms(); now != terms {
			terms, since = now, time.Now()
		}
		return isEtcd() || time.Since(since) > 13*time.Second
	})
	c.victim = 1 + slices.IndexFunc(c.nodes, func(node int) bool { it := c.keysStatus(node); return it.Leader == it.Header.MemberId })
}

type partition struct{ Leader, Term int }

type status struct {
	Partitions []partition
	Problems   []struct{ Kind string } `json:"problem_details"`
	Notes      []string
}

func (c *cluster) status(node int) (parsed status) {
	if !isEtcd() {
		lab.Check(json.Unmarshal([]byte(lab.Must(balsa(node, "status -o json"))), &parsed))
	}
	return parsed
}

func (s status) kinds() (kinds []string) {
	for _, problem := range s.Problems {
		kinds = append(kinds, problem.Kind)
	}
	return slices.Compact(kinds)
}

func (c *cluster) terms() (sum int) {
	if isEtcd() {
		return int(c.keysStatus(c.other()).RaftTerm)
	}
	for _, it := range c.status(c.other()).Partitions {
		sum += it.Term
	}
	return sum
}
