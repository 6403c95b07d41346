package backup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/resource/importlist"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/images"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/volumes"
)

// imageTick is how often the leader looks whether the images are due.
const imageTick = time.Second

// imageKeeper describes the present state for package images.
func (s *Service) imageKeeper() (k images.Keeper, err error) {
	view := s.cfg.Source.Store.View()
	schedule, err := s.volumeSchedule(view)
	if err != nil {
		return k, err
	}
	k = images.Keeper{
		Cluster: volumes.OwnerOfBackups(view, s.cfg.Source.CA.ClusterID()), Store: schedule.Store,
		Passphrase: schedule.Passphrases[0], Earlier: schedule.Passphrases[1:],
		Agents: &http.Transport{DialContext: s.dialAgent, DisableKeepAlives: true, DisableCompression: true}, Recorded: map[string]string{},
	}
	for o := range view.List("nodes", "") {
		node, _, err := resource.Get[*corev1.Node](s.cfg.Decoder, view, "nodes", "", o.Key.Name)
		if err != nil {
			return k, err
		}
		ready := wire.HealthOf(node) == wire.NodeHealthy
		k.Nodes = append(k.Nodes, images.Node{Name: node.Name, Architecture: node.Status.NodeInfo.Architecture, Ready: ready})
	}
	all, err := importlist.Read(view)
	for _, i := range all {
		k.Recorded[i.Stored()] = i.Digest
	}
	return k, err
}

func (s *Service) dialAgent(ctx context.Context, _, address string) (net.Conn, error) {
	node, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if s.cfg.DialAgent == nil {
		return nil, errors.New("this server reaches no agents")
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout) // the transport lets a dial outlive its request
	defer cancel()
	return s.cfg.DialAgent(ctx, node)
}

// imageSaver backs up the imported images for one revision of the schedule, while this server leads.
type imageSaver struct {
	*Service
	policy *policy
	last   atomic.Pointer[imageRound] // never nil
}

// imageRound is the outcome of the last attempt.
type imageRound struct {
	term     uint64
	record   importlist.Version
	next     time.Time
	saved    time.Time // by the last attempt that succeeded, in cluster time
	failures int
	failure  string
	warning  string
}

func (s *Service) newImageSaver(p *policy) *imageSaver {
	saver := &imageSaver{Service: s, policy: p}
	saver.last.Store(&imageRound{})
	return saver
}

// leads reports whether it is for this server to write to the target, and in which term.
func (s *imageSaver) leads() (uint64, bool) {
	term, leading := s.cfg.Source.Cluster.Leadership()
	return term, leading && !s.cfg.Source.Store.View().RestoreUnconfirmed()
}

// lead saves the images at each interval, and after each import through the API, until stopCh is closed.
func (s *imageSaver) lead(_ uint64, stopCh <-chan struct{}) {
	s.runner.Run(stopCh, loop.Loop{Name: "image backups", Reconcile: s.saveIfDue, Period: imageTick})
}

func (s *imageSaver) saveIfDue(ctx context.Context) (loop.Result, error) {
	record := importlist.VersionOf(s.cfg.Source.Store.View())
	last := s.last.Load()
	term, leads := s.leads()
	due := term != last.term || record != last.record || !time.Now().Before(last.next)
	if !leads || !due {
		return loop.Result{}, nil
	}
	round, err := s.save(ctx, imageRound{term: term, record: record})
	if ctx.Err() == nil {
		s.last.Store(&round)
	}
	return loop.Result{}, err
}

func (s *imageSaver) save(ctx context.Context, round imageRound) (imageRound, error) {
	allow := func(ctx context.Context) error {
		if err := s.cfg.Source.Cluster.ReadIndex(ctx); err != nil {
			return err
		}
		if term, leads := s.leads(); !leads || term != round.term {
			return errors.New("this server no longer leads")
		}
		return nil
	}
	now, last := s.cfg.Source.Cluster.Now(), s.last.Load()
	var warnings []string
	err := loop.Recover(ctx, func() error { // so that a panic shows in the status, and is retried with backoff
		k, err := s.imageKeeper()
		if err != nil {
			return err
		}
		retention := s.policy.keep.Span(s.policy.Interval)
		steps := s.cfg.Source.Store.View().Steps() // after now, so none is missing
		warnings, err = k.Save(ctx, images.Round{Now: now, Steps: steps, Retention: retention, Allow: allow})
		return err
	})
	wait := s.policy.Interval
	if round.saved = now; err != nil {
		round.saved, round.failures, round.failure = last.saved, last.failures+1, displayed(err)
		wait = min(backoff.Exponential{Base: firstRetry, Limit: lookAfter}.Delay(last.failures), wait)
		if ctx.Err() == nil {
			s.cfg.Source.Logger.Error("the backup of imported images failed", "error", err, "again-in", wait)
		}
	}
	if len(warnings) > 0 { // a node may only be starting
		round.warning, wait = strings.Join(warnings[:min(len(warnings), 3)], "; "), min(wait, retryAfter)
	}
	round.next = time.Now().Add(wait)
	return round, err
}

func (s *imageSaver) describe() Target {
	round, since := s.last.Load(), s.policy.Changed
	t := Target{
		Server: s.cfg.Source.Name, Kind: kindImages, Location: s.policy.describe().Target + "/images",
		Newest: round.saved, Error: round.failure, Warning: round.warning,
	}
	if !round.saved.IsZero() {
		t.Revision, since = s.policy.revision, round.saved
	}
	term, _ := s.leads()
	t.Overdue = term == round.term && s.cfg.Source.Cluster.Now().Sub(since) > 2*s.policy.Interval+attemptTimeout
	return t
}

func (s *Service) serveImageList(w http.ResponseWriter, r *http.Request) error {
	k, err := s.currentImageKeeper(r.Context())
	if err != nil {
		return err
	}
	return rpc.Respond(w, http.StatusOK, k.List(r.Context()))
}

func (s *Service) serveImageCopy(r *http.Request, c imported.Copy) (imported.Copy, error) {
	k, err := s.currentImageKeeper(r.Context())
	if err != nil {
		return c, err
	}
	if err := k.Copy(r.Context(), c); err != nil {
		return c, rpc.Errorf(http.StatusUnprocessableEntity, "image %.200q was not copied: %s", c.Name, displayed(err))
	}
	s.cfg.Source.Logger.Info("imported image copied", "image", c.Name, "digest", c.Digest, "to", c.To)
	return c, nil
}

func (s *Service) currentImageKeeper(ctx context.Context) (k images.Keeper, _ error) {
	err := s.cfg.Node.ReadIndex(ctx)
	if err == nil {
		k, err = s.imageKeeper()
	}
	if err != nil {
		return k, fmt.Errorf("the cluster is unavailable: %s", displayed(err))
	}
	return k, nil
}
