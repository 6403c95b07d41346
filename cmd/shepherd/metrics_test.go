package main

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
)

// TestMetrics reads what a server shows to Prometheus: every part counts, and
// names, units and help are as Prometheus wants them.
func TestMetrics(t *testing.T) {
	s := bootstrap(t, "a")
	s.awaitReady()
	if err := created(s.post("one")); err != nil {
		t.Fatal(err)
	}
	if code, body, err := s.get("/api/v1/namespaces/default/configmaps/one"); err != nil || code != http.StatusOK {
		t.Fatalf("get: %d %s %v", code, body, err)
	}
	wanted := []string{
		`shepherd_propose_seconds_count{outcome="ok"}`, "shepherd_batch_commands_count", "shepherd_batch_bytes_count",
		"shepherd_waiting_proposals", "shepherd_handled_requests", "shepherd_apply_lag_entries", "shepherd_last_index", "shepherd_applied_index",
		"shepherd_raft_log_bytes", "shepherd_raft_snapshot_last_index", "shepherd_raft_snapshot_size_bytes",
		"shepherd_raft_snapshot_installs_total", "shepherd_raft_snapshot_late_total",
		"shepherd_leader_changes_total", "shepherd_detector_stalls_total", "shepherd_port_clients", "shepherd_port_max_clients",
		"shepherd_is_leader 1", "shepherd_state_bytes ", "shepherd_command_level ", "shepherd_max_command_level ", `shepherd_forward_seconds_count{outcome="ok"}`, "shepherd_forward_resends_total",
		`shepherd_read_index_rounds_total{outcome="ok",role="leader"}`, `shepherd_read_index_rounds_total{outcome="ok",role="replica"}`,
		`apiserver_request_total{code="201",group="",resource="configmaps",scope="resource",subresource="",verb="POST",version="v1"} 1`,
		`apiserver_request_duration_seconds_count{group="",resource="configmaps",scope="resource",subresource="",verb="GET",version="v1"} 1`,
		`apiserver_current_inflight_requests{request_kind="readOnly"} 1`,
		`shepherd_api_flow_requests_in_flight{flow="people"} 1`,
		`apiserver_client_certificate_expiration_seconds_bucket{le="604800"} 0`, "kubernetes_build_info{", "workqueue_adds_total{",
		"shepherd_api_watch_events_total", "shepherd_api_slow_watchers_total", "shepherd_api_expired_watches_total", "shepherd_api_panics_total",
		"shepherd_controller_reconcile_seconds_count", "shepherd_controller_reconciles_total", "shepherd_controller_first_reconcile_seconds",
	}
	var text string
	// Requests are counted after their response, and controllers after their first pass.
	eventually(t, 10*time.Second, "/metrics", func() (err error) {
		var code int
		if code, text, err = s.get("/metrics"); err != nil || code != http.StatusOK {
			return &unexpected{fmt.Sprint(code, err)}
		}
		for _, want := range wanted {
			if !strings.Contains(text, "\n"+want) {
				err = errors.Join(err, fmt.Errorf("it lacks %s", want))
			}
		}
		return err
	})
	if strings.Contains(text, "\napiserver_client_certificate_expiration_seconds_count 0") {
		t.Error("the certificate of these requests was not counted")
	}
	problems, err := promlint.New(strings.NewReader(text)).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		if strings.HasPrefix(p.Metric, "shepherd_") {
			t.Errorf("%s: %s", p.Metric, p.Text)
		}
	}
}
