package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"

	"k8s.io/client-go/rest"
)

// whoami asks the API who this pod is, and for what it may not see, in the way that
// client-go finds by itself.
func whoami() error {
	config, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return err
	}
	for path, body := range map[string]string{
		"/apis/authentication.k8s.io/v1/selfsubjectreviews": "{}",
		"/api/v1/nodes": "",
	} {
		method := http.MethodGet
		if body != "" {
			method = http.MethodPost
		}
		req, err := http.NewRequest(method, config.Host+path, strings.NewReader(body))
		if err != nil {
			return err
		}
		answer, err := client.Do(req)
		if err != nil {
			return err
		}
		text, err := io.ReadAll(answer.Body)
		answer.Body.Close()
		if err != nil {
			return err
		}
		fmt.Printf("%s: %d %s\n", path, answer.StatusCode, text)
	}
	return nil
}
