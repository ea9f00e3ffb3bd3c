// SERVERS produce TOPIC CODECS COUNT: numbers, each printed once it is acknowledged; SERVERS consume TOPIC GROUP.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

var codecs = map[string]sarama.CompressionCodec{
	"none": sarama.CompressionNone, "gzip": sarama.CompressionGZIP, "snappy": sarama.CompressionSnappy,
	"lz4": sarama.CompressionLZ4, "zstd": sarama.CompressionZSTD,
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// login is the client of SCRAM that sarama leaves to its users.
type login struct{ *scram.ClientConversation }

func (l *login) Begin(user, password, actsAs string) error {
	client, err := scram.SHA512.NewClient(user, password, actsAs)
	if err == nil {
		l.ClientConversation = client.NewConversation()
	}
	return err
}

func settings() *sarama.Config {
	config := sarama.NewConfig()
	config.Version = sarama.V3_6_0_0
	config.Metadata.RefreshFrequency = time.Second
	if os.Getenv("CA") == "" {
		return config
	}
	authority, err := os.ReadFile(os.Getenv("CA"))
	check(err)
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(authority)
	config.Net.TLS.Enable, config.Net.TLS.Config = true, &tls.Config{RootCAs: trusted}
	config.Net.SASL.Enable, config.Net.SASL.Mechanism = true, sarama.SASLTypeSCRAMSHA512
	config.Net.SASL.User, config.Net.SASL.Password = os.Getenv("LOGIN"), os.Getenv("PASSWORD")
	config.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &login{} }
	return config
}

func produce(servers []string, topic string, names []string, count int) {
	next := 0
	for _, name := range names {
		config := settings()
		config.Producer.Compression = codecs[name]
		config.Producer.Idempotent = true
		config.Producer.RequiredAcks = sarama.WaitForAll
		config.Producer.Retry.Max = 200
		config.Producer.Return.Successes = true
		config.Net.MaxOpenRequests = 1
		producer, err := sarama.NewAsyncProducer(servers, config)
		check(err)
		done := make(chan struct{})
		go func() {
			for range count {
				select {
				case sent := <-producer.Successes():
					value, _ := sent.Value.Encode()
					fmt.Println(string(value))
				case failed := <-producer.Errors():
					check(failed.Err)
				}
			}
			close(done)
		}()
		for end := next + count; next < end; next++ {
			number := sarama.StringEncoder(strconv.Itoa(next))
			producer.Input() <- &sarama.ProducerMessage{Topic: topic, Key: number, Value: number}
			if next%50 == 0 {
				time.Sleep(20 * time.Millisecond)
			}
		}
		<-done
		check(producer.Close())
	}
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }
func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for {
		select {
		case message, open := <-claim.Messages():
			if !open {
				return nil
			}
			fmt.Println(string(message.Value))
			session.MarkMessage(message, "")
		case <-session.Context().Done():
			return nil
		}
	}
}

func consume(servers []string, topic, name string) {
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	config := settings()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Group.Session.Timeout = 6 * time.Second
	config.Consumer.Group.Heartbeat.Interval = 500 * time.Millisecond
	if os.Getenv("ISOLATION") == "read_committed" {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	group, err := sarama.NewConsumerGroup(servers, name, config)
	check(err)
	for running.Err() == nil {
		// Whatever ends a generation, the next one goes on.
		if err := group.Consume(running, []string{topic}, printer{}); errors.Is(err, sarama.ErrClosedConsumerGroup) {
			return
		}
	}
	check(group.Close())
}

// `transactions/run` describes the commands.
func transact(servers []string, name string) {
	config := settings()
	config.Producer.Transaction.ID = name
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Retry.Max = 200
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Net.MaxOpenRequests = 1
	producer, err := sarama.NewSyncProducer(servers, config)
	check(err)
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); fmt.Println(commands.Text()) {
		switch command := commands.Text(); command {
		case "commit":
			check(producer.CommitTxn())
		case "abort":
			check(producer.AbortTxn())
		default:
			check(producer.BeginTxn())
			for partition := range int32(3) {
				message := &sarama.ProducerMessage{Topic: name, Partition: partition, Value: sarama.StringEncoder(command)}
				_, _, err := producer.SendMessage(message)
				check(err)
			}
			offset, err := strconv.ParseInt(command, 10, 64)
			check(err)
			offsets := map[string][]*sarama.PartitionOffsetMetadata{"input": {{Offset: offset, LeaderEpoch: -1}}}
			check(producer.AddOffsetsToTxn(offsets, name))
		}
	}
	check(producer.Close())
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
	default:
		consume(servers, arguments[0], arguments[1])
	}
}
