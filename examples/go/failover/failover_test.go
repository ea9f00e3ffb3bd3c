// Starts a throwaway cluster, and kills a leader between two orders.
package failover

import (
	"cmp"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var balsa = cmp.Or(os.Getenv("BALSA_PROGRAM"), "balsa")

func TestOrdersSurviveAFailover(t *testing.T) {
	cluster := startCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(cluster.BootstrapServers, ",")...),
		kgo.AllowAutoTopicCreation(),
		kgo.MetadataMinAge(250*time.Millisecond), // By default, finding the new leader can take 5 s.
	)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	order := func(item string) {
		if err := client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte(item)}).FirstErr(); err != nil {
			t.Fatalf("ordering %s: %v", item, err)
		}
	}

	order("tea")
	cluster.killLeader(t, "orders")
	order("mugs")

	// Read to the end of the topic's only partition, so that duplicates would show.
	client.AddConsumeTopics("orders")
	var got []string
	for atEnd := false; !atEnd; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		fetches.EachPartition(func(partition kgo.FetchTopicPartition) {
			for _, record := range partition.Records {
				got = append(got, string(record.Value))
				atEnd = record.Offset+1 == partition.HighWatermark
			}
		})
	}
	if want := []string{"tea", "mugs"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

type cluster struct {
	BootstrapServers string `json:"bootstrap_servers"`
	Dir              string `json:"dir"`
}

// startCluster starts three nodes, which stop and remove their data when the test ends.
func startCluster(t *testing.T) cluster {
	t.Helper()
	up := exec.Command(balsa, "up", "--temporary")
	up.Stderr = os.Stderr
	stdout, err := up.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := up.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		up.Process.Signal(os.Interrupt)
		up.Wait()
	})
	var c cluster
	if err := json.NewDecoder(stdout).Decode(&c); err != nil {
		t.Fatalf("the cluster did not start: %v", err)
	}
	return c
}

func (c cluster) killLeader(t *testing.T, topic string) {
	t.Helper()
	if output, err := exec.Command(balsa, "fault", "kill", "--leader", topic, "--dir", c.Dir).CombinedOutput(); err != nil {
		t.Fatalf("killing the leader: %v: %s", err, output)
	}
}
