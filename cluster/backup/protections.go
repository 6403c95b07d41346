package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// A restore takes back the applications' state, and not what has protected the cluster since the backup:
//
//	laterstate.go          reads what each old server knows
//	protections_merge.go   lets the newest knowledge win
//	protections.go         carries over the CA, the members' credentials and the backup schedule
//	protections_access.go  carries over the end of tokens and role bindings

// Protections says what a restore carries over.
type Protections struct {
	// Kept describes each change since the backup that stays in force.
	Kept []string
	// Changed are the objects that therefore differ from the backup's.
	Changed []fsm.Key
	// Until is the time of the newest state that was read.
	Until time.Time
	// Unknown is why Kept may lack changes, or nil.
	Unknown error

	ca   *pki.CA // an old server's, if that has replaced the backup's
	edit *stateEdit
	// isExposed says that the passphrase is, or may be, from before the last replacement of the CA.
	isExposed bool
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
	return ProtectionsPrefix + strings.Join(sentences, ". Beyond that, ")
}

// Advice is for Protections with Unknown.
func (p Protections) Advice() string {
	return fmt.Sprintf("what was revoked or rotated is unknown, because %v. Revoke grants, tokens and role bindings, expel workers, run "+
		"`sheepctl cluster rotate-admin` or `rotate-ca`, and change the backup passphrase and target again, if you had", p.Unknown)
}

var (
	errNoOldServer = errors.New("no data of an old server was found that is newer than the backup")
	errOnlyForks   = errors.New("the old servers were restored from an older backup")
)

// Protections returns what a restore with these states of the old servers carries over. It changes nothing.
func (b *Backup) Protections(states []LaterState) (p Protections) {
	p.edit = b.edit()
	all := b.witnesses(states)
	newest := b.CA
	for _, w := range all { // even if its log is damaged
		if w.ca.Replacements() > newest.Replacements() {
			newest, p.ca, p.Kept = w.ca, w.ca, []string{"the replacement of the CA"}
		}
	}
	later := b.laterThanBackup(all)
	p.Unknown = explainGap(states, later, newest)
	p.isExposed = p.ca != nil || hasExposedPassphrase(p.edit.view)
	if len(later) == 0 {
		return p
	}
	e := b.edit()
	merged, err := e.merge(later)
	if err != nil {
		p.Unknown = err
		return p
	}
	kept, err := e.carryOver(merged)
	if err != nil {
		p.Unknown = err
		return p
	}
	if isReplacingCA(later[0]) {
		kept = append(kept, "not the replacement of the CA that was in progress: run `sheepctl cluster rotate-ca` again")
	}
	for _, text := range kept {
		p.Kept = append(p.Kept, input.OneLine(text))
	}
	for _, op := range e.ops {
		p.Changed = append(p.Changed, op.Key)
	}
	p.edit, p.Until = e, later[0].Time
	if p.Unknown == nil {
		p.isExposed = hasExposedPassphrase(merged)
	}
	return p
}

// explainGap returns nil if a readable state continues the backup, up to the newest CA.
func explainGap(states []LaterState, later []*witness, newest *pki.CA) error {
	if slices.ContainsFunc(later, func(w *witness) bool { return !w.isFork && w.ca.Pin() == newest.Pin() }) {
		return nil
	}
	for _, s := range states {
		if s.Problem != "" {
			return s.Err()
		}
	}
	if len(later) > 0 {
		return errOnlyForks
	}
	return errNoOldServer
}

func hasExposedPassphrase(view *fsm.View) bool {
	p, err := readPolicy(view)
	return err == nil && p.isExposed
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
		if states, err = (OldServers{ClusterID: b.Header.ClusterID, DataDir: cfg.DataDir}).Read(); err != nil {
			states = []LaterState{{Source: cfg.DataDir, Problem: err.Error()}}
		}
	}
	p := b.Protections(states)
	index, err = p.edit.apply(b.Store, index, term)
	return p, index, err
}

// carryOver describes what it takes from a later state.
func (e *stateEdit) carryOver(later *fsm.View) (kept []string, _ error) {
	revoked, err := join.RevokedSince(e.view, later)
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
	schedule, err := e.carrySchedule(later)
	return append(kept, schedule...), errors.Join(err, e.err)
}

// carrySchedule keeps the backup's target if the later state has none, because the volumes must be read from somewhere.
func (e *stateEdit) carrySchedule(later *fsm.View) (kept []string, _ error) {
	p, errBefore := readPolicy(e.view)
	now, errLater := readPolicy(later)
	if err := errors.Join(errBefore, errLater); err != nil || now.Version == 0 {
		return nil, err
	}
	if p.Version == 0 {
		p = new(*now)
		p.Passphrase, p.Dir, p.S3 = "", "", nil
	}
	if now.Passphrase != p.Passphrase {
		p.Passphrase, p.Earlier = now.Passphrase, now.Earlier
		kept = append(kept, "the backup passphrase")
	}
	if now.hasTarget() && (now.Dir != p.Dir || !ptr.Equal(now.S3, p.S3)) {
		p.Dir, p.S3 = now.Dir, now.S3
		kept = append(kept, "the backup target "+now.describe().Target)
	}
	if len(kept) == 0 {
		return nil, nil
	}
	data, err := json.Marshal(p)
	e.put(policyKey, data)
	return kept, err
}
