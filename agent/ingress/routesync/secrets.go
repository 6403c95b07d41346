package routesync

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/wire"
)

// secret is a Secret that routes name, for its certificate or its passwords. The session's lock guards it.
type secret struct {
	pair ingress.KeyPair
	// previous is the last usable pair before that one, or nil.
	previous *ingress.KeyPair
	// awaited is set until it has been read, or routes have stopped waiting for it.
	awaited bool
	// stop ends its watch. It is nil until the leader has granted it.
	stop context.CancelFunc
}

var errUnread = errors.New("it has not been read")

func (s *session) addSecret(name ingress.Name, awaited bool) *secret {
	one := &secret{pair: ingress.KeyPair{Err: errUnread}, awaited: awaited}
	s.secrets[name] = one
	s.pendingSecrets[name] = one
	return one
}

func (s *session) keyPair(name ingress.Name) ingress.KeyPair {
	if s.secrets[name] == nil {
		s.addSecret(name, true)
	}
	return s.secrets[name].pair
}

// lastGood returns the leader's copy of a Secret's last good certificate. The leader grants it once it
// has seen the fault too, and a change waits for that as for any new Secret. If the leader is late, or
// of a release without copies, what this session has read before replaces a Secret that cannot be parsed.
func (s *session) lastGood(name ingress.Name) ingress.KeyPair {
	one, copyName := s.secrets[name], ingress.LastGoodName(name)
	record := s.records.items[ingress.Name{Namespace: wire.IngressNamespace, Name: wire.IngressGrantsName(copyName.Namespace)}]
	copied := s.secrets[copyName]
	if copied != nil && copied.stop != nil && !wire.IsGranted(record, wire.GrantedSecrets, copyName.Name) {
		copied.stop()
		copied = nil
	}
	if copied == nil {
		copied = s.addSecret(copyName, one.previous != nil)
	}
	if copied.pair.Err == nil {
		one.previous = new(copied.pair)
	} else if one.pair.Err != nil && one.previous != nil {
		return *one.previous
	}
	return copied.pair
}

// recordChanged also covers lastGood, which reads the record that grants the copies.
func (s *session) recordChanged(name ingress.Name, _, _ *corev1.ConfigMap) {
	s.routesChanged = true
	if name.Name != wire.IngressGrantsName(wire.IngressNamespace) {
		return
	}
	for secret := range s.secrets {
		if secret.Namespace == wire.IngressNamespace {
			s.inputChanged(ingress.SourceSecret, secret)
		}
	}
}

// watchSecrets opens one watch for each Secret, since a node may read only those in use.
func (s *session) watchSecrets(ctx context.Context) {
	for name, one := range s.pendingSecrets {
		granted := s.built.Recorded[name.Namespace][wire.GrantedSecrets].Has(name.Name)
		if one.stop != nil || !granted || !s.built.Secrets.Has(name) {
			continue
		}
		watchCtx, stop := context.WithCancel(ctx)
		one.stop, one.awaited = stop, true
		r := s.secretReflector(name, one)
		s.secretWatches.Go(func() { s.cfg.RunReflector(watchCtx, "watch of Secret "+name.String(), r) })
	}
}

// secretWait returns how much longer the built routes wait for Secrets. The first table waits without
// a limit for those that are granted: the proxy may still serve them from the previous agent's table,
// and must not lose them because the servers went down in between.
func (s *session) secretWait(now time.Time) (left time.Duration) {
	for name, one := range s.pendingSecrets {
		if !one.awaited || !s.built.Secrets.Has(name) {
			continue
		} else if s.served == nil && one.stop != nil {
			return idleWait
		}
		if s.waitingSince.IsZero() {
			s.waitingSince = now
		}
		left = secretTimeout - now.Sub(s.waitingSince)
	}
	return left
}

// dropSecrets precedes the serving of the built routes. It forgets the Secrets that they do not name, and waits
// for none of the others.
func (s *session) dropSecrets() {
	for name, one := range s.pendingSecrets {
		one.awaited = false
		if one.stop != nil {
			delete(s.pendingSecrets, name)
		}
		s.dropIfUnused(name)
	}
	if s.served == nil {
		return
	}
	for name := range cowmap.Diff(s.served.Secrets, s.built.Secrets, func(a, b bool) bool { return a == b }) {
		s.dropIfUnused(name)
	}
}

func (s *session) dropIfUnused(name ingress.Name) {
	one := s.secrets[name]
	if one == nil || s.built.Secrets.Has(name) {
		return
	}
	delete(s.secrets, name)
	delete(s.pendingSecrets, name)
	if one.stop != nil {
		one.stop()
		s.tracker.Changed(ingress.SourceSecret, name) // a route that is not served may have read it
	}
}

func (s *session) secretReflector(name ingress.Name, one *secret) *listwatch.Reflector {
	source := s.cfg.Client.SecretSource(name.Namespace, name.Name)
	set := func(obj runtime.Object) {
		found, _ := obj.(*corev1.Secret)
		pair := ingress.ParseSecret(found)
		s.update(func() {
			if one.pair.Err == nil {
				one.previous = new(one.pair)
			}
			one.pair, one.awaited = pair, false
			s.inputChanged(ingress.SourceSecret, name)
		})
	}
	return &listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			select {
			case s.lists <- struct{}{}:
				defer func() { <-s.lists }()
			case <-ctx.Done():
				return nil, ctx.Err()
			}
			list, err := source.List(ctx, o)
			// It has neither a certificate nor users. A certificate that was read before stays in use, but no password does.
			if apierrors.IsForbidden(err) {
				s.update(func() {
					if one.awaited || one.pair.Passwords.Hashes != nil {
						s.inputChanged(ingress.SourceSecret, name)
					}
					one.awaited, one.pair.Passwords = false, ingress.Passwords{}
				})
			}
			return list, err
		},
		Watch: source.Watch,
		Replace: func(_ string, items []runtime.Object) error {
			set(append(items, nil)[0])
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			if kind == watch.Deleted {
				obj = nil
			}
			set(obj)
			return nil
		},
	}
}
