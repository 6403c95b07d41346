package backup

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"
)

// SetOrigin says from which prefix the backup was fetched. Its volumes and images are then read from there too,
// by VolumeBackups, VolumeReader and the cluster that Restore makes: the key in the backup may be revoked,
// and its bucket may be lost. It returns the change to the backup's schedule, or nil if that needs none.
func (b *Backup) SetOrigin(ctx context.Context, origin S3) (*Change, error) {
	p, err := readPolicy(b.Store.View())
	if err != nil {
		return nil, err
	}
	t, err := origin.target()
	if err != nil {
		return nil, err
	}
	origin.URL = t.String()
	sameServer := p.S3 != nil && hostOf(p.S3.Endpoint) == hostOf(origin.Endpoint)
	samePlace := sameServer && p.S3.URL == origin.URL
	if sameServer {
		origin.CA = cmp.Or(origin.CA, p.S3.CA) // the servers may not trust what this machine does
	}
	switch {
	case !samePlace && !p.Volumes:
		return nil, nil
	case samePlace && (*p.S3 == origin || p.S3.canRead(ctx)): // the given key may be one that cannot write
		return nil, nil
	case origin.SessionToken != "":
		return nil, fmt.Errorf("the servers need a new key to read %s, and cannot keep a temporary one: "+
			"give a key without a session token", origin.URL)
	}
	b.retarget = &Change{Interval: &p.Interval, Target: &origin.URL, S3: &origin}
	return b.retarget, nil
}

func hostOf(endpoint string) string {
	return strings.TrimRight(strings.TrimPrefix(endpoint, "https://"), "/")
}

// canRead reports whether the key can list the backups, and download one.
func (s S3) canRead(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	t, err := s.target()
	if err != nil {
		return false
	}
	saved, err := t.list(ctx)
	if err != nil || len(saved) == 0 {
		return false
	}
	r, _, err := t.Range(ctx, saved[len(saved)-1].name, 0, 1)
	return err == nil && r.Close() == nil
}

// policy returns the schedule that the restored cluster has.
func (b *Backup) policy(now time.Time) (*policy, error) {
	p, err := readPolicy(b.Store.View())
	if err != nil || b.retarget == nil {
		return p, err
	}
	return p.with(*b.retarget, now)
}

// storePolicy writes the result of SetOrigin into the state.
func (b *Backup) storePolicy(index, term uint64, now time.Time) error {
	p, err := b.policy(now)
	if err != nil {
		return err
	}
	ops, err := p.ops(b.Store.View())
	if err != nil {
		return err
	}
	return applyOps(b.Store, index, term, ops...)
}

// VolumeReader reads from where the restored cluster would. Its S3 is nil unless that is a bucket.
func (b *Backup) VolumeReader() (VolumeReader, error) {
	p, err := b.policy(b.Header.Created)
	if err != nil {
		return VolumeReader{}, err
	}
	return VolumeReader{S3: p.S3}, nil
}
