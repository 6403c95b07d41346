package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/fsm"
)

// Whoever has the old key of a CA can read the passphrase, and a backup has the new key. So a replacement of the CA
// exposes the passphrase, until one is set that is new after the old key was refused. Meanwhile no backup of the state
// goes to the target.

// renewedKey holds a renewal. It is apart from the schedule, because v0.11.0 drops the fields that it does not know.
var renewedKey = fsm.Key{Resource: Resource, Name: "passphrase-renewed"}

// renewal is stored in JSON.
type renewal struct {
	Version int `json:"version"`
	// CA is the pin of the last CA for which the passphrase was replaced.
	CA string `json:"ca"`
}

var (
	errExposed = errors.New("the passphrase is from before `sheepctl cluster rotate-ca`, so a backup would give the new CA key " +
		"to whoever has the old one: set a new one with `sheepctl backup schedule --passphrase-file FILE`")
	errReplacingCA = errors.New("they stay on the servers until `sheepctl cluster rotate-ca` has changed the passphrase: " +
		"unless it is running, run it again with its --new-passphrase-file")
	errEarlierPassphrase = errors.New("the cluster has used this passphrase before, so a disk from before `sheepctl cluster rotate-ca` " +
		"may have it: choose a new one")
	errChangedPassphrase = errors.New("the passphrase has changed during the backup")
)

// exposureRemedy takes the Error of a Target. It is "" unless that target is paused for its passphrase.
func exposureRemedy(reason string) string {
	switch reason {
	case displayed(errReplacingCA):
		return "let `sheepctl cluster rotate-ca` finish"
	case displayed(errExposed), displayed(errExposedFile):
		return "change the passphrase; the leader retries every minute"
	}
	return ""
}

// readExposure completes a policy.
func (p *policy) readExposure(view *fsm.View) (err error) {
	if p.ca, err = join.ReadCARecord(view); err != nil {
		return err
	}
	last, err := readRenewal(view)
	if err != nil {
		return err
	}
	p.isExposed = p.ca.RetiresPassphrase && last.CA != p.ca.Pin
	return nil
}

// readRenewal returns the zero value if there was none.
func readRenewal(view *fsm.View) (last renewal, _ error) {
	if o := view.Get(renewedKey); o != nil {
		if err := json.Unmarshal(o.Data, &last); err != nil || last.Version != 1 {
			return last, errNewerSchedule
		}
	}
	return last, nil
}

// followExposure takes the policy before a change. It refuses a first target that would get no backups,
// and the return to a passphrase that may be exposed.
func (p *policy) followExposure(before policy) error {
	p.ca = before.ca
	isNew := p.Passphrase != before.Passphrase && !slices.Contains(before.Earlier, p.Passphrase)
	if slices.Contains(before.Earlier, p.Passphrase) && p.ca.Pin != "" && !before.isExposed {
		return errEarlierPassphrase
	}
	p.isExposed = before.isExposed && !(isNew && p.ca.RefusesOldKey())
	if p.hasTarget() && !before.hasTarget() {
		return p.checkExposure()
	}
	return nil
}

func (p *policy) hasTarget() bool { return p.Dir != "" || p.S3 != nil }

func (p *policy) checkExposure() error {
	switch {
	case !p.isExposed:
		return nil
	case p.ca.Phase != join.CADone:
		return errReplacingCA
	}
	return errExposed
}

// renewalOps returns what records that the passphrase is not exposed.
func (p *policy) renewalOps(view *fsm.View) ([]fsm.Op, error) {
	if p.isExposed || !p.ca.RetiresPassphrase {
		return nil, nil
	}
	op, err := putOp(view, renewedKey, renewal{Version: 1, CA: p.ca.Pin})
	return []fsm.Op{op}, err
}

// mayUpload must be called after the backup was taken, so that it sees each replacement whose key the backup has.
func (k *Keeper) mayUpload(c *content) error {
	if k.kind == KindFlags {
		return k.checkPassphraseFile(c)
	}
	if k.kind != KindS3 && k.kind != KindDirectory {
		return nil
	}
	p, err := readPolicy(k.cfg.Source.Store.View())
	if err != nil || !p.ca.RetiresPassphrase {
		return err
	}
	if p.Passphrase != string(c.passphrase) {
		return errChangedPassphrase
	}
	return p.checkExposure()
}

// Successor returns a random passphrase. Its Text also opens the backups that p opens.
func (p Passphrase) Successor() Passphrase {
	return ParsePassphrase(passphraseText(newPassphrase(), []string{string(p.Secret)}, p.earlier))
}

// CheckSuccessor fails unless a schedule with p would take the next passphrase, and has never had it.
func (p Passphrase) CheckSuccessor(next Passphrase) error {
	if err := next.Validate(); err != nil {
		return err
	}
	secret := string(next.Secret)
	if secret == string(p.Secret) || slices.Contains(p.earlier, secret) {
		return fmt.Errorf("the cluster has used this passphrase, so each server's file %s has it: name a file that does not exist", PassphraseFile)
	}
	return new(policy).setPassphrase(secret)
}
