package backup

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// A restore takes back the applications' state, and not what has protected the cluster since the backup:
//
//	laterstate.go          reads what each old server knows
//	lineage.go             tells which changes two states have both seen
//	protections_merge.go   lets the newest knowledge win
//	protections.go         carries over the CA and the members' credentials
//	protections_schedule.go carries over the backup passphrase and target
//	protections_access.go  carries over the end of tokens and role bindings
//	protections_namespaces.go tells whether a binding has gone with its namespace

// Protections says what a restore carries over.
type Protections struct {
	// Kept describes each change since the backup that stays in force.
	Kept []string
	// Changed are the objects that therefore differ from the backup's.
	Changed []fsm.Key
	// Returning are the RoleBindings that return with their namespace, although they may have been revoked before its deletion.
	Returning []string
	// Until is the time of the newest state that was read.
	Until time.Time
	// Unknown is why Kept may lack changes, or nil.
	Unknown error
	// Held is why the restored cluster's target will get no backups, or nil.
	Held error

	ca   *pki.CA // an old server's, if that has replaced the backup's
	edit *stateEdit
	read []uint64 // the revisions of the states that edit has carried over
	// isExposed says that the passphrase is, or may be, from before the last replacement of the CA.
	isExposed bool
	hasTarget bool
}

// ProtectionsPrefix begins the line that describes Protections.
const ProtectionsPrefix = "Since the backup: "

func (p Protections) String() string {
	var sentences []string
	if len(p.Kept) > 0 {
		sentences = append(sentences, "these changes stay in force: "+strings.Join(p.Kept, "; "))
	}
	switch {
	case p.Unknown != nil:
		sentences = append(sentences, p.Advice())
	case len(p.Kept) == 0:
		sentences = append(sentences, "the old servers know of no revoked credential until "+p.Until.Format(time.RFC3339))
	}
	text := ProtectionsPrefix + strings.Join(sentences, ". Beyond that, ")
	if len(p.Returning) > 0 {
		text += ". Warning: " + p.DescribeReturning()
	}
	if p.Held != nil {
		text += ". Warning: " + p.Held.Error()
	}
	return text
}

// DescribeReturning is for Protections with Returning.
func (p Protections) DescribeReturning() string {
	return "these RoleBindings return with their deleted namespaces, unless a stopped server's disk shows that they were deleted " +
		"earlier. Delete those that you had revoked: " + input.OneLine(strings.Join(p.Returning, ", "))
}

// Advice is for Protections with Unknown.
func (p Protections) Advice() string {
	return fmt.Sprintf("what was revoked or rotated is unknown, because %v. Revoke grants, tokens and role bindings, expel workers, run "+
		"`sheepctl cluster rotate-admin` or `rotate-ca`, and change the backup passphrase and target again, if you had", p.Unknown)
}

var (
	errNoOldServer = errors.New("no data of an old server was found that is newer than the backup")
	errOnlyForks   = errors.New("an earlier restore has given the old servers another history than the backup")
)

// Protections returns what a restore with these states of the old servers carries over. It changes nothing.
func (b *Backup) Protections(states []LaterState) Protections {
	p := b.mergeProtections(states)
	if (p.hasTarget || b.retarget != nil) && p.isExposed && wouldHold(p.edit.view, cmp.Or(p.ca, b.CA)) {
		p.Held = fmt.Errorf("the backup target gets no backups for now, because %w", errExposed)
	}
	return p
}

func (b *Backup) mergeProtections(states []LaterState) (p Protections) {
	p.edit = b.edit()
	all, err := b.witnesses(states)
	if err != nil {
		p.Unknown = err
		return p
	}
	newest := b.CA
	for _, w := range all { // even if its log is damaged
		if w.ca.Replacements() > newest.Replacements() {
			newest, p.ca, p.Kept = w.ca, w.ca, []string{"the replacement of the CA"}
		}
	}
	later := b.laterThanBackup(all)
	p.Unknown = explainGap(states, later, newest)
	saved, err := readPolicy(p.edit.view)
	p.isExposed = p.ca != nil || saved.isExposed
	p.hasTarget = err == nil && saved.hasTarget()
	if len(later) == 0 {
		return p
	}
	e := b.edit()
	merged, err := e.merge(later)
	if err != nil {
		p.Unknown = err
		return p
	}
	e.addEnds(merged, all)
	kept, err := e.carryOver(merged)
	if err != nil {
		p.Unknown = err
		return p
	}
	schedule, keptOfSchedule, err := e.carrySchedule(later, newest, p.ca == nil)
	if err != nil {
		p.Unknown = err
		return p
	}
	kept = append(kept, keptOfSchedule...)
	if isReplacingCA(later[0]) {
		kept = append(kept, "not the remaining steps of the `sheepctl cluster rotate-ca` that was in progress: run it again")
	}
	for _, text := range kept {
		p.Kept = append(p.Kept, input.OneLine(text))
	}
	for _, op := range e.ops {
		p.Changed = append(p.Changed, op.Key)
	}
	for _, w := range later {
		p.read = append(p.read, w.Revision)
	}
	p.Returning = e.returning
	p.edit, p.Until = e, later[0].Time
	p.isExposed = schedule.isExposed
	p.hasTarget = schedule.hasTarget()
	return p
}

// explainGap returns nil if a readable state continues the backup, up to the newest CA, and no unreadable server can know more.
func explainGap(states []LaterState, later []*witness, newest *pki.CA) error {
	i := slices.IndexFunc(later, func(w *witness) bool { return !w.isFork && w.ca.Pin() == newest.Pin() })
	if i >= 0 && later[i].isComplete {
		return nil
	}
	for _, s := range states {
		if s.Problem != "" {
			return s.Err()
		}
	}
	switch {
	case i >= 0: // all that the machines have was read
		return nil
	case len(later) > 0:
		return errOnlyForks
	}
	return errNoOldServer
}

// coversEpoch reports whether the states have every committed change of a restore epoch.
func (b *Backup) coversEpoch(states []LaterState, epoch uint64) bool {
	machines := map[string]bool{}
	for _, s := range states {
		if s.Problem != "" || s.Epoch != epoch {
			continue
		}
		if s.IsLive {
			return true
		}
		machines[s.Machine] = true
	}
	return len(machines) > len(b.Servers)/2
}

func isReplacingCA(w *witness) bool {
	o := w.objects[join.CAKey]
	var record join.CARecord
	return o != nil && json.Unmarshal(o.Data, &record) == nil && record.Phase != join.CADone
}

// keepProtections returns the index of the state.
func (b *Backup) keepProtections(cfg RestoreConfig, index, term uint64) (_ Protections, _ uint64, err error) {
	states := cfg.LaterStates
	if states == nil {
		if states, err = b.OldServersOn(cfg.DataDir).Read(); err != nil {
			states = []LaterState{{Source: cfg.DataDir, Problem: err.Error()}}
		}
	}
	p := b.Protections(states)
	index, err = p.edit.apply(b.Store, index, term)
	return p, index, err
}

// carryOver describes what it takes from a later state.
func (e *stateEdit) carryOver(later laterView) (kept []string, _ error) {
	revoked, err := join.RevokedSince(e.view, later.View)
	if err != nil {
		return nil, err
	}
	for _, key := range slices.Concat(revoked.Admins, revoked.Tokens, revoked.Nodes) {
		if o := later.Get(key); o != nil {
			e.put(key, o.Data)
		} else {
			e.remove(key)
		}
	}
	if len(revoked.Admins) > 0 {
		kept = append(kept, "the rotation of the administrators' credentials")
	}
	if len(revoked.Tokens) > 0 {
		kept = append(kept, fmt.Sprintf("the end of %d join token(s)", len(revoked.Tokens)))
	}
	for _, key := range revoked.Nodes {
		node, _ := join.ReservedNode(key)
		kept = append(kept, "the revoked key of node "+node)
	}
	kept = append(kept, e.carryAccess(later)...)
	return kept, e.err
}
