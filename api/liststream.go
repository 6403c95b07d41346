package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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

// streamList sends a list, a table or a list of metadata item by item, so that it is never in
// memory as a whole. An error before the first bytes are sent is an ordinary response.
func (rd *reader) streamList(w http.ResponseWriter, r *http.Request, e encoding, p page, fail func(err error, begun bool)) {
	s := rd.s
	body := newBodyWriter(withWriteTimeout(w, s.WriteTimeout), r, http.StatusOK, e.media.form.contentType(), storedBytes(p.items), rd.turn, s.Memory.spare.Pool)
	defer body.release()
	batch := newBatchWriter(body, s.Memory.spare.Pool, rd.payer)
	defer batch.discard()
	rd.ctx, body.onBegin = context.Background(), func() { rd.timeout = streamTimeout } // until then, a 429 is possible
	defer rd.pin(w, p.revision, p.items)()
	err := rd.writeList(batch, e, p)
	if err == nil {
		err = batch.flush()
	}
	if err == nil {
		err = body.close()
	}
	rd.turn.end()
	if err != nil {
		fail(err, body.hasBegun())
	}
}

func (rd *reader) writeList(w io.Writer, e encoding, p page) error {
	gvk := e.media.gvk()
	if e.media.shape == shapeObject {
		gvk = rd.kind.ListGVK()
	}
	e.item = !e.isPlainObject()
	if e.media.form == formProtobuf {
		return rd.listProtobuf(w, e, gvk, p)
	}
	return listText(w, e, rd.kind, gvk, p.meta, func(write func([]byte) error) error {
		return rd.each(p.items, func(_ int, o *fsm.Object) error {
			data, g, err := rd.encoded(objectVersion{Object: o, preview: p.previews}, e)
			if err != nil {
				return err
			}
			defer g.Release()
			return write(data)
		})
	})
}

// listText writes a list as text. items calls write with each encoded item.
func listText(w io.Writer, e encoding, kind *resource.Kind, gvk schema.GroupVersionKind, meta metav1.ListMeta, items func(write func([]byte) error) error) error {
	field, l := "items", e.layout()
	var columns []metav1.TableColumnDefinition
	if e.media.shape == shapeTable {
		field, columns = "rows", columnsOf(kind)
	}
	list, err := json.Marshal(struct {
		Kind       string                         `json:"kind"`
		APIVersion string                         `json:"apiVersion"`
		Metadata   metav1.ListMeta                `json:"metadata"`
		Columns    []metav1.TableColumnDefinition `json:"columnDefinitions,omitzero"`
	}{gvk.Kind, gvk.GroupVersion().String(), meta, columns})
	if err != nil {
		return err
	}
	head, tail, end, err := l.frame(list, field)
	if err != nil {
		return err
	}
	if _, err := io.WriteString(w, head); err != nil {
		return err
	}
	before, next := []byte(l.first), []byte(l.next)
	err = items(func(item []byte) error {
		if !e.formatted() {
			item = e.itemFields(kind, item)
		}
		err := writeAll(w, before, item)
		before, end = next, tail
		return err
	})
	if err == nil {
		_, err = io.WriteString(w, end)
	}
	return err
}

var errItemChanged = errors.New("the conversion webhook returned two different results for one object")

// listProtobuf writes the list in its envelope. That begins with its size, so the items are
// visited twice.
func (rd *reader) listProtobuf(w io.Writer, e encoding, gvk schema.GroupVersionKind, p page) error {
	meta, err := p.meta.Marshal()
	if err != nil {
		return err
	}
	sizes := make([]int, len(p.items))
	err = rd.protobufItems(e, p, func(i int, first, second []byte) error {
		sizes[i] = len(first) + len(second)
		return nil
	})
	if err != nil {
		return err
	}
	head := protobufListHead(gvk, meta, sizes)
	if _, err := w.Write(head); err != nil {
		return err
	}
	return rd.protobufItems(e, p, func(i int, first, second []byte) error {
		if len(first)+len(second) != sizes[i] {
			return errItemChanged
		}
		return writeAll(w, appendItemHead(head[:0], sizes[i]), first, second)
	})
}

// protobufItems calls do with the message of each item, in two parts. Where it can, the first part
// is the stored bytes themselves.
func (rd *reader) protobufItems(e encoding, p page, do func(i int, first, second []byte) error) error {
	return rd.each(p.items, func(i int, o *fsm.Object) error {
		if e.media.shape == shapeObject && rd.kind.ShowsStored() {
			stored, revision, err := resource.ItemParts(o)
			if err != nil {
				return fmt.Errorf("%s: %w", o.Key, err)
			}
			return do(i, stored, revision)
		}
		data, g, err := rd.encoded(objectVersion{Object: o, preview: p.previews}, e)
		if err != nil {
			return err
		}
		defer g.Release()
		return do(i, data, nil)
	})
}

// protobufListHead returns all that precedes the items of a list: its envelope and its encoded
// metadata. sizes are those of the items' messages.
func protobufListHead(gvk schema.GroupVersionKind, meta []byte, sizes []int) []byte {
	raw := protowire.SizeTag(fieldListMeta) + protowire.SizeBytes(len(meta))
	for _, size := range sizes {
		raw += protowire.SizeTag(fieldListItem) + protowire.SizeBytes(size)
	}
	head := protowire.AppendTag(appendEnvelopeHead(nil, gvk, raw), fieldListMeta, protowire.BytesType)
	return protowire.AppendBytes(head, meta)
}

// appendItemHead appends what precedes a protobuf list item of that size.
func appendItemHead(dst []byte, size int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(dst, fieldListItem, protowire.BytesType), uint64(size))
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
