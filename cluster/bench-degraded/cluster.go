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

	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	clientPort = 7400
	peerPort   = 7401
	// The address of the clients, and of the name server.
	outside = "10.78.0.100"
)

// A cluster has default settings, and each node in its own network namespace. Peers find each other by name.
type cluster struct {
	nodes     []int
	victim    int
	processes map[int]*os.Process
	keys      map[int]*etcd.Client
}

func isEtcd() bool            { return filepath.Base(flag.Arg(0)) == "etcd" }
func host(node int) string    { return fmt.Sprint("10.78.0.", node) }
func address(node int) string { return fmt.Sprint(host(node), ":", clientPort) }
func peer(node int) string    { return fmt.Sprintf("node%d.test:%d", node, peerPort) }

// neighbor is the other end of a faulty link, and other is never part of a fault.
func (c *cluster) neighbor() int { return c.victim%len(c.nodes) + 1 }
func (c *cluster) other() int    { return c.neighbor()%len(c.nodes) + 1 }

func shell(format string, values ...any) string {
	command := exec.Command("sh", "-ec", fmt.Sprintf(format, values...))
	command.Stderr = os.Stderr
	return string(must(command.Output()))
}

func balsa(node int, format string, values ...any) (string, error) {
	command := exec.Command(flag.Arg(0), strings.Fields(fmt.Sprintf(format, values...))...)
	command.Env = append(os.Environ(), "BALSA_SERVERS="+address(node))
	output, err := command.Output()
	return string(output), err
}

func startCluster(it fault) *cluster {
	c := &cluster{processes: map[int]*os.Process{}, keys: map[int]*etcd.Client{}}
	shell(`mkdir -p /run/netns; mount -t tmpfs none /run/netns
		touch hosts; mount --bind hosts /etc/hosts; echo nameserver %[1]s > resolv.conf; mount --bind resolv.conf /etc/resolv.conf
		ip link set lo up; ip link add switch up type bridge; ip address add %[1]s/24 dev switch`, outside)
	for node := 1; node <= cmp.Or(it.nodes, 3); node++ {
		c.nodes = append(c.nodes, node)
		// Without offloading, the firewall sees single packets.
		shell(`ip netns add n%[1]d; ip link add port%[1]d up master switch type veth peer eth0 netns n%[1]d
			ip -n n%[1]d address add %[2]s/24 dev eth0; ip -n n%[1]d link set eth0 gso_max_segs 1 up; ip -n n%[1]d link set lo up
			ip netns exec n%[1]d nft 'add table faults; add chain faults in { type filter hook input priority 0; }'
			echo %[2]s node%[1]d.test >> hosts`, node, host(node))
	}
	for _, node := range c.nodes {
		command := exec.Command("ip", append([]string{"netns", "exec", fmt.Sprint("n", node), flag.Arg(0)}, c.arguments(node)...)...)
		command.Stderr = must(os.Create(fmt.Sprint(node, ".log")))
		check(command.Start())
		c.processes[node] = command.Process
		c.keys[node] = must(etcd.New(etcd.Config{Endpoints: []string{address(node)}, Logger: zap.NewNop()}))
	}
	until("a first put", func() bool { return within(func(ctx context.Context) error { return c.put(ctx, 1) }) == nil })
	if !isEtcd() {
		for topic, count := range map[string]int{"records": partitions, "transactions": partitions, "bulk": bulkPartitions} {
			must(balsa(1, "topic create %s --partitions %d", topic, count))
		}
	}
	return c
}

func (c *cluster) arguments(node int) []string {
	config := fmt.Sprintf("node_id = %d\ndata_dir = \"%[1]d\"\ninsecure_beyond_loopback = true\n", node)
	config += fmt.Sprintf("[listen]\nclient = %q\npeer = \"%s:%d\"\n", address(node), host(node), peerPort)
	var members []string
	for _, id := range c.nodes {
		config += fmt.Sprintf("[[nodes]]\nid = %d\nclient = %q\npeer = %q\n", id, address(id), peer(id))
		members = append(members, fmt.Sprint(id, "=http://", peer(id)))
	}
	if isEtcd() {
		return strings.Fields(fmt.Sprintf(`--name %d --listen-client-urls http://%s --advertise-client-urls http://%[2]s
			--listen-peer-urls http://%s:%d --initial-advertise-peer-urls http://%s --initial-cluster %s`,
			node, address(node), host(node), peerPort, peer(node), strings.Join(members, ",")))
	}
	check(os.WriteFile(fmt.Sprint(node, ".toml"), []byte(config), 0o600))
	return []string{"start", "--config", fmt.Sprint(node, ".toml")}
}

func (c *cluster) keysStatus(node int) *etcd.StatusResponse {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return must(c.keys[node].Status(ctx, address(node)))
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
		check(json.Unmarshal([]byte(must(balsa(node, "status -o json"))), &parsed))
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
