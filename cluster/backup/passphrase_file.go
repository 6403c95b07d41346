package backup

import (
	"bytes"
	"context"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/fsm"
)

// A server's own schedule reads its passphrase from a file, which a stolen disk has too. So the leader records a hash of
// each such passphrase, and the CA under which it first saw it. The passphrase then protects no key of a later CA,
// also if its file is written again, or is copied to a new server.

var filePassphrasesKey = fsm.Key{Resource: Resource, Name: "file-passphrases"}

const (
	// hashRounds is part of the stored format.
	hashRounds = 100_000
	// earlierCA is the pin of a passphrase that was already exposed when a leader first saw it.
	earlierCA = "earlier"
)

var errExposedFile = errors.New("the passphrase in --backup-passphrase-file is from before `sheepctl cluster rotate-ca`, so a backup " +
	"would give the new CA key to whoever has the old one: when that command has finished, write a new passphrase into the file on each server")

// filePassphrases is stored in JSON.
type filePassphrases struct {
	Version int    `json:"version"`
	Salt    string `json:"salt"`
	// Pins has a join.CARecord's pin for each hash.
	Pins map[string]string `json:"pins"`
}

// readFilePassphrases also returns the hash that a passphrase has in the record.
func readFilePassphrases(view *fsm.View, secret []byte) (_ filePassphrases, hash string, _ error) {
	seen := filePassphrases{Version: 1, Salt: rand.Text(), Pins: map[string]string{}}
	if o := view.Get(filePassphrasesKey); o != nil {
		if err := json.Unmarshal(o.Data, &seen); err != nil || seen.Version != 1 {
			return seen, "", errNewerSchedule
		}
	}
	sum, err := pbkdf2.Key(sha256.New, string(secret), []byte(seen.Salt), hashRounds, sha256.Size)
	return seen, hex.EncodeToString(sum), err
}

// recordPassphraseFile adds the file's present passphrase to the record, unless that has it.
func (k *Keeper) recordPassphraseFile(ctx context.Context) error {
	if k.kind != KindFlags || k.cfg.Plain || k.cfg.Propose == nil {
		return nil
	}
	secret, err := k.secret()
	if err != nil {
		return err
	}
	view := k.cfg.Source.Store.View()
	seen, hash, err := readFilePassphrases(view, secret)
	if _, isKnown := seen.Pins[hash]; isKnown || err != nil {
		return err
	}
	ca, err := join.ReadCARecord(view)
	if err != nil {
		return err
	}
	switch err := k.checkUnrecorded(view, secret); {
	case errors.Is(err, errExposedFile):
		seen.Pins[hash] = earlierCA
	case err != nil:
		return err
	default:
		seen.Pins[hash] = ca.Pin
	}
	op, err := putOp(view, filePassphrasesKey, seen)
	if err == nil {
		err = k.cfg.Propose(ctx, op)
	}
	if err != nil {
		return fmt.Errorf("record the passphrase of --backup-passphrase-file: %w", err)
	}
	return nil
}

// checkPassphraseFile is mayUpload for a server's own schedule.
func (k *Keeper) checkPassphraseFile(c *content) error {
	if k.cfg.Plain {
		return nil
	}
	view := k.cfg.Source.Store.View()
	ca, err := join.ReadCARecord(view)
	if err != nil || ca.Pin == "" {
		return err
	}
	seen, hash, err := readFilePassphrases(view, c.passphrase)
	if err != nil {
		return err
	}
	pin, isKnown := seen.Pins[hash]
	switch {
	case !isKnown:
		return k.checkUnrecorded(view, c.passphrase)
	case pin != ca.Pin:
		return errExposedFile
	}
	return nil
}

// checkUnrecorded judges a passphrase that no leader has seen, such as a follower's own.
// It counts as new if its file was written after the replacement began.
func (k *Keeper) checkUnrecorded(view *fsm.View, secret []byte) error {
	if record, err := join.ReadCARecord(view); err != nil || !record.RetiresPassphrase {
		return err
	}
	p, err := readPolicy(view)
	if err != nil {
		return err
	}
	switch {
	case !p.ca.RefusesOldKey():
		return errExposedFile
	case string(secret) == p.Passphrase && !p.isExposed:
		return nil
	case string(secret) == p.Passphrase:
		return errExposedFile
	}
	began := p.ca.Began
	if began.IsZero() { // a restore has written the record
		began = view.LastRestore().Time
	}
	info, err := os.Stat(k.cfg.PassphraseFile)
	if err != nil {
		return fmt.Errorf("--backup-passphrase-file: %w", err)
	}
	if !info.ModTime().After(began) || slices.Contains(p.Earlier, string(secret)) {
		return errExposedFile
	}
	present, err := k.secret() // the time must be that of this passphrase
	if err == nil && !bytes.Equal(present, secret) {
		return errChangedPassphrase
	}
	return err
}
