package backup

import (
	"encoding/json"
	"slices"

	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// policy returns the backup schedule of the witness.
func (w *witness) policy() (*policy, error) {
	objects := []*fsm.Object{w.objects[join.CAKey]}
	for key, o := range w.objects {
		if key.Resource == Resource {
			objects = append(objects, o)
		}
	}
	view, err := viewOf(slices.Values(objects))
	if err != nil {
		return nil, err
	}
	return readPolicy(view)
}

// carrySchedule takes the passphrase and the target each by itself, so that an edit of another field hides neither.
// The passphrase of the result is exposed, unless a state with the newest CA has it and says otherwise.
func (e *stateEdit) carrySchedule(later []*witness, newest *pki.CA, backupHasNewest bool) (_ *policy, kept []string, _ error) {
	saved, err := readPolicy(e.view)
	if err != nil {
		return nil, nil, err
	}
	p := new(*saved)
	isSafe := map[string]bool{saved.Passphrase: backupHasNewest && !saved.isExposed}
	for _, w := range slices.Backward(later) {
		now, err := w.policy()
		if err != nil {
			return nil, nil, err
		}
		if w.ca.Pin() == newest.Pin() && !now.isExposed {
			isSafe[now.Passphrase] = true
		}
		changed := now.Version != 0
		if changed && saved.Version != 0 {
			if changed, err = w.hasChanged(e.view.Get(policyKey), e.decoder); err != nil {
				return nil, nil, err
			}
		}
		if changed {
			p.follow(now, saved, w.isFork)
		}
	}
	p.isExposed = !isSafe[p.Passphrase]
	if p.Passphrase != saved.Passphrase {
		kept = append(kept, "the backup passphrase")
	}
	if !p.hasTargetOf(saved) {
		kept = append(kept, "the backup target "+p.describe().Target)
	}
	if len(kept) == 0 {
		return p, nil, nil
	}
	data, err := json.Marshal(p)
	e.put(policyKey, data)
	return p, kept, err
}

// follow takes what a witness's policy has changed since the saved one.
func (p *policy) follow(now, saved *policy, isFork bool) {
	if p.Version == 0 {
		*p = *now
		return
	}
	wasReplaced := slices.Contains(p.Earlier, now.Passphrase)
	wasSetAgain := !isFork && slices.Contains(now.Earlier, p.Passphrase)
	if now.Passphrase != saved.Passphrase && (!wasReplaced || wasSetAgain) {
		var earlier []string
		for _, secret := range slices.Concat([]string{p.Passphrase}, now.Earlier, p.Earlier) {
			if secret != now.Passphrase && !slices.Contains(earlier, secret) {
				earlier = append(earlier, secret)
			}
		}
		p.Passphrase = now.Passphrase
		p.Earlier = earlier[:min(len(earlier), maxEarlier)]
	}
	// A fork's target may be one that was given up before the backup. Without a later target the backup's stays,
	// because the volumes must be read from somewhere.
	if !isFork && now.hasTarget() && !now.hasTargetOf(saved) {
		p.Dir, p.S3 = now.Dir, now.S3
	}
}

func (p *policy) hasTargetOf(other *policy) bool {
	return p.Dir == other.Dir && ptr.Equal(p.S3, other.S3)
}

// wouldHold reports whether a state that is restored with a CA and an exposed passphrase holds its backups back.
// It does not if the CA is the one from before an interrupted replacement.
func wouldHold(view *fsm.View, ca *pki.CA) bool {
	last, err := readRenewal(view)
	return err == nil && !ca.IsPlain() && last.CA != ca.Pin()
}
