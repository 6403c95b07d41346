package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
)

// guestbook keeps what is posted to it. With the addresses of two others it keeps nothing:
// writes go on to the first of them, reads to the second one.
func guestbook(others []string) error {
	if len(others) == 2 {
		return http.ListenAndServe(":8080", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
			to := others[1]
			if r.In.Method == http.MethodPost {
				to = others[0]
			}
			r.SetURL(&url.URL{Scheme: "http", Host: to})
		}})
	}
	var mu sync.Mutex
	var entries strings.Builder
	return http.ListenAndServe(":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		entry, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		if r.Method == http.MethodPost {
			fmt.Fprintf(&entries, "%s\n", entry)
		}
		fmt.Fprint(w, entries.String())
	}))
}
