package api

import (
	"context"
	"errors"
	"net/http"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/internal/budget"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// serveList answers a list: one page of a collection at one revision.
func (s *Server) serveList(w http.ResponseWriter, r *http.Request, info requestInfo) {
	media, ok := negotiate(r.Header.Get("Accept"), shapesList)
	if !ok {
		s.writeError(w, r, errNotAcceptable(acceptedTypes))
		return
	}
	e, err := encodingOf(media, info.Query)
	var options listOptions
	if err == nil {
		options, err = parseListOptions(info)
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	options.selector.limitToNode(identityFrom(r.Context()).Node)
	view, after, err := s.listView(r.Context(), info, options)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	// Whoever may read is asked of the newest state, also for an old page.
	if err := s.authz.authorize(s.cfg.Store.View(), identityFrom(r.Context()), info); err != nil {
		s.writeError(w, r, err)
		return
	}
	rd := s.source.newReader(r, info.Kind)
	defer rd.turn.end()
	p, held, err := rd.pageToSend(view, options, after)
	if err != nil {
		rd.turn.end()
		s.writeError(w, r, err)
		return
	}
	defer held.Release()
	rd.streamList(w, r, e, p, func(err error, begun bool) {
		switch {
		case !begun:
			s.writeError(w, r, err)
		case !errors.Is(r.Context().Err(), context.Canceled):
			s.logger.Debug("list response aborted", "path", r.URL.Path, "error", err)
			panic(http.ErrAbortHandler) // half a list must not look whole
		}
	})
}

// listedItem is what a response holds for each item until it is sent, in bytes.
const listedItem = 16

// pageToSend does all that can fail before the status of a list or a watch is sent. The page is
// charged until the grant is released. The reader may have the turn afterwards.
func (rd *reader) pageToSend(view *fsm.View, o listOptions, after fsm.Key) (p page, held *budget.Grant, err error) {
	if err = rd.turn.begin(rd.ctx); err == nil {
		p, err = rd.listPage(view, o, after)
	}
	if err == nil && rd.kind.Definition.HasWebhook() {
		_, err = rd.convertAhead(slices.Values(p.items), convertedAhead)
	}
	if err == nil && len(p.items) > 0 {
		held, err = rd.s.Memory.requests.take(rd.payer, int64(listedItem*len(p.items)))
	}
	return p, held, err
}

// listView gives the state that a list reads and the key that it starts behind.
func (s *Server) listView(ctx context.Context, info requestInfo, o listOptions) (*fsm.View, fsm.Key, error) {
	if o.Continue != "" {
		return s.continueView(ctx, info, o)
	}
	exact := o.ResourceVersionMatch == metav1.ResourceVersionMatchExact ||
		o.ResourceVersionMatch == "" && o.Limit > 0
	if o.revision == 0 || !exact {
		view, err := s.readView(ctx, o.revision)
		return view, fsm.Key{}, err
	}
	if err := s.waitRevision(ctx, o.revision); err != nil {
		return nil, fsm.Key{}, err
	}
	view, err := s.cfg.Store.ViewAt(o.revision)
	if err != nil {
		return nil, fsm.Key{}, s.storeError(err, o.revision)
	}
	return view, fsm.Key{}, nil
}

// continueView is listView for a later page.
func (s *Server) continueView(ctx context.Context, info requestInfo, o listOptions) (*fsm.View, fsm.Key, error) {
	token, err := parseContinue(o.Continue)
	if err != nil {
		return nil, fsm.Key{}, err
	}
	if o.revision != 0 {
		return nil, fsm.Key{}, apierrors.NewBadRequest("specifying resource version is not allowed when using continue")
	}
	after := info.Kind.Key(token.Namespace, token.Name)
	if info.Namespace != "" && token.Namespace != info.Namespace {
		return nil, fsm.Key{}, apierrors.NewBadRequest("continue key is not valid: it belongs to another list")
	}
	if token.Revision == 0 {
		view, err := s.readView(ctx, 0)
		return view, after, err
	}
	if token.tooOld(s.now()) {
		return nil, fsm.Key{}, s.continueError(fsm.ErrCompacted, token)
	}
	if err := s.waitRevision(ctx, token.Revision); err != nil {
		return nil, fsm.Key{}, err
	}
	view, err := s.cfg.Store.ViewAt(token.Revision)
	if err != nil {
		return nil, fsm.Key{}, s.continueError(err, token)
	}
	return view, after, nil
}

// page is the outcome of a list, as it is stored.
type page struct {
	items    []*fsm.Object
	meta     metav1.ListMeta
	revision uint64
	// previews: some items are those of a dry run, and must stay out of the caches.
	previews bool
}

// listPage collects the objects behind after that match, up to the limit.
func (rd *reader) listPage(view *fsm.View, o listOptions, after fsm.Key) (page, error) {
	s := rd.s
	p := page{revision: view.Revision(), meta: metav1.ListMeta{ResourceVersion: resource.FormatRevision(view.Revision())}}
	sel := o.selector
	var rest int64
	if sel.kind.Definition.HasWebhook() && !sel.empty() {
		if _, err := rd.convertAhead(s.candidates(view, sel, after), convertedAhead); err != nil {
			return p, err
		}
	}
	for obj := range s.candidates(view, sel, after) {
		full := o.Limit > 0 && int64(len(p.items)) == o.Limit
		if full && sel.empty() {
			rest++ // only their number is of interest
			continue
		}
		ok, err := rd.matches(sel, obj)
		if err != nil {
			return p, err
		}
		if !ok {
			continue
		}
		if full {
			rest++
			break
		}
		p.items = append(p.items, obj)
	}
	if rest > 0 {
		last := p.items[len(p.items)-1].Key
		p.meta.Continue = continueToken{Revision: view.Revision(), Namespace: last.Namespace, Name: last.Name, Begun: s.begun(o)}.encode()
		if sel.empty() {
			p.meta.RemainingItemCount = &rest
		}
	}
	return p, nil
}

// decodeShown is a stored object as the kind shows it: shared and read-only.
func (s *readSource) decodeShown(kind *resource.Kind, o *fsm.Object) (runtime.Object, error) {
	o, err := kind.Show(o)
	if err != nil {
		return nil, err
	}
	return s.Decoder.Decode(o)
}
