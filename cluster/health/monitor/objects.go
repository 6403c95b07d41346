package monitor

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/resource/importlist"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/fsm"
)

// objects keeps what matters of each stored object, so that a pass decodes only those that have changed.
// The shared resource.Decoder would not do: a scan of a large cluster would empty its cache for everybody.
type objects struct {
	pass  uint64
	cache map[cacheKey]*entry          // of the objects that are read by name
	lists map[*findings.Input][]*entry // in the order of their keys

	imports  importlist.Version // of catalogs
	catalogs map[string]imported.Catalog
}

// cacheKey does not keep the stored bytes alive. A revision belongs to one version of one object.
type cacheKey struct {
	revision uint64
	leaf     bool
}

type entry struct {
	key      fsm.Key
	revision uint64
	value    any
	err      error
	pass     uint64 // that has last used it
}

// reading is one pass over a view.
type reading struct {
	*objects
	view  *fsm.View
	state *findings.State
}

// begin starts a pass, which records its errors in s.Missing.
func (o *objects) begin(view *fsm.View, s *findings.State) reading {
	if o.cache == nil {
		o.cache = map[cacheKey]*entry{}
		o.lists = map[*findings.Input][]*entry{}
	}
	for key, e := range o.cache {
		if e.pass != o.pass {
			delete(o.cache, key)
		}
	}
	o.pass++
	s.Missing = map[string]error{}
	return reading{o, view, s}
}

// inputs are the lists that the checks read.
var inputs = findings.Inputs()

func (o *objects) read(view *fsm.View, s *findings.State) {
	r := o.begin(view, s)
	s.RestoreUnconfirmed, s.Rehearsal = view.RestoreUnconfirmed(), view.IsRehearsal()
	restore := view.LastRestore()
	s.Restored.Time, s.Restored.Saved = restore.Time, restore.Saved
	s.Certificate = r.certificate
	s.Values = r.values
	s.NamespaceLabels = r.namespaceLabels
	for _, in := range inputs {
		r.load(in)
	}
	r.loadCatalogs()
}

func (r reading) loadCatalogs() {
	if version := importlist.VersionOf(r.view); version != r.imports {
		catalogs, err := importlist.Catalogs(r.view)
		if err != nil {
			r.state.Missing["configmaps"] = err // which have the other kind of imports
			return
		}
		r.imports, r.catalogs = version, catalogs
	}
	r.state.ImageCatalogs = r.catalogs
}

// readNodes leaves out a node that cannot be decoded. The report tells of that.
func readNodes(view *fsm.View) (nodes []*corev1.Node) {
	for stored := range view.List("nodes", "") {
		if obj, err := resource.Decode(stored); err == nil {
			nodes = append(nodes, obj.(*corev1.Node))
		}
	}
	return nodes
}

// podDecoder keeps no objects. It lets the replicas of a workload share most of their specs.
var podDecoder = resource.NewDecoder(0)

// newEntry holds the result of keep, which owns its argument unless that is a pod.
func newEntry(stored *fsm.Object, keep func(obj any) (any, error)) *entry {
	e := &entry{key: stored.Key, revision: stored.Modified}
	decode := resource.Decode
	if stored.Key.Resource == "pods" {
		decode = podDecoder.Decode
	}
	var obj any
	if obj, e.err = decode(stored); e.err == nil {
		e.value, e.err = keep(obj)
	}
	return e
}

// derive returns the cached result of keep.
func derive[T any](r reading, stored *fsm.Object, leaf bool, keep func(obj any) (*T, error)) (*T, error) {
	key := cacheKey{stored.Modified, leaf}
	e := r.cache[key]
	if e == nil || e.key != stored.Key {
		e = newEntry(stored, func(obj any) (any, error) { return keep(obj) })
		r.cache[key] = e
	}
	e.pass = r.pass
	value, _ := e.value.(*T)
	return value, e.err
}

// load adds an input's objects to the state. It merges the stored objects with the entries of the previous pass,
// which have the same order.
func (r reading) load(in *findings.Input) {
	name := schema.GroupResource{Group: in.Group, Resource: in.Resource}.String()
	previous := r.lists[in]
	entries := make([]*entry, 0, len(previous))
	for stored := range r.view.List(name, in.Namespace) {
		if in.Object != "" && stored.Key.Name != in.Object {
			continue
		}
		var e *entry
		e, previous = seek(previous, stored.Key)
		if e == nil || e.revision != stored.Modified {
			e = newEntry(stored, in.Keep)
		}
		entries = append(entries, e)
		if e.err != nil {
			r.state.Missing[in.Resource] = fmt.Errorf("%s: %w", stored.Key, e.err)
		} else {
			in.Add(r.state, e.value)
		}
	}
	r.lists[in] = entries
}

// seek returns the entry of a key, or nil, and the entries of the later keys.
func seek(sorted []*entry, key fsm.Key) (found *entry, later []*entry) {
	for i, e := range sorted {
		if e.key == key {
			return e, sorted[i+1:]
		}
		if e.key.Compare(key) > 0 {
			return nil, sorted[i:]
		}
	}
	return nil, nil
}

func whole[P metav1.Object](obj any) (P, error) {
	typed, ok := obj.(P)
	if !ok {
		return typed, fmt.Errorf("it is a %T", obj)
	}
	typed.SetManagedFields(nil)
	delete(typed.GetAnnotations(), corev1.LastAppliedConfigAnnotation)
	return typed, nil
}

// namespaceLabels returns none for a namespace that cannot be read, as the ingress controller does.
func (r reading) namespaceLabels(name string) map[string]string {
	if stored := r.view.Get(fsm.Key{Resource: "namespaces", Name: name}); stored != nil {
		if namespace, err := derive(r, stored, false, whole[*corev1.Namespace]); err == nil {
			return namespace.Labels
		}
	}
	return nil
}

// values returns none for an object that cannot be read, which then proves no cause.
func (r reading) values(resource, namespace, name string) map[string]string {
	stored := r.view.Get(fsm.Key{Resource: resource, Namespace: namespace, Name: name})
	if stored == nil {
		return nil
	}
	values, err := derive(r, stored, false, func(obj any) (*map[string]string, error) {
		values := map[string]string{}
		switch o := obj.(type) {
		case *corev1.ConfigMap:
			values = o.Data
		case *corev1.Secret:
			for key, value := range o.Data {
				values[key] = string(value)
			}
		}
		return &values, nil
	})
	if err != nil {
		return nil
	}
	return *values
}

func (r reading) certificate(namespace, name string) (*x509.Certificate, error) {
	stored := r.view.Get(fsm.Key{Resource: "secrets", Namespace: namespace, Name: name})
	if stored == nil {
		return nil, apierrors.NewNotFound(corev1.Resource("secrets"), name)
	}
	return derive(r, stored, true, func(obj any) (*x509.Certificate, error) {
		secret, err := whole[*corev1.Secret](obj)
		if err != nil {
			return nil, err
		}
		pair, err := tls.X509KeyPair(secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey])
		return pair.Leaf, err
	})
}
