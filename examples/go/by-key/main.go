// Withdraws from an account until it is empty. However many copies run, the balance never goes below zero.
// Needs `balsa topic create accounts --index`.
package main

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

var (
	servers = strings.Split(cmp.Or(os.Getenv("BOOTSTRAP_SERVERS"), "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420"), ",")
	node    = 0
	client  = http.Client{Timeout: 3 * time.Second}
)

type response struct {
	status  int
	body    string
	version string
}

func main() {
	put(500, "If-None-Match", "*") // Refused if another copy has opened the account.
	withdrawn := 0
	for {
		account := send("GET", http.Header{}, "")
		balance, err := strconv.Atoi(account.body)
		if err != nil {
			log.Fatal(err)
		}
		if balance < 10 {
			break
		}
		if put(balance-10, "If-Match", account.version) {
			withdrawn += 10
		}
	}
	fmt.Println("withdrew", withdrawn)
}

// put returns whether the condition held. With the same Idempotency-Key, a retry gets the first attempt's result.
func put(balance int, condition, version string) bool {
	header := http.Header{condition: {version}, "Idempotency-Key": {rand.Text()}}
	return send("PUT", header, strconv.Itoa(balance)).status == http.StatusOK
}

// send repeats a request unchanged, on one node after another, until it succeeds or its condition fails.
func send(method string, header http.Header, body string) response {
	deadline := time.Now().Add(30 * time.Second)
	for {
		got, err := attempt(method, header, body)
		if got.status == http.StatusOK || got.status == http.StatusPreconditionFailed {
			return got
		}
		transient := err != nil || slices.Contains([]int{409, 429, 503, 504}, got.status)
		if !transient || time.Now().After(deadline) {
			log.Fatal("the request failed, and a write may have happened: ", cmp.Or(got.body, fmt.Sprint(err)))
		}
		node = (node + 1) % len(servers)
		time.Sleep(100 * time.Millisecond)
	}
}

func attempt(method string, header http.Header, body string) (response, error) {
	request, err := http.NewRequest(method, "http://"+servers[node]+"/topics/accounts/keys/ada", strings.NewReader(body))
	if err != nil {
		return response{}, err
	}
	request.Header = header
	got, err := client.Do(request)
	if err != nil {
		return response{}, err
	}
	defer got.Body.Close()
	text, err := io.ReadAll(got.Body)
	if err != nil {
		return response{}, err
	}
	return response{got.StatusCode, string(text), got.Header.Get("ETag")}, nil
}
