// A client of Balsa's HTTP API, which has the lookups and conditions that Kafka's protocol lacks.

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"degraded/lab"
)

// A request is repeated for this long, which is more than any fault lasts.
const retryLimit = 2 * time.Minute

type request struct {
	method, path, body string
	headers            map[string]string
}

type response struct {
	// Zero if there was no response. The body then has the error.
	status  int
	headers http.Header
	body    []byte
}

func (r response) String() string { return fmt.Sprintf("status %d: %.300s", r.status, r.body) }

// isAbsent tells an absent key from an unknown topic, which has the same status.
func (r response) isAbsent() bool {
	var parsed struct{ Absent bool }
	return r.status == http.StatusNotFound && json.Unmarshal(r.body, &parsed) == nil && parsed.Absent
}

// isFinal says whether a retry would be useless.
func (r response) isFinal() bool {
	switch r.status {
	case http.StatusOK, http.StatusBadRequest, http.StatusConflict, http.StatusPreconditionFailed, http.StatusUnprocessableEntity:
		return true
	default:
		return r.isAbsent()
	}
}

// place is that of the record that a successful lookup has found.
func (r response) place() place {
	partition := number([]byte(r.headers.Get("Balsa-Partition")))
	return place{int32(partition), number([]byte(r.headers.Get("Balsa-Offset")))}
}

// An httpClient belongs to one goroutine at a time.
type httpClient struct {
	client  *http.Client
	servers []string
	// The server of the next request.
	at int
}

// http returns a client that uses only these servers.
func (c *cluster) http(servers ...string) *httpClient {
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: c.tls()}, Timeout: requestTimeout}
	return &httpClient{client: client, servers: servers, at: rand.IntN(len(servers))}
}

func (h *httpClient) close() { h.client.CloseIdleConnections() }

func (h *httpClient) switchServer() { h.at = (h.at + 1) % len(h.servers) }

func (h *httpClient) sendOnce(it request) response {
	sent := lab.Must(http.NewRequest(it.method, "https://"+h.servers[h.at]+it.path, strings.NewReader(it.body)))
	sent.SetBasicAuth("app", password)
	for name, value := range it.headers {
		sent.Header.Set(name, value)
	}
	received, err := h.client.Do(sent)
	if err != nil {
		return response{body: []byte(err.Error())}
	}
	defer received.Body.Close()
	body, err := io.ReadAll(received.Body)
	if err != nil {
		return response{body: []byte(err.Error())}
	}
	return response{received.StatusCode, received.Header, body}
}

// send repeats a request unchanged, on one server after another, until the response is final or retryLimit has passed.
func (h *httpClient) send(it request) response {
	if rand.IntN(20) == 0 {
		h.switchServer() // or the clients would gather on the nodes without faults
	}
	for deadline := time.Now().Add(retryLimit); ; time.Sleep(100 * time.Millisecond) {
		answer := h.sendOnce(it)
		if answer.isFinal() {
			return answer
		}
		if time.Now().After(deadline) {
			fail("stalled", "gave up %s %s after %v", it.method, it.path, answer)
			return answer
		}
		h.switchServer()
	}
}

func keyPath(topic, key string) string { return "/topics/" + topic + "/keys/" + key }

func lookupOf(topic, key string) request {
	return request{method: http.MethodGet, path: keyPath(topic, key)}
}
