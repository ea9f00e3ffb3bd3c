// SERVERS produce TOPIC CODECS COUNT: numbers, each printed once it is acknowledged; SERVERS consume TOPIC GROUP.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// Waits until the provider responds.
func token(context.Context) (oauth.Auth, error) {
	form := url.Values{"grant_type": {"client_credentials"}, "client_id": {os.Getenv("LOGIN")}, "client_secret": {os.Getenv("PASSWORD")}}
	for ; ; time.Sleep(200 * time.Millisecond) {
		if response, err := http.PostForm(os.Getenv("TOKEN_URL"), form); err == nil {
			defer response.Body.Close()
			var granted struct{ Access_token string }
			err = json.NewDecoder(response.Body).Decode(&granted)
			return oauth.Auth{Token: granted.Access_token}, err
		}
	}
}

func connect(servers []string, options ...kgo.Opt) (*kgo.Client, error) {
	options = append(options, kgo.SeedBrokers(servers...))
	if id := os.Getenv("CLIENT_ID"); id != "" {
		options = append(options, kgo.ClientID(id))
	}
	if os.Getenv("CA") == "" {
		return kgo.NewClient(options...)
	}
	authority, err := os.ReadFile(os.Getenv("CA"))
	check(err)
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(authority)
	login := scram.Auth{User: os.Getenv("LOGIN"), Pass: os.Getenv("PASSWORD")}.AsSha256Mechanism()
	if os.Getenv("TOKEN_URL") != "" {
		login = oauth.Oauth(token)
	}
	return kgo.NewClient(append(options, kgo.DialTLSConfig(&tls.Config{RootCAs: trusted}), kgo.SASL(login))...)
}

func produce(servers []string, topic string, names []string, count int) {
	next := 0
	for _, name := range names {
		client, err := connect(servers, kgo.ProducerBatchCompression(codecs[name]),
			kgo.AllowAutoTopicCreation(), kgo.UnknownTopicRetries(-1))
		check(err)
		for end := next + count; next < end; next++ {
			number := strconv.Itoa(next)
			record := &kgo.Record{Topic: topic, Key: []byte(number), Value: []byte(number)}
			client.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
				check(err)
				fmt.Println(number)
			})
			if next%50 == 0 && os.Getenv("SLOW") != "" {
				time.Sleep(500 * time.Millisecond)
			} else if next%50 == 0 {
				time.Sleep(20 * time.Millisecond)
			}
		}
		check(client.Flush(context.Background()))
		client.Close()
	}
}

func consume(servers []string, topic, group string) {
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	isolation := kgo.ReadUncommitted()
	if os.Getenv("ISOLATION") == "read_committed" {
		isolation = kgo.ReadCommitted()
	}
	client, err := connect(servers, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(isolation),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.SessionTimeout(6*time.Second),
		kgo.HeartbeatInterval(500*time.Millisecond), kgo.MetadataMaxAge(time.Second),
		kgo.MetadataMinAge(100*time.Millisecond))
	check(err)
	for running.Err() == nil {
		client.PollFetches(running).EachRecord(func(record *kgo.Record) { fmt.Println(string(record.Value)) })
	}
	check(client.CommitUncommittedOffsets(context.Background()))
	client.Close()
}

// `transactions/run` describes the commands. This client commits only offsets that it has consumed as a member.
func transact(servers []string, name string) {
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(servers...), kgo.TransactionalID(name),
		kgo.ConsumerGroup(name), kgo.ConsumeTopics("input"), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(100*time.Millisecond))
	check(err)
	defer session.Close()
	always := context.Background()
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); fmt.Println(commands.Text()) {
		command := commands.Text()
		if command == "commit" || command == "abort" {
			committed, err := session.End(always, command == "commit")
			check(err)
			if command == "commit" && !committed {
				check(fmt.Errorf("the session aborted instead"))
			}
			continue
		}
		check(session.Begin())
		for next := ""; next != command; {
			session.PollRecords(always, 1).EachRecord(func(record *kgo.Record) { next = fmt.Sprint(record.Offset + 1) })
		}
		for partition := range int32(3) {
			check(session.ProduceSync(always, &kgo.Record{Topic: name, Partition: partition, Value: []byte(command)}).FirstErr())
		}
	}
}

// `racks/run` describes the output.
func follow(servers []string, topic, rack string) {
	client, err := connect(servers, kgo.ConsumeTopics(topic), kgo.Rack(rack), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.RecheckPreferredReplicaInterval(3*time.Second), kgo.MetadataMinAge(100*time.Millisecond))
	check(err)
	for {
		client.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) {
			fmt.Println(record.Partition, record.Offset, string(record.Value))
		})
	}
}

func main() {
	servers, arguments := strings.Split(os.Args[1], ","), os.Args[3:]
	switch os.Args[2] {
	case "produce":
		count, err := strconv.Atoi(arguments[2])
		check(err)
		produce(servers, arguments[0], strings.Split(arguments[1], ","), count)
	case "transact":
		transact(servers, arguments[0])
	case "bench":
		bench(servers, arguments)
	case "bench-groups":
		benchGroups(servers, arguments)
	case "bench-queues":
		benchQueues(servers)
	case "worker":
		worker(servers, arguments[0], arguments[1], arguments[2])
	case "follow":
		follow(servers, arguments[0], arguments[1])
	case "member":
		member(servers, arguments[0], arguments[1], arguments[2], arguments[3])
	default:
		consume(servers, arguments[0], arguments[1])
	}
}
