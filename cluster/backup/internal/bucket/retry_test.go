package bucket

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// The library replaces the io.EOF of such a request with an error of its own.
func TestAConnectionThatClosesWithoutAResponseIsTransient(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer server.Close()
	b, err := New(Config{URL: "s3://backups", Endpoint: server.URL, Region: "test", AccessKey: "a", SecretKey: "s"})
	if err != nil {
		t.Fatal(err)
	}
	b.Backoff.Base = time.Microsecond
	if _, err := b.List(t.Context(), ""); !errors.Is(err, errTransient) {
		t.Errorf("%v is not transient", err)
	}
}
