package server

import (
	"context"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/server/internal/repair"
)

// beginSound is begin, after as many repairs as the data directory needs. cause is the damage
// that has stopped the instance before, or nil.
func beginSound(ctx context.Context, cfg Config, cause error) (*instance, error) {
	repairs := repair.Config{
		DataDir: cfg.DataDir, Advertise: cfg.Advertise, Join: cfg.Join, Listen: cfg.Listen, Dial: cfg.Dial, Port: cfg.Port,
		Wall: cfg.Wall, Logger: cfg.Logger.Named("repair"),
		Certify: func(h *join.Home) error { return h.Complete(cfg.hosts(), cfg.CertificateTTL, cfg.Wall()) },
	}
	for {
		if err := repair.Run(ctx, repairs, cause); err != nil {
			return nil, err
		}
		srv, err := begin(ctx, cfg)
		if !repair.IsDamage(err) {
			return srv, err
		}
		cause = err
	}
}

// repairSource serves this server's data to peers that repair theirs.
func (srv *instance) repairSource() http.Handler {
	return &repair.Source{
		ID: srv.home.ID(), CA: srv.home.CA, Verifier: srv.verifier, Keys: srv.home.Keys, NoteEmpty: srv.node.NoteEmpty,
		Files: srv.node.Files(), Members: srv.node.Servers, Store: srv.store, Logger: srv.logger.Named("repair"),
	}
}

// homeScrubInterval is how often the identity files are verified.
const homeScrubInterval = 10 * time.Second

// homeScrubber repairs the identity files from memory. It runs in the goroutine that renews them.
type homeScrubber struct {
	last    time.Time
	failing trouble
}

func (s *homeScrubber) run(srv *instance) {
	if time.Since(s.last) < homeScrubInterval || !srv.ready.Load() { // a state that was applied has proven the data keys
		return
	}
	s.last = time.Now()
	repaired, err := srv.home.Scrub()
	if len(repaired) > 0 {
		srv.node.RecordRepair("written anew from memory", repaired...)
	}
	if err != nil && s.failing.worthALine(time.Now()) {
		srv.logger.Warn("cannot verify or rewrite this server's identity files; retrying", "error", err)
	}
}
