package backup

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/fsm"
)

// Resource holds the cluster's schedule. The Kubernetes API never serves it, and it is encrypted
// at rest like all state.
const Resource = "backups.shepherd.internal"

var policyKey = fsm.Key{Resource: Resource, Name: "schedule"}

// DefaultInterval is that of a new cluster's schedule.
const DefaultInterval = 6 * time.Hour

const (
	maxInterval = 366 * 24 * time.Hour
	// maxEarlier limits the replaced passphrases that are remembered, and maxSecret the bytes of one.
	maxEarlier, maxSecret = 16, 1024
)

// policy is the cluster's schedule as it is stored, in JSON.
type policy struct {
	Version  int           `json:"version"`
	Interval time.Duration `json:"intervalNanos"` // 0: off
	// Count stands for keep; see keepKey.
	Count int `json:"keep"`
	// At most one of Dir and S3 is set. The servers' own disks are always a target.
	Dir        string   `json:"dir,omitempty"`
	S3         *S3      `json:"s3,omitempty"`
	Passphrase string   `json:"passphrase"`
	Earlier    []string `json:"earlier,omitempty"` // passphrases, the latest first
	// Volumes adds the data of local volumes, and imported images, to Dir or S3.
	Volumes bool `json:"volumes,omitempty"`
	// Generation counts the changes with Full.
	Generation int `json:"generation,omitempty"`
	// Changed makes each Change a new revision, which is what makes a backup due at once.
	Changed time.Time `json:"changed"`

	keep     Keep
	revision uint64 // 0 if the cluster has none
	// See passphrase_exposed.go.
	ca        join.CARecord
	isExposed bool
}

var errNewerSchedule = errors.New("a newer release has written the backup schedule: upgrade this server")

func readPolicy(view *fsm.View) (*policy, error) {
	o := view.Get(policyKey)
	if o == nil {
		p := &policy{}
		return p, p.readExposure(view)
	}
	p := &policy{revision: o.Modified}
	if err := json.Unmarshal(o.Data, p); err != nil || p.Version != 1 {
		return &policy{revision: o.Modified}, errNewerSchedule
	}
	keep, err := readKeep(view, p.Count)
	if err != nil {
		return &policy{revision: o.Modified}, err
	}
	p.keep = keep
	if err := p.readExposure(view); err != nil {
		return &policy{revision: o.Modified}, err
	}
	return p, nil
}

// Change is a request to change the cluster's schedule. What it leaves out stays as it is. Each
// one, also the empty one, makes a backup due at once.
type Change struct {
	Interval *time.Duration `json:"intervalNanos,omitempty"`
	// Keep, KeepDays and KeepWeeks replace the whole retention. The periods need Keep.
	Keep      *int `json:"keep,omitempty"`
	KeepDays  int  `json:"keepDays,omitempty"`
	KeepWeeks int  `json:"keepWeeks,omitempty"`
	// Target is an s3:// URL, an absolute directory, or empty for none.
	Target *string `json:"target,omitempty"`
	// S3 says how to reach an S3 target; its URL is unused. Without Target, its fields replace those that are set.
	S3         *S3    `json:"s3,omitempty"`
	Passphrase string `json:"passphrase,omitempty"`
	// Volumes adds the data of local volumes, and imported images. It needs a target.
	Volumes *bool `json:"volumes,omitempty"`
	// Full gives each claim a new repository, so that its next backup shares no data with earlier ones.
	Full bool `json:"full,omitempty"`
}

func (c Change) hasPeriods() bool { return c.KeepDays != 0 || c.KeepWeeks != 0 }

// with returns the policy after a change, or says what is wrong with the change.
func (p policy) with(c Change, now time.Time) (*policy, error) {
	before := p
	if p.Version == 0 && c != (Change{}) {
		p = policy{Version: 1, Interval: DefaultInterval, keep: defaultKeep}
	}
	if c.Interval != nil {
		p.Interval = *c.Interval
	}
	if c.Keep != nil {
		p.keep = Keep{Newest: *c.Keep, Days: c.KeepDays, Weeks: c.KeepWeeks}
	}
	switch {
	case p.Interval == 0 && (c == Change{} || c.Interval == nil && c.Target != nil && *c.Target != ""):
		return nil, errors.New("the cluster's backup schedule is off: turn it on with `sheepctl backup schedule --interval 6h`, or run `sheepctl backup save FILE`")
	case p.Interval != 0 && (p.Interval < minInterval || p.Interval > maxInterval):
		return nil, fmt.Errorf("--interval %v: must be between %v and a year; 0 turns the schedule off", p.Interval, minInterval)
	case c.Keep == nil && c.hasPeriods():
		return nil, errors.New("keepDays and keepWeeks need keep, the number of the newest backups that stay")
	}
	if err := p.keep.Validate(); err != nil {
		return nil, keepError(err)
	}
	if err := errors.Join(p.setTarget(c), p.setPassphrase(c.Passphrase)); err != nil {
		return nil, err
	}
	if err := p.followExposure(before); err != nil {
		return nil, err
	}
	if c.Volumes != nil {
		p.Volumes = *c.Volumes
	}
	if p.Volumes && !p.hasTarget() {
		return nil, errors.New("volume backups need a target outside the cluster: give one with --to, or turn them off with --volumes=false")
	}
	if c.Full && (!p.Volumes || p.Interval == 0) {
		return nil, errors.New("--full is for volume backups, which are off: see `sheepctl backup schedule`")
	}
	if c.Full {
		p.Generation++
	}
	if p.Changed.Equal(now) {
		now = now.Add(1)
	}
	p.Changed = now.UTC()
	return &p, nil
}

func (p *policy) setTarget(c Change) error {
	switch {
	case c.Target == nil:
	case *c.Target == "":
		p.Dir, p.S3 = "", nil
	case IsS3(*c.Target):
		p.Dir, p.S3 = "", &S3{URL: *c.Target}
	case path.IsAbs(*c.Target) && !strings.ContainsFunc(*c.Target, unicode.IsControl):
		p.Dir, p.S3 = path.Clean(*c.Target), nil
	default:
		return errors.New("--to takes s3://BUCKET/PREFIX, the absolute path of a directory on the servers, or none")
	}
	if p.S3 == nil {
		if c.S3 != nil {
			return errors.New("the --s3 flags need a target: add --to s3://BUCKET/PREFIX")
		}
		return nil
	}
	s := *p.S3
	if n := c.S3; n != nil {
		s = S3{URL: s.URL, Endpoint: cmp.Or(n.Endpoint, s.Endpoint), Region: cmp.Or(n.Region, s.Region), CA: cmp.Or(n.CA, s.CA),
			AccessKey: cmp.Or(n.AccessKey, s.AccessKey), SecretKey: cmp.Or(n.SecretKey, s.SecretKey)}
	}
	t, err := s.target()
	if err != nil {
		return err
	}
	s.URL = t.String()
	p.S3 = &s
	return nil
}

func (p *policy) setPassphrase(secret string) error {
	switch {
	case secret == "" && p.Passphrase == "":
		p.Passphrase = newPassphrase()
	case secret == "" || secret == p.Passphrase:
	case len(secret) > maxSecret || !utf8.ValidString(secret) || strings.ContainsFunc(secret, unicode.IsControl) ||
		string(ParsePassphrase([]byte(secret)).Secret) != secret:
		return fmt.Errorf("the passphrase of a schedule must be one line of text, of at most %d bytes", maxSecret)
	default:
		earlier := slices.DeleteFunc(append([]string{p.Passphrase}, p.Earlier...), func(e string) bool { return e == "" || e == secret })
		p.Passphrase, p.Earlier = secret, earlier[:min(len(earlier), maxEarlier)]
	}
	return nil
}

// describe leaves out the secrets.
func (p *policy) describe() ScheduleInfo {
	info := ScheduleInfo{
		Interval: p.Interval, Keep: p.keep.Newest, KeepDays: p.keep.Days, KeepWeeks: p.keep.Weeks,
		Target: p.Dir, Volumes: p.Volumes, Revision: p.revision,
	}
	if p.S3 != nil {
		info.Target, info.Endpoint, info.Region = p.S3.URL, p.S3.Endpoint, p.S3.Region
	}
	return info
}
