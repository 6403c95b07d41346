package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// settle makes sure that there is a server in the data directory: the one that was
// there, or a new one that begins or joins a cluster.
func (srv *instance) settle(ctx context.Context) error {
	cfg, h := &srv.cfg, srv.home
	if !h.Empty() {
		if err := h.RefuseClone(ctx, cfg.Dial, cfg.Advertise); err != nil {
			return err
		}
		return srv.resume()
	}
	switch {
	case cfg.Bootstrap:
		srv.logger.Info("bootstrapping a new cluster", "name", cfg.Name)
		if err := srv.markNewCluster(); err != nil {
			return err
		}
		return h.Begin(cfg.Name, cfg.Advertise, cfg.Wall())
	case len(cfg.Join) == 1 && cfg.Join[0] == cfg.Advertise:
		return fmt.Errorf("cannot join %s: this server itself has that address; name a server that is already in the cluster, or create "+
			"a new cluster with --bootstrap", cfg.Advertise)
	case len(cfg.Join) > 0:
		if cfg.TokenFile == "" {
			return errors.New("joining a cluster needs --token-file: a copy of /var/lib/shepherd/token/server of any of its servers")
		}
		token, err := pki.ReadToken(cfg.TokenFile)
		if err != nil {
			return errors.Join(err, sandboxed("--token-file", cfg.TokenFile, false))
		}
		return h.Join(ctx, srv.joiner(), token, cfg.Name, cfg.Advertise, apiserver.Version.GitVersion)
	default:
		return fmt.Errorf("data directory %s is empty: use --bootstrap to create a new cluster, or --join HOST:PORT and --token-file to join one", cfg.DataDir)
	}
}

// resume checks that the directory's server is the one that the configuration names.
func (srv *instance) resume() error {
	cfg, h := &srv.cfg, srv.home
	if !cfg.AnyName {
		if err := h.CheckName(cfg.Name); err != nil {
			return err
		}
	}
	if len(cfg.Join) > 0 {
		srv.logger.Info("ignoring --join: this server already belongs to a cluster", "cluster", h.CA.ClusterID())
	}
	if len(cfg.Join) > 0 && cfg.TokenFile != "" {
		// The server has joined already. It does not need the token any more, and the
		// file may be gone.
		token, err := input.Guarded(srv.asking, &input.Guard{Timeout: time.Second}, cfg.TokenFile, func() (pki.Token, error) { return pki.ReadToken(cfg.TokenFile) })
		if err != nil {
			srv.logger.Debug("cannot read the join token, which is no longer needed", "error", err)
		} else if err := h.CheckToken(token); err != nil {
			return err
		}
	}
	return nil
}

func (srv *instance) joiner() *join.Client {
	return &join.Client{Servers: srv.cfg.Join, DialContext: srv.cfg.Dial, Logger: srv.logger.Named("join")}
}
