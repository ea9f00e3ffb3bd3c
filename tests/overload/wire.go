package main

// Minimal clients. Real libraries would take most of the CPU, which the nodes share with them.

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"slices"
)

// pack encodes the fields of a Kafka message.
func pack(fields ...any) (packed []byte) {
	for _, field := range fields {
		if text, ok := field.(string); ok {
			field = pack(int16(len(text)), []byte(text))
		}
		packed = must(binary.Append(packed, binary.BigEndian, field))
	}
	return packed
}

// request has its length and header.
func request(clientID string, key, version int16, fields ...any) []byte {
	body := pack(key, version, int32(0), clientID, pack(fields...))
	return pack(int32(len(body)), body)
}

// produce appends one record. A producer id of -1 means none.
func produce(clientID, topic string, partition int32, size int, producer int64) []byte {
	record := append(binary.AppendVarint([]byte{0, 0, 0, 1}, int64(size)), make([]byte, size+1)...)
	first := min(producer, 0)
	checked := pack(int16(0), int32(0), int64(0), int64(0), producer, int16(first), int32(first), int32(1),
		binary.AppendVarint(nil, int64(len(record))), record)
	sum := crc32.Checksum(checked, crc32.MakeTable(crc32.Castagnoli))
	batch := pack(int64(0), int32(9+len(checked)), int32(-1), int8(2), sum, checked)
	return request(clientID, 0, 3, int16(-1), int16(-1), int32(30_000), int32(1), topic, int32(1), partition, int32(len(batch)), batch)
}

// fetch has the default limits of Kafka's consumers.
func fetch(clientID, topic string, partitions []int32, offset int64) []byte {
	fields := []any{int32(-1), int32(500), int32(1), int32(50 << 20), int8(0), int32(1), topic, int32(len(partitions))}
	for _, partition := range partitions {
		fields = append(fields, partition, offset, int32(1<<20))
	}
	return request(clientID, 1, 4, fields...)
}

type kafka struct {
	net.Conn
	buffer []byte
}

// dial returns a connection that closes with its context.
func dial(ctx context.Context) *kafka {
	connection := must(net.Dial("tcp", address(1)))
	context.AfterFunc(ctx, func() { connection.Close() })
	return &kafka{connection, make([]byte, 128<<10)}
}

// ask returns the size of the response. The buffer then has its end, or all of a short one.
func (k *kafka) ask(request []byte) (int, error) {
	k.Write(request) // reading reports a failure
	var size int32
	err := binary.Read(k, binary.BigEndian, &size)
	for left := int(size); left > 0 && err == nil; left -= len(k.buffer) {
		_, err = io.ReadFull(k, k.buffer[:min(left, len(k.buffer))])
	}
	return int(size), err
}

// append sends a Produce, and returns the offset.
func (k *kafka) append(request []byte) (int64, error) {
	size, err := k.ask(request)
	if err != nil {
		return 0, err
	}
	if code := binary.BigEndian.Uint16(k.buffer[size-22:]); code != 0 {
		return 0, fmt.Errorf("error code %d", code)
	}
	return int64(binary.BigEndian.Uint64(k.buffer[size-20:])), nil
}

// field encodes one field of a Protobuf message: a number or a string.
func field(tag byte, value any) string {
	if text, ok := value.(string); ok {
		return string(binary.AppendUvarint([]byte{tag<<3 | 2}, uint64(len(text)))) + text
	}
	return string(binary.AppendUvarint([]byte{tag << 3}, uint64(value.(int))))
}

// grpc has its own connection.
type grpc struct {
	ctx       context.Context
	transport *http.Transport
	buffer    []byte
}

func dialGRPC(ctx context.Context) *grpc {
	transport := &http.Transport{Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 1 << 20}}
	transport.Protocols.SetUnencryptedHTTP2(true)
	transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return dial(ctx).Conn, nil }
	return &grpc{ctx, transport, make([]byte, 128<<10)}
}

func (g *grpc) open(method, message string) (*http.Response, error) {
	body := bytes.NewReader(pack(int8(0), int32(len(message)), []byte(message)))
	call := must(http.NewRequestWithContext(g.ctx, "POST", "http://"+address(1)+method, body))
	call.Header.Set("content-type", "application/grpc")
	return g.transport.RoundTrip(call)
}

// call reads the response until it ends, or until more returns false for the bytes that have just arrived.
func (g *grpc) call(method, message string, more func(int) bool) error {
	response, err := g.open(method, message)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	for size := 0; err == nil; {
		if size, err = response.Body.Read(g.buffer); more != nil && !more(size) {
			return nil
		}
	}
	if response.Trailer.Get("grpc-status") != "0" {
		return fmt.Errorf("%s: %v", method, slices.Concat(response.Header["Grpc-Message"], response.Trailer["Grpc-Message"]))
	}
	return nil
}
