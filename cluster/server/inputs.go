package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/mounts"
	"github.com/shepherd-project/shepherd/cluster/server/internal/optional"
)

// inputs are what the server is configured to use, but runs without. Parts add theirs as they
// start, when the API may already be asked for a diagnosis.
type inputs struct {
	usable *prometheus.GaugeVec

	mu   sync.Mutex // guards list
	list []*optional.Input
}

// watchInput checks an input until the server stops.
func (srv *instance) watchInput(cfg optional.Config) *optional.Input {
	cfg.Logger, cfg.Usable = srv.logger, srv.inputs.usable.WithLabelValues(cfg.Check)
	in := optional.New(cfg)
	srv.inputs.mu.Lock()
	defer srv.inputs.mu.Unlock()
	srv.inputs.list = append(srv.inputs.list, in)
	srv.loops.Go(func() { in.Watch(srv.asking) })
	return in
}

// examine checks all inputs at once.
func (i *inputs) examine(ctx context.Context) []wire.InputDiagnosis {
	i.mu.Lock()
	list := slices.Clone(i.list)
	i.mu.Unlock()
	results := make([]wire.InputDiagnosis, len(list))
	var checks sync.WaitGroup
	for n, in := range list {
		checks.Go(func() { results[n] = in.Examine(ctx) })
	}
	checks.Wait()
	return results
}

// latest returns the results of the regular checks.
func (i *inputs) latest(context.Context) (results []wire.InputDiagnosis) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, in := range i.list {
		if d := in.Latest(); d.Check != "" {
			results = append(results, d)
		}
	}
	return results
}

// registerInputs comes before any input is watched.
func (srv *instance) registerInputs() error {
	srv.inputs.usable = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "shepherd_optional_input_usable",
		Help: "1 if an optional input of this server works, else 0, by its check in sheepctl doctor: backup, audit-log, oidc, api-address, api-address-route or data-dir.",
	}, []string{"check"})
	if err := srv.registry.Register(srv.inputs.usable); err != nil {
		return fmt.Errorf("register metrics: %w", err)
	}
	return nil
}

// startInputs watches the inputs of the API.
func (srv *instance) startInputs() error {
	srv.loops.Go(srv.watchDataDir)
	if err := sandboxed("--data-dir", srv.cfg.dir.Name(), true); errors.Is(err, errSandboxed) {
		srv.watchInput(optional.Config{
			Check: "data-dir", Subject: "--data-dir", Effect: "this server loses its data at its next restart",
			Remedy: "save a backup now, then set --data-dir to a path under /var/lib and join this server again",
			Try:    func(context.Context) (optional.State, error) { return optional.State{}, err },
		})
	}
	if file := srv.cfg.Audit.File; srv.audit != nil {
		srv.watchInput(optional.Config{
			Check: "audit-log", Subject: "--audit-log " + file, Effect: "requests are served, but their audit events are lost",
			Remedy: "make the file writable, which needs no restart, or correct --audit-log",
			Try: func(ctx context.Context) (optional.State, error) {
				return optional.State{Evidence: file + " is open for writing"}, errors.Join(sandboxed("--audit-log", file, true), srv.audit.Check(ctx))
			},
		})
	}
	if cfg, provider := srv.cfg.API.OIDC, srv.api.OIDC(); provider != nil {
		srv.watchInput(optional.Config{
			Check: "oidc", Subject: "--oidc-issuer-url or --oidc-ca-file", Effect: "OIDC tokens are refused unless their signing key is known already",
			Remedy: "restore the provider or --oidc-ca-file, which needs no restart, or correct the OIDC settings",
			Try: func(ctx context.Context) (optional.State, error) {
				return optional.State{Evidence: cfg.IssuerURL + " responds with signing keys"}, errors.Join(sandboxed("--oidc-ca-file", cfg.CAFile, false), provider.Check(ctx))
			},
		})
	}
	return nil
}

// errSandboxed marks a path that the server's systemd unit replaces, hides or makes read-only.
var errSandboxed = errors.New("choose a path under /var/lib, /srv or /mnt")

// sandboxed returns errSandboxed with its cause, from the mounts that this process has.
func sandboxed(setting, path string, write bool) error {
	if path == "" {
		return nil
	}
	table, target, err := mounts.Locate(path)
	if err != nil {
		return fmt.Errorf("%s %s: %w", setting, path, err)
	}
	if err := table.Sandboxed(target, write); err != nil {
		return fmt.Errorf("%s %s: %w; %w", setting, path, err, errSandboxed)
	}
	return nil
}
