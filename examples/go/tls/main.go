// Logs in over TLS with a Kafka client and an etcd client. Needs `balsa up --secure`.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	servers := cmp.Or(os.Getenv("BOOTSTRAP_SERVERS"), "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420")
	endpoints := cmp.Or(os.Getenv("ETCD_ENDPOINTS"), "https://127.0.0.1:7400,https://127.0.0.1:7410,https://127.0.0.1:7420")
	caFile, user, password := os.Getenv("BALSA_TLS_CA"), os.Getenv("BALSA_USER"), os.Getenv("BALSA_PASSWORD")
	if caFile == "" || user == "" || password == "" {
		return errors.New("set BALSA_TLS_CA, BALSA_USER and BALSA_PASSWORD")
	}
	ca, err := os.ReadFile(caFile)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return fmt.Errorf("%s contains no certificate", caFile)
	}

	kafka, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(servers, ",")...),
		kgo.DialTLSConfig(&tls.Config{RootCAs: roots}),
		kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha256Mechanism()),
		kgo.AllowAutoTopicCreation(),
	)
	if err != nil {
		return err
	}
	defer kafka.Close()
	// Reports a wrong password or CA at once.
	if err := kafka.Ping(ctx); err != nil {
		return err
	}
	record, err := kafka.ProduceSync(ctx, &kgo.Record{Topic: "logins", Value: []byte(user)}).First()
	if err != nil {
		return err
	}
	fmt.Println("produced at offset", record.Offset)

	etcd, err := clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(endpoints, ","),
		TLS:         &tls.Config{RootCAs: roots},
		Username:    user,
		Password:    password,
		DialTimeout: 30 * time.Second,
	})
	if err != nil {
		return err
	}
	defer etcd.Close()
	response, err := etcd.Put(ctx, "/logins/last", user)
	if err != nil {
		return err
	}
	fmt.Println("put at revision", response.Header.Revision)
	return nil
}
