// Package repair makes the damaged data directory of a stopped server usable again.
//
//	certificates                 issued anew from the CA
//	one bit of a small file      corrected by its checksum or signature
//	record, CA certificate       derived from the other files
//	CA key, data keys            fetched from a peer, which may be waiting for a repair itself
//	log and snapshots, in place  the missing parts are fetched from peers; needs no quorum
//	log and snapshots, by rejoin if the votes or the end of the log are lost: the files are set
//	                             aside, and the server joins under a new ID; needs a quorum of the others
//
// Until one of these succeeds the server takes no part in Raft: it may hold the second copy of
// an acknowledged write, and must not vote without it. Its port says why, and serves the sound
// part of its files to peers that are damaged elsewhere.
package repair

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/internal/keycheck"
	"github.com/shepherd-project/shepherd/cluster/internal/repairlog"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// The pause between two attempts doubles from minRetry to maxRetry.
	minRetry = 250 * time.Millisecond
	maxRetry = 4 * time.Second
	// logAgain is how often a server that waits says so.
	logAgain = time.Minute
)

// Config is what a repair needs of the server's configuration.
type Config struct {
	DataDir, Advertise string
	Join               []string
	Listen             func(context.Context) (net.Listener, error)
	Dial               join.Dial
	Port               port.Config
	// Certify issues the certificates that are missing.
	Certify func(*join.Home) error
	Wall    func() time.Time
	Logger  hclog.Logger
}

// IsDamage reports whether a server that failed with the error may be repairable.
func IsDamage(err error) bool {
	return slices.ContainsFunc([]error{storage.ErrDamaged, storage.ErrForeignData, seal.ErrDamaged, seal.ErrNoKey, fsm.ErrCorruptSnapshot},
		func(target error) bool { return errors.Is(err, target) })
}

// Run repairs the directory, and waits for peers as long as that takes. cause is why the server
// has failed. It is nil before a start: then only the identity files are read, because the start
// verifies the others. Run returns nil if a start is worth trying.
func Run(ctx context.Context, cfg Config, cause error) (err error) {
	r := &repairer{Config: cfg}
	home, err := r.inspectHome()
	if home == nil {
		return errors.Join(cause, err)
	}
	r.home = home
	defer func() { err = errors.Join(err, home.Close()) }()
	r.learn(slices.Concat(home.Peers(), cfg.Join)...)
	if len(home.Identity) > 0 {
		err := r.repairIdentity(ctx)
		if errors.Is(err, errNoHelp) {
			return r.unrepairable(cause)
		}
		if err != nil {
			return err
		}
	}
	if err := r.replaceCertificates(); err != nil {
		return err
	}
	// A start without keys would ask only running peers for them, and keep its own secrets from waiting ones.
	keysMissing := home.Member() && home.HasLog() && home.Keys.Keys().Len() == 0
	if cause == nil && !home.LogMissing && !keysMissing {
		return nil
	}
	return r.repairStorage(ctx, cause)
}

// repairer is one call of Run.
type repairer struct {
	Config
	home     *join.Inspection
	peers    []string // addresses
	repaired bool     // something was
	records  repairlog.Writer
	// soundPart says what a recovery could keep. It is nil until the log is inspected.
	soundPart func() string
}

func (r *repairer) learn(addresses ...string) {
	for _, a := range addresses {
		if a != r.Advertise && !slices.Contains(r.peers, a) {
			r.peers = append(r.peers, a)
		}
	}
}

func (r *repairer) learnMembers(members []raft.Server) {
	for _, m := range members {
		if string(m.ID) != r.home.ID() {
			r.learn(string(m.Address))
		}
	}
}

func (r *repairer) record(action string, damage ...*storage.Damage) {
	r.repaired = true
	r.records.Add(r.DataDir, r.Wall(), r.Logger, action, damage...)
}

// errNoKeys comes with an offer that may still have the CA's key.
var errNoKeys = errors.New("it has no sound data keys for this server")

// errFinal marks an error that another attempt cannot mend.
var errFinal = errors.New("this server cannot be repaired")

// until makes attempts until one succeeds.
func (r *repairer) until(ctx context.Context, damage []*storage.Damage, attempt func(context.Context) error) error {
	for _, d := range damage {
		r.Logger.Error("a file is corrupt; this server takes no part in the cluster until it is repaired", "file", d.Path, "cause", d.Cause())
	}
	wait := repairlog.Delay(r.DataDir, r.Wall())
	if wait > 0 {
		r.Logger.Error("this disk needed many repairs within an hour, so the next one is delayed; replace the disk", "delay", wait)
	}
	var logged time.Time
	retries := backoff.Exponential{Base: minRetry, Limit: maxRetry}
	for retry := minRetry; ; wait, retry = retry, retries.Next(retry) {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ctx.Err(), damage[0])
		}
		err := attempt(ctx)
		if err == nil || errors.Is(err, errFinal) {
			return err
		}
		if time.Since(logged) >= logAgain && ctx.Err() == nil {
			logged = time.Now()
			details := []any{"file", damage[0].Path, "reason", input.ErrorLine(err)}
			if r.soundPart != nil {
				details = append(details, "sound_part", r.soundPart())
			}
			r.Logger.Warn("the repair waits for a server with a sound copy; start the other servers. If they are lost, stop this one, and run "+
				"`shepherd recover` on a sound server or restore a backup. If no server is sound, `shepherd recover --accept-loss` keeps the sound part of a log",
				details...)
		}
	}
}

// eachPeer calls try for one peer after the other, until it succeeds.
func (r *repairer) eachPeer(ctx context.Context, try func(*peer) error) error {
	var errs []error
	for i := 0; i < len(r.peers); i++ { // peers name further ones
		p := newPeer(ctx, r.home.Home, r.Dial, r.peers[i])
		err := try(p)
		p.close()
		if err == nil || errors.Is(err, errFinal) {
			return err
		}
		errs = append(errs, fmt.Errorf("%s: %w", r.peers[i], err))
	}
	return errors.Join(errs...)
}

// offerOf asks a peer that counts this server as a member for its secrets.
func (r *repairer) offerOf(p *peer) (*offer, seal.Keys, error) {
	o, err := p.offer()
	if err != nil {
		return nil, seal.Keys{}, err
	}
	if o.Retired && !o.Superseded {
		return nil, seal.Keys{}, fmt.Errorf("%w: %w", errFinal, consensus.RemovedError(r.home.ID()))
	}
	for _, m := range o.Members {
		r.learn(m.Address)
	}
	if o.Keys == nil {
		return o, seal.Keys{}, errNoKeys
	}
	keys, err := seal.Decode(o.Keys)
	return o, keys, err
}

// repairStorage repairs the log, the snapshots, and data keys that do not decrypt them.
func (r *repairer) repairStorage(ctx context.Context, cause error) (err error) {
	s := &storageRepair{repairer: r}
	if err := s.inspect(); err != nil {
		return errors.Join(cause, err)
	}
	if err := s.correctBits(); err != nil {
		return errors.Join(cause, err)
	}
	damage := s.damage()
	switch {
	case len(damage) == 0 && r.repaired:
		return nil
	case len(damage) == 0:
		return cause
	case len(r.peers) == 0 && s.wrongKeys != nil:
		return fmt.Errorf("%w; no other server is known: restore that file from a copy, or restore a backup", s.wrongKeys)
	case len(r.peers) == 0 && !s.salvage.Complete():
		return s.adviseOnlyServer(cause)
	}
	if err := r.Certify(r.home.Home); err != nil {
		return err
	}
	w, err := openWaitingPort(ctx, r.Config, r.home.Home, damage[0])
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.close()) }()
	r.soundPart = s.describeSoundPart
	return r.until(ctx, damage, func(ctx context.Context) error { return s.attempt(ctx, w) })
}

// storageRepair is the state of repairStorage between attempts.
type storageRepair struct {
	*repairer
	salvage    *storage.Salvage
	wrongKeys  *storage.Damage // set while the data keys may be what is damaged
	superseded bool            // the cluster was recovered or restored without this server
}

// adviseOnlyServer says what a server without peers can keep of its log. Without a cause, the start finds the log missing.
func (s *storageRepair) adviseOnlyServer(cause error) error {
	kept, err := s.salvage.SoundPart()
	if cause == nil || err != nil || !s.home.HasLog() {
		return cause
	}
	return fmt.Errorf("%w, and no other server is known. `shepherd recover --accept-loss` keeps the log up to entry %d, and gives up %s. "+
		"Or restore a backup", s.salvage.Damage[0], kept.Index, kept.Loss())
}

// describeSoundPart lets an administrator compare the damaged servers without a command that changes them.
func (s *storageRepair) describeSoundPart() string {
	if s.wrongKeys != nil {
		return "unknown without sound data keys"
	}
	kept, err := s.salvage.SoundPart()
	if err != nil {
		return "none: " + err.Error()
	}
	text := fmt.Sprintf("up to entry %d of term %d", kept.Index, kept.Term)
	if loss := kept.Loss(); loss != "" {
		text += "; it lacks " + loss
	}
	return text
}

func (s *storageRepair) inspect() (err error) {
	keys := keycheck.New(s.home.Keys)
	if s.salvage, err = storage.Inspect(s.DataDir, s.home.ID(), keys); err != nil {
		return err
	}
	s.wrongKeys = nil
	if err := keys.Verdict(); err != nil {
		s.wrongKeys = &storage.Damage{Path: filepath.Join(s.DataDir, seal.FileName), Err: err}
	}
	s.learnMembers(s.salvage.Members())
	return nil
}

func (s *storageRepair) correctBits() error {
	corrected, err := s.salvage.CorrectBits()
	if err != nil || len(corrected) == 0 {
		return err
	}
	s.record("a flipped bit was corrected", corrected...)
	return s.inspect()
}

func (s *storageRepair) damage() []*storage.Damage {
	if s.wrongKeys != nil {
		return []*storage.Damage{s.wrongKeys}
	}
	return s.salvage.Damage
}

// attempt tries each repair once, the cheapest first.
func (s *storageRepair) attempt(ctx context.Context, w *waitingPort) error {
	var errs []error
	if s.wrongKeys != nil {
		w.serve(s.home.CA, nil, nil, s.salvage.Members)
		errs = append(errs, s.eachPeer(ctx, s.fetchKeys))
	}
	if s.wrongKeys == nil {
		w.serve(s.home.CA, s.home.Keys, s.salvage, s.salvage.Members)
		if len(s.salvage.Damage) == 0 {
			return nil
		}
		err := s.rebuild(ctx)
		if err == nil || errors.Is(err, errFinal) || s.salvage.Complete() { // a rejoin would fail on this disk too
			return err
		}
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); errors.Is(err, errFinal) {
		return err
	}
	if err := s.eachPeer(ctx, s.mayRejoin); err != nil {
		return errors.Join(append(errs, err)...)
	}
	if s.wrongKeys == nil && s.rebuild(ctx) == nil { // the quorum may be there because a sound copy has just returned
		return nil
	}
	return s.setAside()
}

// fetchKeys takes a peer's data keys. If they are those that were here, the data is what is damaged.
func (s *storageRepair) fetchKeys(p *peer) error {
	o, keys, err := s.offerOf(p)
	if err != nil {
		return err
	}
	before := s.home.Keys.Keys().Encode()
	if err = s.home.Keys.Add(keys); errors.Is(err, seal.ErrKeys) {
		err = s.home.ReplaceKeys(keys)
	}
	if err != nil {
		return err
	}
	if slices.Equal(before, s.home.Keys.Keys().Encode()) {
		s.wrongKeys = nil
		return nil
	}
	s.record("fetched from "+consensus.ServerName(o.ID), s.wrongKeys)
	if err := s.inspect(); err != nil {
		return err
	}
	s.wrongKeys = nil
	return nil
}

// rebuild repairs in place.
func (s *storageRepair) rebuild(ctx context.Context) error {
	if s.salvage.Lost != nil {
		return errors.New("its votes or the end of its log are lost, so it has to rejoin")
	}
	action := "written anew from its sound parts"
	if !s.salvage.Complete() {
		err := s.eachPeer(ctx, func(p *peer) error {
			o, keys, err := s.offerOf(p)
			if err == nil {
				err = s.home.Keys.Add(keys)
			}
			if err == nil {
				err = s.salvage.Fill(p)
			}
			if err == nil && !s.salvage.Complete() {
				err = errors.New("it lacks what is damaged here")
			}
			if err == nil {
				action = "restored from " + consensus.ServerName(o.ID)
			}
			return err
		})
		if !s.salvage.Complete() {
			return err
		}
	}
	if err := s.salvage.Rebuild(); err != nil {
		return err
	}
	s.record(action, s.salvage.Damage...)
	return nil
}

// mayRejoin returns nil if the peer's cluster works without this server, and has not removed
// it. Every acknowledged write is on that cluster's leader then.
func (s *storageRepair) mayRejoin(p *peer) error {
	members, err := p.members()
	if err != nil {
		return err
	}
	if s.home.Member() && !slices.Contains(members, s.home.ID()) {
		if o, _, err := s.offerOf(p); o == nil || !o.Superseded {
			return errors.Join(errors.New("it does not count this server as a member"), err)
		}
		s.superseded = true
	}
	err = p.hasQuorum()
	if err != nil && storage.PeekLast(s.DataDir) == 0 { // the election may be waiting for this log
		return errors.Join(err, p.getJSON(p.server, pathOffer+"?empty="+url.QueryEscape(s.Advertise), new(offer)))
	}
	return err
}

// setAside gives the server a new ID, and keeps its files for inspection. A superseded log may
// have writes that the cluster lacks, so it stays where no later rejoin removes it.
func (s *storageRepair) setAside() error {
	aside := filepath.Join(s.DataDir, storage.AsideDir) // it holds only the files of the last rejoin
	if !s.superseded {
		if err := os.RemoveAll(aside); err != nil {
			return storage.Explain("remove", aside, err)
		}
	}
	kept, err := s.home.SetAside(s.peers)
	if kept == "" {
		return err
	}
	if err == nil && !s.superseded {
		kept, err = aside, os.Rename(kept, aside)
	}
	if err != nil {
		return fmt.Errorf("%w in this run: %w", errFinal, err) // it has its new ID, and the next start goes on
	}
	s.record("rejoined as "+s.home.ID()+"; the old files are in "+datadir.Display(kept), s.damage()...)
	return nil
}
