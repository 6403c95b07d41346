package main

import (
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"time"
)

// writeOn adds one line after the other to a file: the name of this run. Whoever reads the
// file sees whether another one has written meanwhile.
func writeOn(path string) {
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	for name := rand.Text(); err == nil; time.Sleep(time.Millisecond) {
		_, err = fmt.Fprintln(f, name)
	}
	log.Fatal(err)
}
