package bucket

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestConfig(t *testing.T) {
	for _, c := range []struct{ url, endpoint, want string }{
		{"s3://backups", "s3.example.com", "s3://backups at https://s3.example.com"},
		{"s3://backups/a b/c/", "http://[::1]:9000/", "s3://backups/a b/c at http://[::1]:9000"},
		{"s3://", "s3.example.com", "does not name a bucket"},
		{"s3://host:9000/backups", "s3.example.com", "give the host as the endpoint"},
		{"s3://key:hidden@backups", "s3.example.com", "takes no credentials"},
		{"s3://backups/../x", "s3.example.com", "a part of dots"},
		{"s3://backups//x", "s3.example.com", "an empty part"},
		{"s3://backups?region=x", "s3.example.com", "does not name a bucket"},
		{"s3://backups", "", "endpoint is missing"},
		{"s3://backups", "https://s3.example.com/backups", "without the bucket"},
		{"s3://backups", "ftp://s3.example.com", "is no S3 endpoint"},
		{"s3://backups", "https://key:hidden@s3.example.com", "takes no credentials"},
	} {
		var got string
		if b, err := New(Config{URL: c.url, Endpoint: c.endpoint, AccessKey: "a", SecretKey: "s"}); err != nil {
			got = err.Error()
		} else {
			got = b.String() + " at " + b.endpoint
		}
		if !strings.Contains(got, c.want) || strings.Contains(got, "hidden") {
			t.Errorf("%s at %s: %s, want %s", c.url, c.endpoint, got, c.want)
		}
	}
}

func TestKeysComeOnlyFromTheConfig(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "a")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
	if _, err := New(Config{URL: "s3://backups", Endpoint: "http://127.0.0.1"}); err == nil || !strings.Contains(err.Error(), "access key or its secret is missing") {
		t.Errorf("a bucket without keys was accepted: error %v", err)
	}
}

func TestSilentServerEndsARequest(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	b, err := newBucket(Config{URL: "s3://backups", Endpoint: "http://" + silent.Addr().String(), AccessKey: "a", SecretKey: "s"}, 300*time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.List(t.Context(), ""); err == nil || !strings.Contains(err.Error(), "does not respond") {
		t.Error(err)
	}
}

func TestRangesResumeAndShareAConnection(t *testing.T) {
	var requests, connections atomic.Int64
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) > 1 {
			http.ServeContent(w, r, "", time.Now(), strings.NewReader("0123456789"))
			return
		}
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.Header().Set("Content-Length", "5")
		w.WriteHeader(http.StatusPartialContent)
		io.WriteString(w, "23") // the first response breaks off
	}))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			connections.Add(1)
		}
	}
	server.Start()
	defer server.Close()
	b, err := New(Config{URL: "s3://backups", Endpoint: server.URL, Region: "test", AccessKey: "a", SecretKey: "s"})
	if err != nil {
		t.Fatal(err)
	}
	for range 20 {
		r, size, err := b.Range(t.Context(), "object", 2, 5)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(r)
		r.Close()
		if string(got) != "23456" || size != 5 || err != nil {
			t.Fatalf("%q of %d bytes, %v", got, size, err)
		}
	}
	if got := connections.Load(); got > 5 {
		t.Errorf("20 downloads have made %d connections", got)
	}
}

func FuzzURL(f *testing.F) {
	f.Add("s3://backups/a/b/")
	f.Fuzz(func(t *testing.T, text string) {
		name, prefix, err := parseURL(text)
		if err != nil {
			return
		}
		normal := (&Bucket{name: name, prefix: prefix}).String()
		if n, p, err := parseURL(normal); err != nil || n != name || p != prefix {
			t.Errorf("%q became %q: %v", text, normal, err)
		}
	})
}
