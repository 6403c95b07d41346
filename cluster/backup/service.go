package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/volumes"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/fsm"
)

// tryTimeout limits the test of a new target.
const tryTimeout = 20 * time.Second

// ServiceConfig is what a Service needs.
type ServiceConfig struct {
	Source *Source
	Node   *consensus.Node
	Disk   *Disk
	// CheckDir fails if backups must not be written to a directory, such as a bare mount point. It may hang.
	CheckDir func(dir string) error
	// Flags is the keeper of this server's own settings, or nil. The caller runs it.
	Flags      *Keeper
	Registerer prometheus.Registerer
	// KeyHolder reports whether an administrator may also choose the passphrase. Only the routes need it.
	KeyHolder func(*http.Request) bool
	// DialAgent connects to a node's agent. Without it, no imported image is backed up.
	DialAgent func(ctx context.Context, node string) (net.Conn, error)
	// Decoder may be shared with the API, or be nil.
	Decoder *resource.Decoder
}

// Service is one server's part in the cluster's schedule: it runs a keeper for each target, and
// serves the requests that show and change the schedule. It is safe for concurrent use, but
// calls of Sync and Stop must not overlap.
type Service struct {
	cfg      ServiceConfig
	metrics  metrics
	runner   *loop.Runner
	dirGuard input.Guard

	deletions      *deletions
	volumes        *volumes.Service
	cachedSchedule atomic.Pointer[volumes.Schedule]

	current atomic.Pointer[keeperSet]
	stop    func() // ends the keepers of current
}

// keeperSet follows one revision of the schedule.
type keeperSet struct {
	revision uint64
	keepers  []*Keeper
	images   *imageSaver // nil unless the schedule includes volumes
	err      error       // why the schedule is not followed
}

// NewService returns a service that makes no backups until Sync is called.
func NewService(cfg ServiceConfig) (*Service, error) {
	if cfg.Decoder == nil {
		cfg.Decoder = resource.NewDecoder(1 << 20)
	}
	runner, err := loop.NewRunner(cfg.Source.Logger, cfg.Registerer)
	if err != nil {
		return nil, err
	}
	s := &Service{cfg: cfg, metrics: newMetrics(), runner: runner, dirGuard: input.Guard{Timeout: listTimeout}}
	s.stop = func() {}
	s.current.Store(&keeperSet{})
	s.volumes = s.newVolumes()
	s.deletions = newDeletions(cfg.Source, cfg.Disk)
	return s, register(cfg.Registerer, collector{s})
}

// Sync makes the keepers follow the schedule in the store. Call it after each change of Resource.
func (s *Service) Sync() {
	p, err := readPolicy(s.cfg.Source.Store.View())
	if p.revision == s.current.Load().revision {
		return
	}
	s.Stop()
	set := &keeperSet{revision: p.revision, err: err}
	if p.Version != 0 {
		// Every server gets here at the same moment, so a panic would end them all.
		ctx := hclog.WithContext(context.Background(), s.cfg.Source.Logger)
		set.err = loop.Recover(ctx, func() (err error) {
			set.keepers, err = s.keepersOf(p)
			return err
		})
	}
	if set.err != nil {
		s.cfg.Source.Logger.Error("this server cannot follow the backup schedule", "error", set.err)
	}
	stopCh := make(chan struct{})
	var running sync.WaitGroup
	for _, k := range set.keepers {
		for _, old := range s.current.Load().keepers {
			if old.target.String() == k.target.String() {
				k.whole = old.whole // or each change would read all backups again
			}
		}
		running.Go(func() { k.Run(stopCh) })
	}
	if p.Volumes && p.Interval > 0 {
		set.images = s.newImageSaver(p)
		running.Go(func() { loop.WhileLeading(s.cfg.Node, stopCh, set.images.lead) })
	}
	s.stop = sync.OnceFunc(func() { close(stopCh); running.Wait() })
	s.current.Store(set)
	s.volumes.Kick()
}

// Stop ends the keepers.
func (s *Service) Stop() { s.stop() }

func (s *Service) keepersOf(p *policy) ([]*Keeper, error) {
	keeper := func(kind string, t target) *Keeper {
		cfg := KeeperConfig{
			Schedule: Schedule{Dir: p.Dir, Interval: p.Interval}, Disk: s.cfg.Disk, Source: s.cfg.Source, Logger: s.cfg.Source.Logger,
			LeadershipChanged: s.cfg.Node.LeadershipChanged,
		}
		m := s.metrics
		if kind != KindLocal {
			m.latest = newMetrics().latest // the exported one is the local target's
		}
		k := newKeeper(cfg, kind, t, m)
		k.runner, k.retention = s.runner, p.keep
		k.revision, k.since, k.secret = p.revision, p.Changed, func() ([]byte, error) { return []byte(p.Passphrase), nil }
		return k
	}
	disk := s.cfg.Disk
	local := keeper(KindLocal, disk.target())
	local.cfg.Usable = func(context.Context) error { return disk.prepare(p) }
	local.diskSize = func() (uint64, error) { return disk.Size(disk.DataDir) }
	switch {
	case p.S3 != nil:
		t, err := p.S3.target()
		if err != nil {
			return []*Keeper{local}, err
		}
		k := keeper(KindS3, t)
		k.endpoint, k.propose = p.S3.Endpoint, ProposeOn(s.cfg.Node)
		return []*Keeper{local, k}, nil
	case p.Dir != "":
		k := keeper(KindDirectory, nil)
		k.target = dirTarget{Dir: vault.Dir{Path: p.Dir, Admit: k.admit}}
		k.cfg.Usable = func(ctx context.Context) error { return s.checkDir(ctx, p.Dir) }
		return []*Keeper{local, k}, nil
	}
	return []*Keeper{local}, nil
}

func (s *Service) checkDir(ctx context.Context, dir string) error {
	_, err := input.Guarded(ctx, &s.dirGuard, dir, func() (struct{}, error) { return struct{}{}, s.cfg.CheckDir(dir) })
	return err
}

// Begin gives a cluster without a schedule the default one.
func (s *Service) Begin(ctx context.Context) error {
	if s.cfg.Source.Store.View().Get(policyKey) != nil {
		return nil
	}
	_, err := s.change(ctx, Change{Interval: new(DefaultInterval)})
	return err
}

// errRefused marks a change that is wrong, or whose target does not work.
var errRefused = errors.New("the backup schedule is unchanged")

// change tests a new target from this server, and then asks the leader to store the change.
func (s *Service) change(ctx context.Context, c Change) (ScheduleInfo, error) {
	if err := s.cfg.Node.ReadIndex(ctx); err != nil {
		return ScheduleInfo{}, fmt.Errorf("the cluster is unavailable: %w", err)
	}
	p, err := s.plan(s.cfg.Source.Store.View(), c)
	if err == nil && (c.Target != nil || c.S3 != nil) {
		err = s.try(ctx, p)
	}
	if err != nil {
		return ScheduleInfo{}, fmt.Errorf("%w: %w", errRefused, err)
	}
	body, err := json.Marshal(c)
	if err != nil {
		return ScheduleInfo{}, err
	}
	req := &wire.Request{Method: http.MethodPost, Path: PathSchedule, Body: body}
	res, err := s.cfg.Node.Forward(ctx, req)
	switch {
	case err != nil:
		return ScheduleInfo{}, fmt.Errorf("forward to the leader: %w", err)
	case res.Status == http.StatusConflict:
		return ScheduleInfo{}, fmt.Errorf("%w: %s", errRefused, rpc.LeaderMessage(res))
	case res.Status != http.StatusOK:
		return ScheduleInfo{}, fmt.Errorf("%w: the leader responded with status %d", errRefused, res.Status)
	}
	var info ScheduleInfo
	err = json.Unmarshal(res.Body, &info)
	return info, err
}

func (s *Service) plan(view *fsm.View, c Change) (*policy, error) {
	p, err := readPolicy(view)
	if err != nil {
		return nil, err
	}
	changed, err := p.with(c, s.cfg.Node.Now())
	if err != nil {
		return nil, err
	}
	setsTarget := c.Target != nil && *c.Target != ""
	if setsTarget && c.Passphrase == "" && !p.passphraseSaved(view) {
		return nil, errUnsaved
	}
	return changed, nil
}

func (s *Service) try(ctx context.Context, p *policy) (err error) {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	if p.S3 != nil {
		var t s3Target
		t, err = p.S3.target()
		switch {
		case err != nil:
		case s.cfg.Source.Store.View().RestoreUnconfirmed(): // it only reads, and its key may allow no more
			_, err = t.list(ctx)
		default:
			err = t.try(ctx)
		}
	} else if p.Dir != "" {
		err = s.checkDir(ctx, p.Dir)
	}
	if err != nil {
		return fmt.Errorf("server %s: %w", s.cfg.Source.Name, err)
	}
	return nil
}

// HandleForwarded is the leader's half of a request that Handles accepts. One for PathSchedule that
// arrives twice only causes another backup.
func (s *Service) HandleForwarded(ctx context.Context, req *wire.Request) *wire.Response {
	if volumes.Handles(req.Path) {
		return s.volumes.HandleForwarded(ctx, req)
	}
	if req.Path == PathPassphraseSaved {
		return s.recordSaved(ctx)
	}
	var c Change
	if err := json.Unmarshal(req.Body, &c); err != nil {
		return wire.Refusal(http.StatusConflict, "malformed change: "+err.Error())
	}
	for {
		term, leading := s.cfg.Node.Leadership()
		if !leading {
			return &wire.Response{NotLeader: true}
		}
		view := s.cfg.Source.Store.View()
		p, err := s.plan(view, c)
		if err != nil {
			return wire.Refusal(http.StatusConflict, err.Error())
		}
		pre := fsm.Precondition{Key: policyKey, Absent: true}
		if o := view.Get(policyKey); o != nil {
			pre = fsm.Precondition{Key: policyKey, Revision: o.Modified}
		}
		ops, err := p.ops(view)
		if err != nil {
			return wire.Refusal(http.StatusConflict, err.Error())
		}
		res, err := s.cfg.Node.Propose(ctx, fsm.Command{Term: term, Pre: []fsm.Precondition{pre}, Ops: ops})
		switch {
		case err != nil, res.Code == fsm.StaleTerm:
			return &wire.Response{NotLeader: true} // the sender asks again
		case res.Code == fsm.Conflict:
			continue
		case res.Code != fsm.OK:
			return wire.Refusal(http.StatusConflict, fmt.Sprintf("the command was refused: %s %s", res.Code, res.Detail))
		}
		p.revision = res.Revision
		body, err := json.Marshal(p.describe())
		if err != nil {
			return wire.Refusal(http.StatusInternalServerError, err.Error())
		}
		return &wire.Response{Status: http.StatusOK, Committed: true, Body: body}
	}
}
