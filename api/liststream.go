package api

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net/http"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// Fields of the protobuf messages that a list is made of.
const (
	fieldUnknownTypeMeta = 1
	fieldUnknownRaw      = 2
	fieldListMeta        = 1
	fieldListItem        = 2
	fieldAPIVersion      = 1
	fieldKind            = 2
)

// streamList sends a list item by item from the bytes that are there already,
// so that a long list is never in memory as a whole. It computes in the turn that
// it is given.
func (s *Server) streamList(w http.ResponseWriter, r *http.Request, info requestInfo, media mediaType, p page, turn *readTurn) {
	size := 0
	for _, o := range p.items {
		size += len(o.Data)
	}
	if size > patientChunk {
		who, held := identityFrom(r.Context()).Payer(), int64(patientChunk+listedItem*len(p.items))
		if !s.unread.take(who, held) {
			turn.end()
			s.writeError(w, r, errAnswersUnread)
			return
		}
		defer s.unread.give(who, held)
	}
	w = s.patient(w)
	w.Header().Set("Content-Type", media.form.contentType())
	out := io.Writer(yieldingWriter{w, turn})
	if wantsGzip(r, size) {
		w.Header().Set("Content-Encoding", "gzip")
		w.Header().Add("Vary", "Accept-Encoding")
		zip := newGzip(out)
		defer func() {
			if err := zip.Close(); err != nil {
				s.logger.Debug("client disconnected", "path", r.URL.Path, "error", err)
			}
		}()
		out = zip
	}
	buffered := bufio.NewWriterSize(out, 64<<10)
	gvk := info.Kind.ListGVK()
	var err error
	switch {
	case media.form == formProtobuf:
		err = s.listProtobuf(buffered, gvk, p, turn)
	case media.form == formYAML:
		err = s.listText(buffered, yamlList, gvk, p, turn)
	case isPretty(info.Query):
		err = s.listText(buffered, prettyList, gvk, p, turn)
	default:
		err = s.listText(buffered, plainList, gvk, p, turn)
	}
	if err == nil {
		err = buffered.Flush()
	}
	if err != nil && r.Context().Err() == nil {
		s.logger.Debug("list response aborted", "path", r.URL.Path, "error", err)
		panic(http.ErrAbortHandler) // half a list must not look whole
	}
}

// listedItem is what a list holds for each item until it is sent, in bytes.
const listedItem = 16

// listText writes the list as text. It waits for the turn before each item.
func (s *Server) listText(w io.Writer, l listLayout, gvk schema.GroupVersionKind, p page, turn *readTurn) error {
	meta, err := json.Marshal(p.meta)
	if err != nil {
		return err
	}
	list, err := json.Marshal(struct {
		Kind       string          `json:"kind"`
		APIVersion string          `json:"apiVersion"`
		Metadata   json.RawMessage `json:"metadata"`
	}{gvk.Kind, gvk.GroupVersion().String(), meta})
	if err != nil {
		return err
	}
	head, tail, none, err := l.frame(list)
	if err != nil {
		return err
	}
	if len(p.items) == 0 {
		tail = none
	}
	if _, err := io.WriteString(w, head); err != nil {
		return err
	}
	before := l.first
	for _, o := range p.items {
		turn.goOn()
		o, err := p.kind.Show(o)
		if err != nil {
			return err
		}
		item, err := s.objectJSON(o)
		if err == nil && p.kind.Definition != nil { // as in Kubernetes, custom items name their kind
			item, err = l.item(item[1:])
		} else if err == nil { // without its kind, which the list says; every object has metadata next
			item, err = l.item(item[bytes.Index(item, []byte(`"metadata":`)):])
		}
		if err != nil {
			return err
		}
		if _, err := io.WriteString(w, before); err != nil {
			return err
		}
		if _, err := w.Write(item); err != nil {
			return err
		}
		before = l.next
	}
	_, err = io.WriteString(w, tail)
	return err
}

// listProtobuf writes the list in its envelope, each item as it is stored with
// its resourceVersion behind it. It waits for the turn before each item.
func (s *Server) listProtobuf(w io.Writer, gvk schema.GroupVersionKind, p page, turn *readTurn) error {
	meta, err := p.meta.Marshal()
	if err != nil {
		return err
	}
	sizes := make([]int, len(p.items))
	raw := protowire.SizeTag(fieldListMeta) + protowire.SizeBytes(len(meta))
	var scratch []byte
	for i, o := range p.items {
		if o, err = p.kind.Show(o); err != nil {
			return err
		}
		if scratch, err = resource.AppendItem(scratch[:0], o); err != nil {
			return err
		}
		sizes[i] = len(scratch)
		raw += protowire.SizeTag(fieldListItem) + protowire.SizeBytes(len(scratch))
	}
	head := appendEnvelopeHead(nil, gvk, raw)
	head = protowire.AppendTag(head, fieldListMeta, protowire.BytesType)
	head = protowire.AppendBytes(head, meta)
	if _, err := w.Write(head); err != nil {
		return err
	}
	for i, o := range p.items {
		turn.goOn()
		if o, err = p.kind.Show(o); err != nil {
			return err
		}
		scratch = protowire.AppendTag(scratch[:0], fieldListItem, protowire.BytesType)
		scratch = protowire.AppendVarint(scratch, uint64(sizes[i]))
		if scratch, err = resource.AppendItem(scratch, o); err != nil {
			return err
		}
		if _, err := w.Write(scratch); err != nil {
			return err
		}
	}
	return nil
}

// appendEnvelopeHead appends the envelope of an object of kind gvk up to its
// message, which is to follow with size bytes.
func appendEnvelopeHead(dst []byte, gvk schema.GroupVersionKind, size int) []byte {
	apiVersion, kind := gvk.ToAPIVersionAndKind()
	typeMeta := protowire.AppendTag(nil, fieldAPIVersion, protowire.BytesType)
	typeMeta = protowire.AppendString(typeMeta, apiVersion)
	typeMeta = protowire.AppendTag(typeMeta, fieldKind, protowire.BytesType)
	typeMeta = protowire.AppendString(typeMeta, kind)
	dst = append(dst, protobufPrefix...)
	dst = protowire.AppendTag(dst, fieldUnknownTypeMeta, protowire.BytesType)
	dst = protowire.AppendBytes(dst, typeMeta)
	dst = protowire.AppendTag(dst, fieldUnknownRaw, protowire.BytesType)
	return protowire.AppendVarint(dst, uint64(size))
}

// storedVersion is prev, the state before an event, as of the revision of that
// event: what a watcher is told of an object that left its selection.
func storedVersion(prev *fsm.Object, rev uint64) *fsm.Object {
	o := *prev
	o.Modified = rev
	return &o
}
