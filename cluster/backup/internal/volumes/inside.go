package volumes

import (
	"context"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/fsm"
)

// An S3 server may be a pod of this cluster. A backup of its claims would add the whole bucket to itself, so they are
// left out. The leader finds such a server (endpoint.go), and records it for all servers and for the backups.

const (
	// locateInterval is less than firstBackupAfter, so a new claim of the S3 server is known before it is due.
	locateInterval = 30 * time.Second
	lookupTimeout  = 5 * time.Second
	locateJob      = "locate the target"
)

var insideKey = fsm.Key{Resource: "backuptargets.shepherd.internal", Name: "inside"}

// inside is the record of a target that the cluster serves itself. It is a stored format.
type inside struct {
	stored
	// Target is that of the schedule. The record says nothing about another one.
	Target string `json:"target"`
	// Via names the object that leads to the S3 server, such as "service minio/minio".
	Via string `json:"via"`
	// Claims are those of the S3 server's pods.
	Claims []types.UID `json:"claims,omitempty"`
}

// readInside returns a record without Via for a target that is not known to be inside.
func readInside(view *fsm.View, target string) (*inside, error) {
	r, o := &inside{}, view.Get(insideKey)
	if o != nil {
		if err := decode(o, r); err != nil {
			return nil, err
		}
	}
	if r.Target != target || o == nil {
		r = &inside{stored: stored{key: insideKey, object: o}, Target: target}
	}
	return r, nil
}

// located is the leader's last search.
type located struct {
	target    string
	at        time.Time // monotonic
	addresses []netip.Addr
	revision  uint64 // has its result
}

// locateTarget begins a search if one is due. It returns false until this term has searched for the present target.
func (l *leader) locateTarget(w *world) (known bool) {
	if w.schedule.BucketURL == "" {
		return true
	}
	l.mu.Lock()
	last := l.located
	l.mu.Unlock()
	if last.target != w.schedule.Target {
		last = located{}
	}
	if last.target == "" || time.Since(last.at) >= locateInterval {
		l.spawn(locateJob, func(ctx context.Context) error { return l.locate(ctx, w, last.addresses) })
	}
	return last.target != "" && w.view.Revision() >= last.revision
}

// locate keeps the earlier addresses while the endpoint's name does not resolve. A search that fails holds up no backup.
func (l *leader) locate(ctx context.Context, w *world, addresses []netip.Addr) error {
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.located = located{target: w.schedule.Target, at: time.Now(), addresses: addresses, revision: l.cfg.Store.View().Revision()}
	}()
	bucket, err := url.Parse(w.schedule.BucketURL)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if resolved, err := net.DefaultResolver.LookupNetIP(limited, "ip", bucket.Hostname()); err == nil {
		addresses = resolved
	}
	found := &inside{stored: w.inside.stored, Target: w.schedule.Target}
	if found.Via, found.Claims, err = w.findServer(newEndpoint(bucket, addresses)); err != nil {
		return err
	}
	c := new(change)
	switch {
	case found.Via == "" && found.object != nil:
		c.remove(found.object)
	case found.Via != w.inside.Via || !slices.Equal(found.Claims, w.inside.Claims):
		c.save(found)
	}
	return l.commit(ctx, l.term, c)
}
