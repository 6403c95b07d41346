package api

import (
	"encoding/binary"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/api/internal/budget"
	"github.com/shepherd-project/shepherd/api/resource"
)

// Fields of the protobuf messages of a watch event.
const (
	fieldEventType    = 1
	fieldEventObject  = 2
	fieldExtensionRaw = 1
)

// eventEncoder encodes the events of one watch.
//
// JSON: one {"type":T,"object":O} a line. Protobuf: the length of a frame in
// four bytes, high byte first, then a WatchEvent whose object is an envelope.
type eventEncoder struct {
	reader   *reader
	encoding encoding
	now      func() time.Time
}

// object encodes a stored object, see reader.encoded.
func (e *eventEncoder) object(v objectVersion) ([]byte, *budget.Grant, error) {
	return e.reader.encoded(v, e.next())
}

// next is the encoding of the next object: only the first Table carries the columns.
func (e *eventEncoder) next() encoding {
	now := e.encoding
	e.encoding.noColumns = now.media.shape == shapeTable
	return now
}

// bookmark encodes an object of the kind that has a revision and annotations, and nothing else.
func (e *eventEncoder) bookmark(revision uint64, annotations map[string]string) ([]byte, error) {
	obj := e.reader.kind.New()
	m := obj.(metav1.Object)
	m.SetResourceVersion(resource.FormatRevision(revision))
	m.SetAnnotations(annotations)
	return encodeAs(e.next(), e.reader.kind, obj, e.now)
}

// failure encodes the object of an ERROR event.
func (e *eventEncoder) failure(status *metav1.Status) ([]byte, error) {
	if e.encoding.media.form == formProtobuf {
		return encodeProtobuf(statusGVK, status)
	}
	return encodeJSON(statusGVK, status)
}

var jsonEventEnd = []byte("}\n")

// frame returns what goes before and after an encoded object of that size.
func (f form) eventFrame(event watch.EventType, size int) (head, tail []byte) {
	head = make([]byte, 0, 32)
	if f != formProtobuf {
		head = append(head, `{"type":"`...)
		head = append(head, event...)
		return append(head, `","object":`...), jsonEventEnd
	}
	extension := protowire.SizeTag(fieldExtensionRaw) + protowire.SizeBytes(size)
	whole := protowire.SizeTag(fieldEventType) + protowire.SizeBytes(len(event)) +
		protowire.SizeTag(fieldEventObject) + protowire.SizeBytes(extension)
	head = binary.BigEndian.AppendUint32(head, uint32(whole))
	head = protowire.AppendTag(head, fieldEventType, protowire.BytesType)
	head = protowire.AppendString(head, string(event))
	head = protowire.AppendTag(head, fieldEventObject, protowire.BytesType)
	head = protowire.AppendVarint(head, uint64(extension))
	head = protowire.AppendTag(head, fieldExtensionRaw, protowire.BytesType)
	return protowire.AppendVarint(head, uint64(size)), nil
}
