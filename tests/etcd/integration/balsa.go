// Nodes of Balsa in place of etcd's members, for etcd's own integration tests.
//
// `run` puts this file into the framework of those tests. Its functions take the place of the framework's functions of
// the same names. A test that asks more of a member, such as what its memory holds, fails.
package integration

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap/zaptest"
)

const patience = 30 * time.Second

// needsUsers finds the tests whose nodes speak TLS: Balsa takes passwords within it alone.
var needsUsers = regexp.MustCompile(`Auth|User|Role|InTXN$`)

// node is what a member has of Balsa.
type node struct {
	id      uint64
	address string
	scheme  string
	config  string
	// bridge is where clients come who can be cut off, if the test wants to do that.
	bridge string
	// process is nil while the node is stopped.
	process *exec.Cmd
}

// clusters counts those of this process.
var clusters int

func NewCluster(t testutil.TB, cfg *ClusterConfig) *Cluster {
	t.Helper()
	assertInTestContext(t)
	if cfg.ClientTLS != nil || cfg.PeerTLS != nil || strings.Contains(strings.ReplaceAll(t.Name(), "NoJWT", ""), "JWT") {
		t.Skip("asks for certificates or tokens of etcd's own")
	}
	// Tests that run at the same time have hosts of their own, so that nobody takes the port of a node that is stopped.
	host := fmt.Sprintf("127.%d.%d.%d", 1+os.Getpid()>>16%254, os.Getpid()>>8%256, os.Getpid()%256)
	port := 7400 + 100*clusters
	clusters++
	t.Logf("starts %d nodes of Balsa", cfg.Size)
	founders, dir := "", t.TempDir()
	for id := 1; id <= cfg.Size; id++ {
		founders += fmt.Sprintf("[[nodes]]\nid = %d\nclient = \"%s:%d\"\npeer = \"%s:%d\"\n", id, host, port+2*id, host, port+2*id+1)
	}
	scheme, settings := "http://", ""
	if needsUsers.MatchString(t.Name()) {
		scheme, settings = "https://", certify(t, host)
	}
	c := &Cluster{Cfg: cfg, LastMemberNum: cfg.Size}
	for id := 1; id <= cfg.Size; id++ {
		n := &node{id: uint64(id), scheme: scheme, address: fmt.Sprintf("%s:%d", host, port+2*id), config: filepath.Join(dir, fmt.Sprintf("%d.toml", id))}
		if cfg.UseBridge {
			n.bridge = fmt.Sprintf("%s:%d", host, port+50+id)
		}
		text := settings + fmt.Sprintf("node_id = %d\ndata_dir = \"%d\"\n[listen]\nclient = %q\npeer = \"%s:%d\"\n%s",
			id, id, n.address, host, port+2*id+1, founders)
		if err := os.WriteFile(n.config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Members = append(c.Members, newMember(t, cfg, n))
	}
	for _, m := range c.Members {
		if err := m.Restart(t); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range c.Members {
		m.WaitOK(t)
		if settings != "" {
			waitFor(t, m.Name+" to take TLS alone from other nodes", m.node.enforcesTLS)
		}
	}
	return c
}

// certify makes a certificate for a host, and returns the settings of its nodes. `run` has made the authority, and has
// all clients trust it.
func certify(t testutil.TB, host string) string {
	dir := filepath.Dir(os.Getenv("SSL_CERT_FILE"))
	if output, err := exec.Command(os.Getenv("BALSA"), "certificate", "--dir", dir, "node", host).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	files := filepath.Join(dir, host)
	return fmt.Sprintf("tls = 'only'\ntls_nodes = 'only'\ntls_ca = %q\ntls_certificate = %q\ntls_key = %q\n",
		os.Getenv("SSL_CERT_FILE"), files+".pem", files+".key")
}

// enforcesTLS says whether the catalog knows that of all nodes, as rights need it.
func (n *node) enforcesTLS() bool {
	command := exec.Command(os.Getenv("BALSA"), "rights", "--servers", n.address, "--tls-ca", os.Getenv("SSL_CERT_FILE"), "-o", "json")
	output, _ := command.Output()
	return strings.Contains(string(output), `"nodes_without_tls":[]`)
}

func newMember(t testutil.TB, cfg *ClusterConfig, n *node) *Member {
	m := &Member{node: n, MemberNumber: int(n.id) - 1, GRPCURL: n.scheme + n.address, UseBridge: cfg.UseBridge}
	m.ClientMaxCallSendMsgSize, m.ClientMaxCallRecvMsgSize = cfg.ClientMaxCallSendMsgSize, cfg.ClientMaxCallRecvMsgSize
	m.Name, m.ClientURLs = fmt.Sprintf("node-%d", n.id), types.MustNewURLs([]string{m.GRPCURL})
	_, m.Port, _ = net.SplitHostPort(n.address)
	m.Logger = zaptest.NewLogger(t)
	if cfg.UseBridge {
		m.GRPCURL = n.scheme + n.bridge
	}
	return m
}

func (m *Member) ID() types.ID { return types.ID(m.node.id) }

// Restart returns once the node listens.
func (m *Member) Restart(t testutil.TB) (err error) {
	log, err := os.OpenFile(m.node.config+".log", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	m.node.process = exec.Command(os.Getenv("BALSA"), "start", "--config", m.node.config)
	m.node.process.Stdout, m.node.process.Stderr = log, log
	if err = m.node.process.Start(); err != nil {
		return err
	}
	waitFor(t, m.Name+" to listen", func() bool {
		connection, err := net.Dial("tcp", m.node.address)
		if err == nil {
			connection.Close()
		}
		return err == nil
	})
	if m.UseBridge {
		listener, err := net.Listen("tcp", m.node.bridge)
		if err != nil {
			return err
		}
		m.GRPCBridge = newBridge(dialer{"tcp", m.node.address}, listener)
	}
	if m.Client == nil {
		m.Client, err = NewClientV3(m)
	}
	return err
}

// WaitOK waits until the node answers for the whole cluster.
func (m *Member) WaitOK(t testutil.TB) {
	waitFor(t, m.Name+" to answer", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), RequestTimeout)
		defer cancel()
		_, err := m.Client.Get(ctx, "/")
		return err == nil
	})
}

// Stop ends the node as a crash does.
func (m *Member) Stop(testutil.TB) {
	if m.GRPCBridge != nil {
		m.GRPCBridge.Close()
		m.GRPCBridge = nil
	}
	if m.ServerClient != nil {
		m.ServerClient.Close()
		m.ServerClient = nil
	}
	if m.node.process != nil {
		m.node.process.Process.Kill()
		m.node.process.Wait()
		m.node.process = nil
	}
}

func (m *Member) Close() { m.Stop(nil) }

// Terminate ends the node for good. Its files go with the test's folder.
func (m *Member) Terminate(testutil.TB) { m.Stop(nil) }

// leader is the one that the node names, and 0 if it names none.
func (m *Member) leader() uint64 {
	client, err := newClientV3(clientv3.Config{Endpoints: []string{m.node.scheme + m.node.address}})
	if err != nil {
		return 0
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), RequestTimeout)
	defer cancel()
	status, err := client.Status(ctx, m.node.scheme+m.node.address)
	if err != nil {
		return 0
	}
	return status.Leader
}

// leaders are those that the nodes name which run.
func leaders(members []*Member) map[uint64]bool {
	var lock sync.Mutex
	var asked sync.WaitGroup
	named := map[uint64]bool{}
	for _, m := range members {
		if m.node.process != nil {
			asked.Go(func() {
				leader := m.leader()
				lock.Lock()
				defer lock.Unlock()
				named[leader] = true
			})
		}
	}
	asked.Wait()
	return named
}

// WaitMembersForLeader returns the place in the list of the one that all name.
func (c *Cluster) WaitMembersForLeader(t testing.TB, members []*Member) (place int) {
	waitFor(t, "a leader", func() bool {
		named := leaders(members)
		for i, m := range members {
			if len(named) == 1 && named[m.node.id] {
				place = i
				return true
			}
		}
		return false
	})
	return place
}

func (c *Cluster) WaitMembersNoLeader(members []*Member) {
	for named := leaders(members); len(named) != 1 || !named[0]; named = leaders(members) {
		time.Sleep(10 * time.Millisecond)
	}
}

func waitFor(t testutil.TB, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited %v for %s", patience, what)
		}
	}
}
