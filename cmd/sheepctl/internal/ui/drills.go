package ui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/drill"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

// drills runs one drill at a time. It belongs to the process, so it survives a page reload.
type drills struct {
	cluster  survey.Cluster
	warnings io.Writer
	running  sync.WaitGroup

	mu     sync.Mutex
	closed bool
	last   drillState
}

type drillState struct {
	cancel   context.CancelFunc // nil unless it is running
	snapshot *drill.Snapshot
	report   *drill.Report
	err      error
}

func (d *drills) register(mux *http.ServeMux) {
	mux.HandleFunc("GET /local/drill", d.serveState)
	mux.HandleFunc("POST /local/drill", d.start)
	mux.HandleFunc("DELETE /local/drill", func(http.ResponseWriter, *http.Request) { d.stop() })
	mux.HandleFunc("GET /local/drill/report", d.serveReport)
}

func (d *drills) locked(do func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	do()
}

func (d *drills) state() (s drillState) {
	d.locked(func() { s = d.last })
	return s
}

// start accepts only named faults: the page must never reach a shell through a kill command.
func (d *drills) start(w http.ResponseWriter, r *http.Request) {
	var req struct {
		Fault, Namespace, PodImage string
		Rounds                     int
		Probes                     []string
	}
	if !readJSON(w, r, &req) {
		return
	}
	cfg := drill.DefaultConfig()
	cfg.Cluster, cfg.Namespace = d.cluster, cmp.Or(req.Namespace, "default")
	cfg.Rounds, cfg.Probes, cfg.PodImage = req.Rounds, req.Probes, req.PodImage
	if len(req.Probes) == 0 {
		cfg.Sites, cfg.Kubeconfig = true, d.cluster.Config
	}
	cfg.Observe = func(s drill.Snapshot) { d.locked(func() { d.last.snapshot = &s }) }
	var err error
	if cfg.Fault, err = drill.ParseFault(req.Fault); err == nil {
		err = cfg.Validate()
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.last.cancel != nil || d.closed {
		http.Error(w, "a drill is already running: wait for it, or stop it", http.StatusConflict)
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	d.last = drillState{cancel: cancel}
	d.running.Go(func() {
		defer cancel()
		report, err := drill.RunAndRecord(ctx, cfg, d.warnings)
		if report != nil {
			err = errors.Join(report.Err(), err)
		}
		d.locked(func() { d.last.cancel, d.last.report, d.last.err = nil, report, err })
	})
	w.WriteHeader(http.StatusAccepted)
}

func (d *drills) stop() (wasRunning bool) {
	cancel := d.state().cancel
	if cancel != nil {
		cancel()
	}
	return cancel != nil
}

func (d *drills) close(out io.Writer) {
	d.locked(func() { d.closed = true })
	if d.stop() {
		fmt.Fprintln(out, "Stopping the drill and cleaning up.")
		d.running.Wait()
		if err := d.state().err; err != nil {
			fmt.Fprintln(out, err)
		}
	}
}

func (d *drills) serveState(w http.ResponseWriter, _ *http.Request) {
	var faults []map[string]any
	for _, f := range drill.Faults() {
		faults = append(faults, map[string]any{"name": f.Name, "description": f.Description, "injected": f.Injected})
	}
	s := d.state()
	view := map[string]any{"faults": faults, "running": s.cancel != nil}
	if s.report != nil {
		view["timeline"], view["passed"], view["report"] = s.report.Timeline.SVG(), s.report.Passed, s.report.String()
	} else if s.snapshot != nil {
		view["timeline"] = s.snapshot.Timeline.SVG()
		view["phase"] = fmt.Sprintf("Round %d of %d: %s", s.snapshot.Round, s.snapshot.Rounds, s.snapshot.Phase)
	}
	if s.cancel == nil && (drill.WasStopped(s.err) || (s.report != nil && s.report.Stopped)) {
		view["stopped"] = true
	}
	if s.err != nil {
		view["error"] = s.err.Error()
	}
	writeJSON(w, view)
}

func (d *drills) serveReport(w http.ResponseWriter, _ *http.Request) {
	report := d.state().report
	if report == nil {
		http.Error(w, "no drill has finished yet", http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	if err := report.WriteHTML(w); err != nil {
		panic(http.ErrAbortHandler) // a truncated report must not look complete
	}
}
