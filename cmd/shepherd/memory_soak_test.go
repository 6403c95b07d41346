//go:build soak

package main

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

const (
	thingsPath  = "/apis/example.com/v1/things"
	anySpec     = `"spec":{"x-kubernetes-preserve-unknown-fields":true}`
	mediaMerge  = "application/merge-patch+json"
	defaultPods = "/api/v1/namespaces/default/pods"
)

// await sends a call until it succeeds.
func (s *limitedServer) await(c call) {
	s.t.Helper()
	eventually(s.t, 20*time.Second, c.path, func() error {
		resp, err := s.open(c, 0)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		_, err = io.CopyN(io.Discard, resp.Body, c.least)
		return err
	})
}

// TestMemoryLimitOfThreeServers lists 500 custom objects of 150 KB with sheepctl. The clients are on
// another machine, so responses are compressed.
//
//gate:release operations
func TestMemoryLimitOfThreeServers(t *testing.T) {
	const objects = 500
	l, ctl := newLab(t), sheepctl(t)
	a := limited(t, l.server("a"), "--bootstrap")
	joining := []string{"--join", a.address, "--token-file", a.token(pki.RoleServer)}
	servers := []*limitedServer{a, limited(t, l.server("b"), joining...), limited(t, l.server("c"), joining...)}
	a.awaitVoters(3)
	a.await(call{method: "POST", path: crdsPath, media: mediaJSON, body: thingsCRD("example.com", anySpec)})
	servers[1].all(objects, call{method: "POST", path: thingsPath, media: mediaJSON, body: largeThing()})
	for _, s := range servers {
		s.awaitLog("MB=1024")
		s.each(1, "sheepctl get things on "+s.name, func(int) error {
			if out, ok := ctl(s.testServer, "get", "things"); !ok || strings.Count(out, "\nt") != objects {
				return fmt.Errorf("%d lines: %.300s", strings.Count(out, "\n"), out)
			}
			return nil
		})
	}
	a.each(1, "sheepctl get things -o json", func(int) error {
		if out, ok := ctl(a.testServer, "get", "things", "-o", "json"); !ok || strings.Count(out, `"kind": "Thing"`) != objects {
			return fmt.Errorf("%d bytes: %.300s", len(out), out)
		}
		return nil
	})

	page := call{path: thingsPath + "?limit=2", media: mediaJSON, least: 2 * 150_000}
	resp, err := a.open(page, 0)
	check(t, err)
	check(t, resp.Body.Close())
	if !resp.Uncompressed {
		t.Error("the response was not compressed")
	}
	a.all(1000, page) // a compressor for each would take 1.2 GB
	for _, s := range servers {
		s.all(1, call{path: "/readyz"})
	}
	a.awaitVoters(3)
}

//gate:release operations
func TestMemoryLimitOfConversionWebhooks(t *testing.T) {
	hook := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var review struct {
			Request struct {
				UID, DesiredAPIVersion string
				Objects                []map[string]json.RawMessage
			}
		}
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		for _, obj := range review.Request.Objects {
			obj["apiVersion"] = fmt.Appendf(nil, "%q", review.Request.DesiredAPIVersion)
		}
		w.Header().Set("Content-Type", mediaJSON)
		_ = json.NewEncoder(w).Encode(map[string]any{"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response": map[string]any{
			"uid": review.Request.UID, "convertedObjects": review.Request.Objects, "result": map[string]any{"status": "Success"},
		}}) // if it fails, so does the request
	}))
	t.Cleanup(hook.Close)
	ca := base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: hook.Certificate().Raw}))
	crd := strings.Replace(thingsCRD("example.com", anySpec), `"versions":[`, fmt.Sprintf(
		`"conversion":{"strategy":"Webhook","webhook":{"conversionReviewVersions":["v1"],"clientConfig":{"url":%q,"caBundle":%q}}},
		"versions":[{"name":"v2","served":true,"schema":{"openAPIV3Schema":{"type":"object","properties":{%s}}}},`, hook.URL, ca, anySpec), 1)
	const v2, objects = "/apis/example.com/v2/things", 300
	s := newLimitedServer(t)
	s.await(call{method: "POST", path: crdsPath, media: mediaJSON, body: crd})
	s.all(objects, call{method: "POST", path: thingsPath, media: mediaJSON, body: largeThing()})
	s.all(2, call{path: v2, media: mediaJSON, least: objects * 150_000})
	s.all(objects, call{path: v2 + "/t%d", media: mediaJSON, least: 150_000})
	s.all(32, call{path: v2 + "?limit=20", media: mediaJSON + asTable, least: 20 * 100})
	s.all(64, call{method: "PATCH", path: v2 + "/t%d", media: mediaMerge, body: `{"metadata":{"labels":{"a":"b"}}}`, least: 150_000})
}

// TestMemoryLimitOfDefaults sends bodies of 3 KB that the schema's defaults turn into 2 MB of JSON.
//
//gate:release operations
func TestMemoryLimitOfDefaults(t *testing.T) {
	s := newLimitedServer(t)
	s.await(call{method: "POST", path: crdsPath, media: mediaJSON, body: thingsCRD("example.com",
		`"spec":{"type":"array","items":{"type":"object","properties":{"a":{"type":"array","items":{"type":"object","x-kubernetes-preserve-unknown-fields":true},"default":[`+
			strings.Repeat(`{"b":"`+strings.Repeat("x", 50)+`"},`, 35)+`{}]}}}}`)})
	s.all(32, call{method: "POST", path: thingsPath + "?dryRun=All", media: mediaJSON, least: 2_000_000,
		body: `{"metadata":{"name":"t%d"},"spec":[` + strings.Repeat("{},", 999) + `{}]}`})
}

// TestMemoryLimitOfLogsAndProxies has clients open streams of 4 MB from a real pod. They read
// nothing until all have a response.
//
//gate:release operations
func TestMemoryLimitOfLogsAndProxies(t *testing.T) {
	const size, clients = 4 << 20, 600
	l, ctl := newLab(t), sheepctl(t)
	s := limited(t, l.server("a"), "--bootstrap")
	l.agent("w").joinVia(t, s.testServer).awaitLog("node registered")
	image := filepath.Join(t.TempDir(), "flood.tar")
	if out, err := exec.Command(buildProgram(t, "../../scripts/tools/mkimage"), "-o", image, "-ref", "test/flood:1", buildProgram(t, "./testdata/flood")).CombinedOutput(); err != nil {
		t.Fatalf("pack the image: %v\n%s", err, out)
	}
	for _, args := range [][]string{
		{"wait", "node/w", "--for=condition=Ready", "--timeout=2m"}, {"image", "import", "--nodes=w", image},
		{"run", "flood", "--image=test/flood:1", "--port=8080"}, {"expose", "pod", "flood"},
	} {
		if out, ok := ctl(s.testServer, args...); !ok {
			t.Fatalf("sheepctl %v: %s", args, out)
		}
	}
	for _, path := range []string{
		defaultPods + "/flood/log?follow=true", defaultPods + "/flood:8080/proxy/plain", "/api/v1/namespaces/default/services/flood:8080/proxy/html",
	} {
		s.await(call{path: path, least: size})
		streams := make([]*http.Response, clients)
		s.each(clients, "open "+path, func(i int) (err error) {
			if streams[i], err = s.send(call{path: path}, i); err == nil && streams[i].StatusCode != http.StatusOK && streams[i].StatusCode != http.StatusTooManyRequests {
				err = fmt.Errorf("got %s", streams[i].Status)
			}
			return err
		})
		s.all(1, call{path: "/readyz"})
		served := 0
		for _, resp := range streams {
			if resp.StatusCode == http.StatusOK {
				served++
			}
		}
		s.each(clients, fmt.Sprintf("read %s (%d got no 429)", path, served), func(i int) (err error) {
			defer streams[i].Body.Close()
			if streams[i].StatusCode == http.StatusOK {
				_, err = io.CopyN(io.Discard, streams[i].Body, size)
			}
			return err
		})
		if served == 0 {
			t.Errorf("%s served nobody", path)
		}
	}
}
