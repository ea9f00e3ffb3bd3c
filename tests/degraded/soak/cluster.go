package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"degraded/lab"
)

const (
	password = "only-for-this-run"
	backups  = "s3://bucket/backups"
)

var storeEnvironment = []string{"AWS_ENDPOINT_URL=http://" + lab.Outside + ":9000", "AWS_ACCESS_KEY_ID=soak", "AWS_SECRET_ACCESS_KEY=" + password}

func binary() string { return flag.Arg(0) }

type process struct {
	*os.Process
	exited chan struct{}
}

func start(name string, command *exec.Cmd) *process {
	log := lab.Must(os.OpenFile(name+".log", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600))
	defer log.Close()
	command.Stdout, command.Stderr = log, log
	lab.Check(command.Start())
	it := &process{command.Process, make(chan struct{})}
	go func() { _ = command.Wait(); close(it.exited) }()
	return it
}

func (p *process) runs() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

func (p *process) stop(signal syscall.Signal) {
	_ = p.Signal(signal) // it may have exited
	until("a process exits", func() bool { return !p.runs() })
}

// A cluster has TLS and permissions. Its files are in a directory of its name, and a node's id is its host's number.
type cluster struct {
	name      string
	nodes     []int
	processes map[int]*process
	binaries  map[int]string
}

func address(node int) string { return lab.Host(node) + ":7400" }

func (c *cluster) servers() (servers []string) {
	for _, node := range c.nodes {
		servers = append(servers, address(node))
	}
	return servers
}

func (c *cluster) file(format string, values ...any) string {
	return c.name + "/" + fmt.Sprintf(format, values...)
}

func newCluster(name, program string, nodes ...int) *cluster {
	c := &cluster{name, nodes, map[int]*process{}, map[int]string{}}
	lab.Shell("%s certificate authority --dir %s", binary(), name)
	members := ""
	for _, node := range nodes {
		members += fmt.Sprintf("[[nodes]]\nid = %d\nclient = %q\npeer = '%s:7401'\n", node, address(node), lab.Host(node))
	}
	for _, node := range nodes {
		lab.Shell("%s certificate node %s --dir %s", binary(), lab.Host(node), name)
		// Small segments let the disks level off soon.
		write(c.file("%d.toml", node), fmt.Sprintf(`node_id = %d
			data_dir = 'data%[1]d'
			segment_bytes = 4194304
			insecure_beyond_loopback = true # so that the first user can be added
			tls = 'only'
			tls_nodes = 'only'
			tls_ca = 'ca.pem'
			tls_certificate = '%[2]s.pem'
			tls_key = '%[2]s.key'
			listen = {client = '%[2]s:7400', peer = '%[2]s:7401'}
			%[3]s`, node, lab.Host(node), members))
		c.binaries[node] = program
		c.start(node)
	}
	write(c.file("password"), password)
	write(c.file("credentials.toml"), "tls_ca = 'ca.pem'")
	c.eventually("user add admin --role root --password-file %s", c.file("password"))
	write(c.file("credentials.toml"), fmt.Sprintf("tls_ca = 'ca.pem'\nuser = 'admin'\npassword = %q", password))
	c.eventually("rights on")
	c.must("user add app --password-file %s", c.file("password"))
	c.must("grant app all topic * group * transactional-id *")
	c.must("grant app read,write keys /soak/*")
	return c
}

func write(file, text string) { lab.Check(os.WriteFile(file, []byte(text), 0o600)) }

func (c *cluster) start(node int) { c.startFrom(node, c.file("%d.toml", node)) }

func (c *cluster) startFrom(node int, config string) {
	c.processes[node] = start(c.file("%d", node), lab.On(node, c.binaries[node], "start", "--config", config))
}

func (c *cluster) command(ctx context.Context, servers []string, format string, values ...any) *exec.Cmd {
	command := exec.CommandContext(ctx, binary(), strings.Fields(fmt.Sprintf(format, values...))...)
	command.Env = append(os.Environ(), "BALSA_SERVERS="+strings.Join(servers, ","), "BALSA_CREDENTIALS="+c.file("credentials.toml"))
	return command
}

func (c *cluster) balsa(servers []string, format string, values ...any) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	var messages strings.Builder
	command := c.command(ctx, servers, format, values...)
	command.Stderr = &messages
	output, err := command.Output()
	if err != nil {
		err = fmt.Errorf("balsa %s: %w: %s", fmt.Sprintf(format, values...), err, &messages)
	}
	return string(output), err
}

func (c *cluster) must(format string, values ...any) string {
	return lab.Must(c.balsa(c.servers(), format, values...))
}

func (c *cluster) eventually(format string, values ...any) {
	var err error
	within(3*time.Minute, func() bool { _, err = c.balsa(c.servers(), format, values...); return err == nil })
	lab.Check(err)
}

func (c *cluster) tls() *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(lab.Must(os.ReadFile(c.file("ca.pem"))))
	return &tls.Config{RootCAs: roots}
}

type status struct {
	Level    int
	Problems []string
	Details  []struct {
		Kind       string
		Node, Peer int
	} `json:"problem_details"`
	Partitions []struct {
		Topic       string
		Start, Tail int64
	}
}

// status has a problem of its own if the node does not answer.
func (c *cluster) status(node int) (parsed status) {
	output, err := c.balsa([]string{address(node)}, "status -o json --timeout 10s")
	if err != nil {
		return status{Problems: []string{err.Error()}}
	}
	lab.Check(json.Unmarshal([]byte(output), &parsed))
	return parsed
}

func (c *cluster) awaitLevel(level int) {
	for _, node := range c.nodes {
		until(fmt.Sprint("node ", node, " is at feature level ", level), func() bool { return c.status(node).Level == level })
	}
	say("%s is at feature level %d", c.name, level)
}

// awaitHealth fails the status check unless all is well on every node within the limit.
func (c *cluster) awaitHealth(limit time.Duration) {
	var problems []string
	isWell := within(limit, func() bool {
		for _, node := range c.nodes {
			if !c.processes[node].runs() {
				panic(fmt.Sprint("node ", node, " has exited by itself"))
			}
			if problems = c.status(node).Problems; len(problems) > 0 {
				return false
			}
		}
		return true
	})
	if !isWell {
		fail("status", "%s still has problems after %v: %v", c.name, limit, problems)
	}
}
