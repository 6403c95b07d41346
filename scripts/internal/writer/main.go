// Command writer writes numbers to a database of three members, and counts those that are acknowledged.
// It runs as a pod. The members are db-0 to db-2 of the Service db, in a namespace with the program's name.
//
//	GET :8080/acknowledged     the number of acknowledged writes
//	GET :8080/report?since=N   a [report], once every member takes new writes
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"time"
)

// database is the client of one program.
type database interface {
	// connect goes through one member. With create, it first makes the stream or queue.
	connect(ctx context.Context, member string, create bool) (connection, error)
	// position returns a number that grows with each write that the member applies to its own copy.
	position(ctx context.Context, member string) (int64, error)
	// read returns the numbers of each copy that a client can read.
	read(ctx context.Context, members []string) ([]numbers, error)
}

type connection interface {
	// write returns nil if the database has acknowledged the number.
	write(ctx context.Context, number string) error
	close()
}

// numbers is a set of decimal numbers.
type numbers map[string]bool

var databases = map[string]database{"etcd": etcd{}, "nats": jetStream{}, "redis": sentinel{}, "rabbitmq": rabbitMQ{}}

const reportTimeout = time.Minute

func main() {
	if len(os.Args) != 2 || databases[os.Args[1]] == nil {
		log.Fatal("usage: writer etcd|nats|redis|rabbitmq")
	}
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	w := &writer{database: databases[os.Args[1]]}
	for i := range 3 {
		w.members = append(w.members, fmt.Sprintf("db-%d.db.%s.svc.cluster.local", i, os.Args[1]))
	}
	go w.run()
	http.HandleFunc("GET /acknowledged", func(out http.ResponseWriter, _ *http.Request) {
		respond(out, len(w.acknowledged()))
	})
	http.HandleFunc("GET /report", w.serveReport)
	log.Fatal(http.ListenAndServe(":8080", nil))
}

func (w *writer) serveReport(out http.ResponseWriter, request *http.Request) {
	since, err := strconv.Atoi(request.FormValue("since"))
	if err != nil || since < 0 || since > len(w.acknowledged()) {
		http.Error(out, "since must be a response of /acknowledged", http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(request.Context(), reportTimeout)
	defer cancel()
	r, err := w.report(ctx, since)
	if err != nil {
		http.Error(out, err.Error(), http.StatusServiceUnavailable)
		return
	}
	respond(out, r)
}

func respond(out io.Writer, value any) {
	if err := json.NewEncoder(out).Encode(value); err != nil {
		log.Print("respond: ", err)
	}
}

// fetch returns the body of a successful response.
func fetch(ctx context.Context, client *http.Client, method, url string, body io.Reader) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return nil, err
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", url, response.Status, text)
	}
	return text, err
}

// oneShot keeps no connection, because a member's address changes with its pod.
var oneShot = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
