// Overloads one of three local nodes in each way that guarantee 15 names.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const usage = `usage: go run -C tests/overload . [OPTIONS] BALSA

BALSA is the absolute path of a release build. Needs Linux, 6 GB of memory and 15 GB in TMPDIR, and takes ten minutes.

  MB/s        the total rate; "of best" compares it with fewer clients
  least       the slowest client's rate, relative to the average
  failed      the clients that got an error
  done s      when the last client had finished, if all did
  other ms    the slowest request of a small client on another topic, which holds a lock; then its failures
  MiB         the node's peak resident memory
  well s      the time after the load until status reports no shortage
`

// The limit of each node.
const descriptors = 4_096

var (
	port     = flag.Int("port", 7600, "the first of 6 ports")
	duration = flag.Duration("time", 20*time.Second, "of each run")
	only     = flag.String("only", "", "a regular expression for the loads to run")
	shortage = regexp.MustCompile(`\b\w+_(memory|threads|handshakes)|connections|journal|leases|producers`)
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func address(node int) string { return fmt.Sprint("127.0.0.1:", *port+node-1) }

func balsa(line string) ([]byte, error) {
	command := exec.Command(flag.Arg(0), strings.Fields(line)...)
	command.Env = append(os.Environ(), "BALSA_SERVERS="+address(1))
	return command.Output()
}

type report struct {
	Partitions []struct {
		Topic     string
		Partition int32
		Leader    int
	}
	Problems, Notes []string
}

func status() (parsed report) {
	if output, _ := balsa("status -o json"); json.Unmarshal(output, &parsed) != nil {
		fmt.Fprintln(os.Stderr, "status did not answer")
	}
	return parsed
}

func shortages() []string {
	parsed := status()
	return shortage.FindAllString(fmt.Sprint(parsed.Problems, parsed.Notes), -1)
}

func start(node int) *exec.Cmd {
	config := fmt.Sprintf(`node_id = %d
data_dir = "%d"
tls = "also"
tls_certificate = "certificates/127.0.0.1.pem"
tls_key = "certificates/127.0.0.1.key"
tls_ca = "certificates/ca.pem"
`, node, node)
	ports := func(node int) string { return fmt.Sprintf("client = %q\npeer = %q\n", address(node), address(node+3)) }
	config += "[listen]\n" + ports(node)
	for id := 1; id <= 3; id++ {
		config += fmt.Sprintf("[[nodes]]\nid = %d\n%s", id, ports(id))
	}
	file := fmt.Sprint(node, ".toml")
	check(os.WriteFile(file, []byte(config), 0o600))
	command := exec.Command("setpriv", "--pdeathsig=KILL", "prlimit", fmt.Sprint("--nofile=", descriptors), flag.Arg(0), "start", "--config", file)
	command.Stderr = must(os.Create(fmt.Sprint(node, ".log")))
	check(command.Start())
	return command
}

type result struct {
	rate, least float64
	failed      int64
	done        string
	named       map[string]bool
}

func measure(run client, clients int) result {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	var failed, finished, finishedMs atomic.Int64
	counts, began := make([]atomic.Int64, clients), time.Now()
	for number := range clients {
		running.Add(1)
		go func() {
			defer running.Done()
			err := run(ctx, number, func(bytes int) bool { counts[number].Add(int64(bytes)); return true })
			if err != nil && ctx.Err() == nil && failed.Add(1) == 1 {
				fmt.Fprintln(os.Stderr, "a client failed:", err)
			}
			finishedMs.Store(time.Since(began).Milliseconds())
			finished.Add(1)
		}()
	}
	measured := result{done: "-", named: map[string]bool{}}
	for time.Since(began) < *duration {
		time.Sleep(time.Second)
		for _, name := range shortages() {
			measured.named[name] = true
		}
	}
	total, least := 0.0, 1e18
	for number := range counts {
		bytes := float64(counts[number].Load())
		total, least = total+bytes, min(least, bytes)
	}
	measured.rate, measured.least = total/1e6/time.Since(began).Seconds(), least*float64(clients)/total
	if measured.failed = failed.Load(); int(finished.Load()) == clients {
		measured.done = fmt.Sprintf("%.1f", float64(finishedMs.Load())/1e3)
	}
	cancel()
	running.Wait()
	return measured
}

// recovery ignores producer ids and leases, which stay until they expire.
func recovery() string {
	began, passes := time.Now(), func(name string) bool { return name != "leases" && name != "producers" }
	for slices.ContainsFunc(shortages(), passes) && time.Since(began) < time.Minute {
		time.Sleep(250 * time.Millisecond)
	}
	return fmt.Sprintf("%.1f", time.Since(began).Seconds())
}

// peakMiB also starts the next measurement.
func peakMiB(pid int) int {
	found := regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(must(os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))))
	check(os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0))
	return must(strconv.Atoi(string(found[1]))) / 1024
}

func runLoads(pid int) {
	other := exec.Command(must(os.Executable()), "-port", fmt.Sprint(*port), "bystander", fmt.Sprint(led["small"][0]))
	other.Stderr = os.Stderr
	questions, answers := must(other.StdinPipe()), bufio.NewScanner(must(other.StdoutPipe()))
	check(other.Start())
	defer other.Process.Kill()
	askBystander := func() string {
		fmt.Fprintln(questions)
		answers.Scan()
		return strings.ReplaceAll(answers.Text(), " ", "/")
	}
	askBystander()
	const row = "%-21v %7v %5v %7v %5v %6v %6v %9v %5v %6v  %v\n"
	fmt.Printf(row, "load", "clients", "MB/s", "of best", "least", "failed", "done s", "other ms", "MiB", "well s", "status names")
	for _, load := range slices.DeleteFunc(loads, func(it load) bool { return !must(regexp.MatchString(*only, it.name)) }) {
		best := 0.0
		for _, clients := range load.clients {
			it := measure(load.run, clients)
			best = max(best, it.rate)
			well, ratio := recovery(), func(value float64) string { return strings.ReplaceAll(fmt.Sprintf("%.2f", value), "NaN", "-") }
			fmt.Printf(row, load.name, clients, int(it.rate), ratio(it.rate/best), ratio(it.least), it.failed, it.done,
				askBystander(), peakMiB(pid), well, strings.Join(slices.Sorted(maps.Keys(it.named)), " "))
		}
	}
}

func main() {
	flag.Usage = func() { fmt.Fprint(os.Stderr, usage, "\n"); flag.PrintDefaults() }
	if flag.Parse(); flag.Arg(0) == "bystander" {
		bystander(int32(must(strconv.Atoi(flag.Arg(1)))))
	} else if flag.NArg() != 1 {
		flag.Usage()
		os.Exit(2)
	}
	dir := must(os.MkdirTemp("", "balsa-overload-"))
	defer os.RemoveAll(dir)
	check(os.Chdir(dir))
	must(balsa("certificate authority"))
	must(balsa("certificate node 127.0.0.1"))
	nodes := []*exec.Cmd{start(1), start(2), start(3)}
	for _, node := range nodes {
		defer func() { node.Process.Kill(); node.Wait() }()
	}
	must(balsa("kv put lock free"))
	prepare()
	runLoads(nodes[0].Process.Pid)
}
