package main

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// TestSilenceWithoutEnd: an address that never answers again has been silent until the
// end, not as long as the last answer took.
func TestSilenceWithoutEnd(t *testing.T) {
	asked := make(chan struct{})
	mute := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		select {
		case asked <- struct{}{}:
		default:
		}
		panic(http.ErrAbortHandler)
	}))
	defer mute.Close()
	got, err := (&demo{}).callWhile(t.Context(), time.Minute, func() error { <-asked; <-asked; return nil }, mute.URL)
	if err != nil || got.answered > 0 || got.silence == 0 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestLastFailedRequest(t *testing.T) {
	at := func(millis int64) time.Time { return time.UnixMilli(millis) }
	r := requests{failed: []failure{
		{viaVIP, at(-900), at(-100)}, {viaVIP, at(1200), at(1201)}, {viaVIP, at(700), at(1500)}, {viaService, at(-10), at(790)}, {viaService, at(9100), at(9900)},
	}}
	c := cutResult{times: map[string]time.Duration{}, returned: at(9000)}
	r.measure([]route{{name: viaVIP}, {name: viaService}}, at(0), &c)
	if want := map[string]time.Duration{viaVIP: 1200 * time.Millisecond, viaService: 0}; !maps.Equal(c.times, want) || c.failedBefore != 1 || c.failedAfter != 1 {
		t.Errorf("%+v", c)
	}
}
