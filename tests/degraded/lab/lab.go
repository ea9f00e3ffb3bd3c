// Package lab is a private network of hosts on one machine, with faulty links and disks. It needs Linux, root, iproute2,
// nftables and strace.
package lab

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// Outside is the address of the clients, and of the name server.
const Outside = "10.78.0.100"

func Check(err error) {
	if err != nil {
		panic(err)
	}
}

func Must[T any](value T, err error) T {
	Check(err)
	return value
}

func Shell(format string, values ...any) string {
	command := exec.Command("sh", "-ec", fmt.Sprintf(format, values...))
	command.Stderr = os.Stderr
	return string(Must(command.Output()))
}

// Isolated runs this program again in dir, as process 1. Its network, mounts and processes end with it.
func Isolated(dir string) *exec.Cmd {
	namespaces := []string{"--net", "--mount", "--pid", "--mount-proc", "--kill-child", Must(os.Executable())}
	command := exec.Command("unshare", append(namespaces, os.Args[1:]...)...)
	command.Dir, command.Stdout, command.Stderr = dir, os.Stdout, os.Stderr
	return command
}

func Host(node int) string { return fmt.Sprint("10.78.0.", node) }

// Build links the hosts 1 to count, which are named nodeN.test, to a switch.
func Build(count int) {
	if os.Getpid() != 1 {
		panic("the network must be built in an isolated process")
	}
	Shell(`mkdir -p /run/netns; mount -t tmpfs none /run/netns
		touch hosts; mount --bind hosts /etc/hosts; echo nameserver %[1]s > resolv.conf; mount --bind resolv.conf /etc/resolv.conf
		ip link set lo up; ip link add switch up type bridge; ip address add %[1]s/24 dev switch`, Outside)
	for node := 1; node <= count; node++ {
		// Without offloading, the firewall sees single packets.
		Shell(`ip netns add n%[1]d; ip link add port%[1]d up master switch type veth peer eth0 netns n%[1]d
			ip -n n%[1]d address add %[2]s/24 dev eth0; ip -n n%[1]d link set eth0 gso_max_segs 1 up; ip -n n%[1]d link set lo up
			ip netns exec n%[1]d nft 'add table faults; add chain faults in { type filter hook input priority 0; }'
			echo %[2]s node%[1]d.test >> hosts`, node, Host(node))
	}
}

// On returns a command for a host. The program keeps the command's process id.
func On(node int, words ...string) *exec.Cmd {
	return exec.Command("ip", append([]string{"netns", "exec", fmt.Sprint("n", node)}, words...)...)
}

// Filter adds a rule for the packets that a host receives.
func Filter(node int, format string, values ...any) {
	Shell("ip netns exec n%d nft 'add rule faults in %s'", node, fmt.Sprintf(format, values...))
}

func RemoveFilters(node int) { Shell("ip netns exec n%d nft flush chain faults in", node) }

// DelaySyncs lasts until the returned command is interrupted. It also works for etcd, whose system calls bypass the C library.
func DelaySyncs(pid int, delay time.Duration) *exec.Cmd {
	command := exec.Command("strace", strings.Fields(fmt.Sprintf(
		"-f -qq -o /dev/null -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_enter=%d -p %d",
		delay.Microseconds(), pid))...)
	Check(command.Start())
	return command
}
