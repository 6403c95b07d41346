package main

import (
	"fmt"
	"net/http"
)

// hear says which paths it is asked for.
func hear() error {
	return http.ListenAndServe(":8080", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { fmt.Println("heard", r.URL.Path) }))
}

func call(url string) error {
	answer, err := http.Get(url)
	if err != nil {
		return err
	}
	return answer.Body.Close()
}
