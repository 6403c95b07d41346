// Command rows is a database for tests. It appends the time to /data/rows ten times a second, and acknowledges each
// row in a file of its own in /acks. It does not stop while /acks/hold exists.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	rows := create("/data/rows")
	acks := create(fmt.Sprintf("/acks/%s.%d", os.Getenv("HOSTNAME"), time.Now().UnixNano()))
	for now := range time.Tick(100 * time.Millisecond) {
		for _, file := range []*os.File{rows, acks} {
			if _, err := fmt.Fprintln(file, now.UnixNano()); err != nil {
				log.Fatal(err)
			}
		}
		if _, err := os.Stat("/acks/hold"); err != nil && stopping.Err() != nil {
			return
		}
	}
}

func create(path string) *os.File {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	return file
}
