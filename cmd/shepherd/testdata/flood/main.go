// Command flood is a workload with a large log and large responses: 4 MB each.
package main

import (
	"log"
	"net/http"
	"os"
	"strings"
)

func main() {
	text := strings.Repeat(`<a href="/page">`+strings.Repeat("x", 1003)+"</a>\n", 4<<10)
	if _, err := os.Stdout.WriteString(text); err != nil {
		log.Fatal(err)
	}
	body := []byte(text)
	log.Fatal(http.ListenAndServe(":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text"+r.URL.Path) // /plain or /html
		_, _ = w.Write(body)                              // if it fails, the client has gone
	})))
}
