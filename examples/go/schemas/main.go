// Registers an Avro schema, produces a record with it, and decodes the record with the schema from the registry.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
)

const schema = `{"type": "record", "name": "Shipment", "fields": [
	{"name": "item", "type": "string"},
	{"name": "quantity", "type": "int"}]}`

type Shipment struct {
	Item     string `avro:"item"`
	Quantity int    `avro:"quantity"`
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	servers := cmp.Or(os.Getenv("BOOTSTRAP_SERVERS"), "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420")
	brokers := kgo.SeedBrokers(strings.Split(servers, ",")...)
	registry, err := sr.NewClient(sr.URLs(cmp.Or(os.Getenv("SCHEMA_REGISTRY_URL"), "http://127.0.0.1:7400")))
	if err != nil {
		return err
	}

	// Registering a schema again returns the same id. An incompatible change fails.
	registered, err := registry.CreateSchema(ctx, "shipments-value", sr.Schema{Schema: schema, Type: sr.TypeAvro})
	if err != nil {
		return err
	}
	parsed := avro.MustParse(schema)
	var serde sr.Serde
	serde.Register(registered.ID, Shipment{}, sr.EncodeFn(func(v any) ([]byte, error) { return avro.Marshal(parsed, v) }))
	value, err := serde.Encode(Shipment{Item: "mugs", Quantity: 2})
	if err != nil {
		return err
	}
	producer, err := kgo.NewClient(brokers, kgo.AllowAutoTopicCreation())
	if err != nil {
		return err
	}
	defer producer.Close()
	if err := producer.ProduceSync(ctx, &kgo.Record{Topic: "shipments", Value: value}).FirstErr(); err != nil {
		return err
	}

	consumer, err := kgo.NewClient(brokers, kgo.ConsumerGroup("warehouse"), kgo.ConsumeTopics("shipments"))
	if err != nil {
		return err
	}
	defer consumer.Close()
	for consumed := 0; consumed == 0; {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for record := range fetches.RecordsAll() {
			var shipment Shipment
			if err := decode(ctx, registry, record.Value, &shipment); err != nil {
				return err
			}
			fmt.Printf("shipped %d %s\n", shipment.Quantity, shipment.Item)
			consumed++
		}
	}
	return consumer.CommitUncommittedOffsets(ctx)
}

// decode uses the schema that the value was written with. A service would cache the schemas by id.
func decode(ctx context.Context, registry *sr.Client, value []byte, into any) error {
	id, payload, err := new(sr.ConfluentHeader).DecodeID(value)
	if err != nil {
		return err
	}
	text, err := registry.SchemaTextByID(ctx, id)
	if err != nil {
		return err
	}
	writerSchema, err := avro.Parse(text)
	if err != nil {
		return err
	}
	return avro.Unmarshal(writerSchema, payload, into)
}
