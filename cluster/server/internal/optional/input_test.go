package optional

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
)

func TestInputThatHangsIsReportedAndHeals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		back := make(chan struct{})
		in := New(Config{
			Check: "backup", Subject: "/mnt", Effect: "no backups", Remedy: "mount it",
			Logger: hclog.New(&hclog.LoggerOptions{Output: &log}), Usable: prometheus.NewGauge(prometheus.GaugeOpts{Name: "usable"}),
			Try: func(context.Context) (State, error) {
				<-back
				return State{Evidence: "writable"}, nil
			},
		})
		go in.Watch(t.Context())
		time.Sleep(5 * time.Minute)
		if d := in.Examine(t.Context()); !d.Failed || d.Message != "/mnt did not respond within 10s" || d.Remedy != "mount it" {
			t.Errorf("while it hangs: %+v", d)
		}
		close(back)
		select {
		case <-in.Repaired():
		case <-time.After(2 * badInterval):
			t.Error("the repair was not noticed")
		}
		if d := in.Examine(t.Context()); d.Failed || d.Message != "writable" {
			t.Errorf("afterwards: %+v", d)
		}
		if said := log.String(); strings.Count(said, "no backups") != 1 || strings.Count(said, "works again") != 1 {
			t.Errorf("log:\n%s", said)
		}
	})
}
