// franz-go's registry client. It has no codecs, so other libraries compile the schemas that it fetches. `run` describes the requests.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

type request struct {
	Action, Subject, Topic string
	Schema                 sr.Schema
	Live                   []string
	ID, Count              int
	Value                  json.RawMessage
}

var (
	ctx    = context.Background()
	header sr.ConfluentHeader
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

func avroSchema(registry *sr.Client, schema sr.Schema) avro.Schema {
	var names avro.SchemaCache
	for _, reference := range schema.References {
		text := must(registry.SchemaTextByVersion(ctx, reference.Subject, reference.Version))
		must(avro.ParseWithCache(text, "", &names))
	}
	return must(avro.ParseWithCache(schema.Schema, "", &names))
}

func emptyMessage(registry *sr.Client, schema sr.Schema, index int) proto.Message {
	files := map[string]string{"order.proto": schema.Schema}
	for _, reference := range schema.References {
		files[reference.Name] = must(registry.SchemaTextByVersion(ctx, reference.Subject, reference.Version))
	}
	compiler := protocompile.Compiler{Resolver: &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(files)}}
	return dynamicpb.NewMessage(must(compiler.Compile(ctx, "order.proto"))[0].Messages().Get(index))
}

func encode(registry *sr.Client, id int, value []byte) []byte {
	var indexes []int
	switch schema := must(registry.SchemaByID(ctx, id)); schema.Type {
	case sr.TypeAvro:
		var fields map[string]any
		check(json.Unmarshal(value, &fields))
		for name, field := range fields {
			if number, isNumber := field.(float64); isNumber {
				fields[name] = int(number)
			}
		}
		value = must(avro.Marshal(avroSchema(registry, schema), fields))
	case sr.TypeProtobuf:
		message := emptyMessage(registry, schema, 0)
		check(protojson.Unmarshal(value, message))
		indexes, value = []int{0}, must(proto.Marshal(message))
	}
	return append(must(header.AppendEncode(nil, id, indexes)), value...)
}

func decode(registry *sr.Client, value []byte) json.RawMessage {
	id, payload, err := header.DecodeID(value)
	check(err)
	switch schema := must(registry.SchemaByID(ctx, id)); schema.Type {
	case sr.TypeAvro:
		var fields map[string]any
		check(avro.Unmarshal(avroSchema(registry, schema), payload, &fields))
		return must(json.Marshal(fields))
	case sr.TypeProtobuf:
		indexes, payload, err := header.DecodeIndex(payload, 1)
		check(err)
		message := emptyMessage(registry, schema, indexes[0])
		check(proto.Unmarshal(payload, message))
		return must(protojson.Marshal(message))
	}
	return payload
}

func register(registry *sr.Client, asked request) any {
	created, err := registry.CreateSchema(ctx, asked.Subject, asked.Schema)
	if refusal, isRefusal := errors.AsType[*sr.ResponseError](err); isRefusal {
		return map[string]any{"status": refusal.StatusCode, "message": refusal.Message}
	}
	check(err)
	return map[string]any{"id": created.ID}
}

func produce(registry *sr.Client, asked request) any {
	// kafkajs cannot read the default, Snappy.
	client := must(kgo.NewClient(kgo.SeedBrokers(asked.Live...), kgo.ProducerBatchCompression(kgo.NoCompression())))
	defer client.Close()
	check(client.ProduceSync(ctx, &kgo.Record{Topic: asked.Topic, Value: encode(registry, asked.ID, asked.Value)}).FirstErr())
	return struct{}{}
}

func consume(registry *sr.Client, asked request) any {
	client := must(kgo.NewClient(kgo.SeedBrokers(asked.Live...), kgo.ConsumeTopics(asked.Topic)))
	defer client.Close()
	var values []json.RawMessage
	for len(values) < asked.Count {
		client.PollFetches(ctx).EachRecord(func(record *kgo.Record) { values = append(values, decode(registry, record.Value)) })
	}
	return values
}

func main() {
	actions := map[string]func(*sr.Client, request) any{"register": register, "produce": produce, "consume": consume}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var asked request
		check(input.Decode(&asked))
		registry := must(sr.NewClient(sr.URLs(strings.Split(os.Args[1], ",")...)))
		check(json.NewEncoder(os.Stdout).Encode(actions[asked.Action](registry, asked)))
	}
}
