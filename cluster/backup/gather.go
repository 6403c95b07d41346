package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
)

const (
	// askTimeout limits the wait for another server's part, in addition to its listings.
	askTimeout = 3 * time.Second
	maxPart    = 8 << 20
)

// part is what one server contributes to a Report.
type part struct {
	Revision uint64    `json:"revision"` // of the schedule that it follows
	Targets  []Target  `json:"targets"`
	Backups  []Entry   `json:"backups"`
	Deleted  []Entry   `json:"deleted,omitempty"`
	Problems []Problem `json:"problems"`
}

// query says what a Report is to list.
type query struct {
	backups bool
	deleted string // a namespace, or ""
}

func queryOf(r *http.Request) query {
	return query{backups: r.FormValue("summary") != "true", deleted: r.FormValue(QueryDeleted)}
}

func (q query) String() string {
	return url.Values{"summary": {strconv.FormatBool(!q.backups)}, QueryDeleted: {q.deleted}}.Encode()
}

func (s *Service) keepers() []*Keeper { return s.keepersIn(s.current.Load()) }

func (s *Service) keepersIn(set *keeperSet) []*Keeper {
	if s.cfg.Flags == nil {
		return set.keepers
	}
	return append(slices.Clone(set.keepers), s.cfg.Flags)
}

// summary is this server's part without any I/O.
func (s *Service) summary() part {
	set := s.current.Load()
	p := part{Revision: set.revision}
	if set.err != nil {
		p.Problems = []Problem{{Failed: true, Subject: "server/" + s.cfg.Source.Name, Message: set.err.Error(), Remedy: "upgrade the server, or correct `sheepctl backup schedule`"}}
	}
	p.Problems = append(p.Problems, s.deletions.problems()...)
	for _, k := range s.keepersIn(set) {
		if k.active() {
			p.Targets = append(p.Targets, k.describe())
		}
	}
	if set.images != nil {
		if _, leads := set.images.leads(); leads {
			p.Targets = append(p.Targets, set.images.describe())
		}
	}
	return p
}

// part adds the backups in this server's directories, if they are wanted. The server that makes
// the report lists S3.
func (s *Service) part(ctx context.Context, q query) part {
	var deleted []Entry
	var err error
	if q.deleted != "" {
		deleted, err = s.deletions.entries(ctx, q.deleted)
	}
	p := s.summary()
	p.Deleted = deleted
	if err != nil {
		message := "the list lacks the deleted namespaces: " + displayed(err)
		p.Problems = append(p.Problems, Problem{Subject: "server/" + s.cfg.Source.Name, Message: message, Remedy: remedies[KindLocal]})
	}
	if q.backups {
		listed := s.list(ctx, func(k *Keeper) bool { return k.kind != KindS3 })
		p.Backups, p.Problems = listed.Backups, append(p.Problems, listed.Problems...)
	}
	return p
}

func (s *Service) list(ctx context.Context, wanted func(*Keeper) bool) (p part) {
	var mu sync.Mutex
	var listings sync.WaitGroup
	for _, k := range s.keepers() {
		if !wanted(k) {
			continue
		}
		listings.Go(func() {
			entries, err := k.entries(ctx)
			mu.Lock()
			defer mu.Unlock()
			if p.Backups = append(p.Backups, entries...); err != nil {
				p.Problems = append(p.Problems, Problem{Subject: "server/" + s.cfg.Source.Name, Message: "the list lacks " + k.location() + ": " + displayed(err), Remedy: remedies[k.kind]})
			}
		})
	}
	listings.Wait()
	return p
}

// report asks all servers. It needs no leader.
func (s *Service) report(ctx context.Context, q query) *Report {
	p, _ := readPolicy(s.cfg.Source.Store.View()) // this server's part tells of an error
	r := &Report{ClusterID: s.cfg.Source.CA.ClusterID(), Schedule: p.describe(), Targets: []Target{}, Backups: []Entry{}, Problems: []Problem{}}
	r.Rehearsal = s.cfg.Source.Store.View().IsRehearsal()
	servers := s.cfg.Node.Servers()
	slices.SortFunc(servers, func(a, b wire.Server) int { return cmp.Compare(a.Name, b.Name) })
	parts, errs := make([]part, len(servers)), make([]error, len(servers))
	var inS3 part
	var asking sync.WaitGroup
	for i, server := range servers {
		asking.Go(func() {
			errs[i] = loop.Recover(ctx, func() (err error) {
				parts[i], err = s.ask(ctx, server, q)
				return err
			})
		})
	}
	if q.backups {
		inS3 = s.list(ctx, func(k *Keeper) bool { return k.kind == KindS3 })
	}
	asking.Wait()
	for i, server := range servers {
		if errs[i] != nil {
			r.Silent = append(r.Silent, server.Name)
			continue
		}
		r.Pending = r.Pending || parts[i].Revision < p.revision
		r.add(parts[i])
	}
	r.add(inS3)
	sortEntries(r.Backups)
	r.Pending = p.Interval > 0 && (r.Pending || r.awaitsBackup())
	r.Now = s.cfg.Node.Now().UTC()
	r.judge()
	return r
}

func (r *Report) add(p part) {
	r.Targets, r.Problems = append(r.Targets, p.Targets...), append(r.Problems, p.Problems...)
	r.Deleted = append(r.Deleted, p.Deleted...)
	type file struct{ kind, name string }
	shared := map[file]bool{} // each server lists a mount that they share
	for _, e := range r.Backups {
		shared[file{e.Kind, e.Name}] = e.Kind != KindLocal
	}
	for _, e := range p.Backups {
		if !shared[file{e.Kind, e.Name}] {
			r.Backups = append(r.Backups, e)
		}
	}
}

func (r *Report) awaitsBackup() bool {
	remote := r.Schedule.Target == ""
	for _, t := range r.Targets {
		if t.Kind != KindFlags && t.Error == "" && t.Revision < r.Schedule.Revision {
			return true
		}
		remote = remote || t.Kind == KindS3 || t.Kind == KindDirectory
	}
	return !remote
}

func (s *Service) ask(ctx context.Context, server wire.Server, q query) (p part, err error) {
	if server.ID == s.cfg.Node.ID() {
		return s.part(ctx, q), nil
	}
	if slices.ContainsFunc(s.cfg.Node.Unheard(), func(lost wire.Server) bool { return lost.ID == server.ID }) {
		return p, errors.New("it is unreachable")
	}
	timeout := askTimeout
	if q.backups || q.deleted != "" {
		timeout += listTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	url := fmt.Sprintf("http://%s%s?%s", server.Address, PathReport, q)
	return rpc.Call[part](ctx, s.cfg.Node.LinkTransport().RoundTrip, rpc.Request{URL: url, Limit: maxPart})
}

func (k *Keeper) location() string {
	if k.kind == KindS3 {
		return k.target.String()
	}
	return k.cfg.Source.Name + ":" + k.target.String()
}

func (k *Keeper) describe() Target {
	state := k.update(func(*keeperState) {})
	if k.held() {
		state.failure = heldReason
	}
	last := state.newest.made
	if last.IsZero() {
		last = k.since
	}
	return Target{
		Server: k.cfg.Source.Name, Kind: k.kind, Location: k.location(), Newest: state.newest.made, Revision: state.newest.revision,
		Error: state.failure, Warning: state.warning, Note: state.note,
		Overdue: state.listed && !last.IsZero() && k.cfg.Source.Cluster.Now().Sub(last) > 2*k.cfg.Interval+time.Minute,
	}
}

// entries lists this cluster's backups in the target, of all restore epochs.
func (k *Keeper) entries(ctx context.Context) ([]Entry, error) {
	saved, err := input.Guarded(ctx, &k.listing, k.target.String(), func() ([]savedBackup, error) { return k.target.list(ctx) })
	if k.kind == KindLocal && errors.Is(err, fs.ErrNotExist) {
		err = nil // the first backup makes the directory
	}
	saved = slices.DeleteFunc(saved, func(b savedBackup) bool { return b.cluster != k.cfg.Source.CA.ClusterID() })
	server := k.cfg.Source.Name
	if k.kind == KindS3 {
		server = ""
	}
	return entriesOf(saved, k.kind, server, k.location()), err
}
