package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/internal/aggregator"
	"github.com/shepherd-project/shepherd/api/internal/crd"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// router finds the kinds of requests. Those for built-in kinds never touch the registry.
type router struct {
	cfg        *Config
	readView   func(ctx context.Context, revision uint64) (*fsm.View, error)
	extensions *aggregator.Aggregator
}

// caughtUp is the key of a context value: the request has had its read index.
type caughtUp struct{}

// mayBeCustom reports whether a route that names no built-in kind could be that of a CRD.
func mayBeCustom(i *requestInfo) bool {
	return i.Kind == nil && strings.Contains(i.GVR.Group, ".") && !crd.Reserved(i.GVR.Group)
}

// parse looks a route up in the local state.
func (k router) parse(method string, info requestInfo) (requestInfo, *apierrors.StatusError) {
	return parsePathIn(k.cfg.Decoder.Kinds(k.cfg.Store.View()).ByResource, method, info.Path, info.Query)
}

// parseForwarded parses a forwarded write, with the custom kinds of the local state.
func (k router) parseForwarded(method, path string, query url.Values) (requestInfo, *apierrors.StatusError) {
	info, refused := parsePath(method, path, query)
	if mayBeCustom(&info) {
		return k.parse(method, info)
	}
	return info, refused
}

// route is parseRequest with custom kinds. A read catches up before its CRD is looked up, and a
// write before it is refused, so every server serves a CRD as soon as it is committed.
func (k router) route(w http.ResponseWriter, r *http.Request) (*http.Request, requestInfo, error) {
	if r, info, ok := routeExtension(k.extensions, r); ok {
		return r, info, nil
	}
	builtin, refused := parseRequest(r)
	if refused == nil {
		return r, builtin, nil
	}
	if !mayBeCustom(&builtin) {
		return r, builtin, refused
	}
	info, refused := k.parse(r.Method, builtin)
	if refused != nil || isRead(info.Verb) {
		revision, err := parseRevision(info.Query.Get("resourceVersion"))
		if err != nil {
			return r, info, err
		}
		if refused != nil {
			revision = 0
		}
		ctx, cancel := context.WithTimeout(r.Context(), k.cfg.RequestTimeout)
		defer cancel()
		if _, err := k.readView(ctx, revision); err != nil {
			return r, info, err
		}
		if revision == 0 {
			r = r.WithContext(context.WithValue(r.Context(), caughtUp{}, true))
		}
		if r, info, ok := routeExtension(k.extensions, r); ok {
			return r, info, nil
		}
		if info, refused = k.parse(r.Method, builtin); refused != nil {
			return r, info, refused
		}
	}
	addWarnings(w.Header(), crd.Deprecation(info.Kind))
	if info.Subresource == "scale" {
		return r, info, nil
	}
	return r, info, withoutProtobuf(r.Header, info.Verb)
}

// withoutProtobuf narrows a request's media types: of a custom object, only the metadata has a
// protobuf form.
func withoutProtobuf(header http.Header, verb string) error {
	const text = typeJSON + ", " + typeYAML
	if (verb == "create" || verb == "update") && strings.HasPrefix(strings.ToLower(header.Get("Content-Type")), typeProtobuf) {
		return errUnsupportedMediaType(text)
	}
	entries := slices.DeleteFunc(strings.Split(strings.Join(header.Values("Accept"), ","), ","), func(entry string) bool {
		media, ok := parseAccept(entry)
		return ok && media.form == formProtobuf && media.shape == shapeObject
	})
	if len(entries) == 0 {
		return errNotAcceptable(text)
	}
	header.Set("Accept", strings.Join(entries, ","))
	return nil
}

// useKindOf makes the write's kind that of the view which it is planned in.
func (w *write) useKindOf(v *fsm.View) error {
	switch kind := w.info.Kind; {
	case kind.Definition != nil && kind.Definition.Stored != v.Get(kind.Definition.Stored.Key):
		info, refused := parsePathIn(w.s.cfg.Decoder.Kinds(v).ByResource, w.req.Method, w.info.Path, w.info.Query)
		if refused != nil {
			return refused
		}
		w.info.Kind = info.Kind
	case kind.GVK == resource.CustomResourceDefinitions.GVK:
		w.info.Kind = crd.DefinitionKind(w.s.cfg.Decoder.Kinds(v), w.s.now())
	}
	return nil
}

// needDefinition makes the write of a custom object depend on the revision of its CRD. A new CRD
// must not inherit the objects of one whose finalizer was removed by hand.
func (w *write) needDefinition(v *fsm.View, p *plan) error {
	if len(p.ops) == 0 {
		return nil
	}
	op := &p.ops[0]
	if def := w.info.Kind.Definition; def != nil {
		if def.Stored.Deleting && op.Verb == fsm.Create {
			return apierrors.NewForbidden(w.info.groupResource(), op.Key.Name, fmt.Errorf("create not allowed while CustomResourceDefinition %s is terminating", def.Summary.Name))
		}
		p.pre = append(p.pre, unchanged(def.Stored))
	}
	if op.Verb == fsm.Create && op.Key.Resource == resource.DefinitionResource {
		if left := v.Count(op.Key.Name, ""); left > 0 {
			return unavailable("", fmt.Errorf("%d objects of the former CustomResourceDefinition %s are still being deleted; try again", left, op.Key.Name))
		}
	}
	return nil
}

// definitionWatch tells a watch of custom objects when their CRD changes. The watch then ends, and
// its client resumes under the new schema.
type definitionWatch struct {
	def     *resource.Definition
	store   *fsm.Store
	decoder *resource.Decoder
}

// replacedIn reports whether a view has the CRD with another spec.
func (d definitionWatch) replacedIn(v *fsm.View) bool {
	if v.Get(d.def.Stored.Key) == d.def.Stored {
		return false
	}
	now := d.decoder.Kinds(v).Definition(d.def.Summary.Name)
	return now != nil && (now.Stored.UID != d.def.Stored.UID || now.Summary.Generation != d.def.Summary.Generation && !now.Stored.Deleting)
}

// follow returns a context that ends once the CRD's spec has changed or the CRD is gone. While
// the CRD terminates the watch goes on, so that it sees the objects go.
func (d definitionWatch) follow(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	go func() {
		defer cancel()
		for ctx.Err() == nil {
			v := d.store.View()
			if v.Get(d.def.Stored.Key) == nil || d.replacedIn(v) {
				return
			}
			cursor, err := d.store.Cursor(v.Revision())
			if err != nil || d.store.Err() != nil {
				return
			}
			changes := cursor.Subscribe(fsm.Topic{Resource: resource.DefinitionResource, Name: d.def.Summary.Name}, nil)
			select {
			case <-changes.Ready():
			case <-ctx.Done():
			}
			changes.Close()
		}
	}()
	return ctx, cancel
}

// run runs a watch for as long as its CRD is the same.
func (d definitionWatch) run(parent context.Context, w *watcher) error {
	ctx, cancel := d.follow(parent)
	defer cancel()
	w.outdated = func() bool { return d.replacedIn(d.store.View()) }
	err := w.run(ctx)
	if !errors.Is(err, context.Canceled) || parent.Err() != nil {
		return err
	}
	if d.store.View().Get(d.def.Stored.Key) != nil {
		return nil
	}
	return w.sendPending(false) // the last deletions: the client cannot resume
}
