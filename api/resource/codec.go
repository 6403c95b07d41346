package resource

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/resource/internal/envelope"
	"github.com/shepherd-project/shepherd/api/resource/internal/sharedspec"
	"github.com/shepherd-project/shepherd/fsm"
)

// ErrUnknownKind is returned for an object of a kind that is not in the table.
var ErrUnknownKind = errors.New("unknown kind")

// ErrEnvelope is returned for bytes that are not a storage envelope.
var ErrEnvelope = envelope.ErrMalformed

// Field numbers that every Kubernetes object shares.
const (
	objectMetadata          = 1
	metadataResourceVersion = 6
	metadataLabels          = 11
	metadataOwnerReferences = 13
)

type unmarshaler interface{ Unmarshal([]byte) error }

// Encode returns the storage bytes of an object: the protobuf envelope of
// Kubernetes, without resourceVersion and selfLink. Equal objects give equal
// bytes. The object is not changed.
func Encode(obj runtime.Object) ([]byte, error) {
	if c, ok := obj.(*Custom); ok {
		return c.encode()
	}
	k := ForObject(obj)
	if k == nil {
		return nil, fmt.Errorf("encode %T: %w", obj, ErrUnknownKind)
	}
	if k.alternate != nil {
		return encodeAs(k.alternate.storage, k.alternate.toStorage(obj))
	}
	return encodeAs(k, obj)
}

// encodeAs is Encode for an object of kind k.
func encodeAs(k *Kind, obj runtime.Object) ([]byte, error) {
	m, err := withoutRevision(obj)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", k.GVK.Kind, err)
	}
	data, err := envelope.Encode(k.GVK, m)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", k.GVK.Kind, err)
	}
	return data, nil
}

// withoutRevision returns a shallow copy of obj, which may be shared and must
// not be written to, with the fields cleared that are not stored.
func withoutRevision(obj runtime.Object) (envelope.Marshaler, error) {
	value := reflect.ValueOf(obj)
	if value.Kind() != reflect.Pointer || value.IsNil() {
		return nil, fmt.Errorf("%T is not a pointer to an object", obj)
	}
	copied := reflect.New(value.Type().Elem())
	copied.Elem().Set(value.Elem())
	meta, ok := copied.Interface().(metav1.Object)
	if !ok {
		return nil, fmt.Errorf("%T has no metadata", obj)
	}
	meta.SetResourceVersion("")
	meta.SetSelfLink("")
	m, ok := copied.Interface().(envelope.Marshaler)
	if !ok {
		return nil, fmt.Errorf("%T has no protobuf form", obj)
	}
	return m, nil
}

// Decode returns the typed object of a stored one, with resourceVersion,
// apiVersion and kind set. The caller owns it.
func Decode(o *fsm.Object) (runtime.Object, error) { return decode(o, nil) }

// decode takes a pod's spec from specs, unless specs is nil.
func decode(o *fsm.Object, specs *sharedspec.Cache) (runtime.Object, error) {
	gvk, raw, err := Open(o.Data)
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", o.Key, err)
	}
	k := ByKind(gvk)
	if k == nil {
		return decodeCustom(o, gvk, raw)
	}
	obj := k.New()
	u, ok := obj.(unmarshaler)
	if !ok {
		return nil, fmt.Errorf("decode %s: %T has no protobuf form", o.Key, obj)
	}
	if pod, isPod := obj.(*corev1.Pod); isPod && specs != nil {
		err = specs.Unmarshal(raw, pod)
	} else {
		err = u.Unmarshal(raw)
	}
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", o.Key, err)
	}
	obj.(metav1.Object).SetResourceVersion(FormatRevision(o.Modified))
	if k.Restore != nil {
		k.Restore(obj)
	}
	return obj, nil
}

// FormatRevision returns a revision as a resourceVersion; 0 is none.
func FormatRevision(revision uint64) string {
	if revision == 0 {
		return ""
	}
	return strconv.FormatUint(revision, 10)
}

// Open returns the parts of a storage envelope. raw aliases data. It returns
// ErrEnvelope for anything else.
func Open(data []byte) (gvk schema.GroupVersionKind, raw []byte, err error) {
	return envelope.Open(data)
}

// HasOwners reports whether a stored object has owner references. It does not decode, so it is cheap
// enough for a scan of all objects.
func HasOwners(o *fsm.Object) (bool, error) {
	_, raw, err := Open(o.Data)
	if err != nil {
		return false, fmt.Errorf("%s: %w", o.Key, err)
	}
	metadata, err := envelope.Field(raw, objectMetadata)
	if err == nil {
		metadata, err = envelope.Field(metadata, metadataOwnerReferences)
	}
	if err != nil {
		return false, fmt.Errorf("%s: %w", o.Key, err)
	}
	return metadata != nil, nil
}

// SameLabels reports whether two stored objects have equal labels. It does not decode them.
func SameLabels(a, b *fsm.Object) (bool, error) {
	labelsOfA, err := encodedLabels(a)
	if err != nil {
		return false, err
	}
	labelsOfB, err := encodedLabels(b)
	return maps.Equal(labelsOfA, labelsOfB), err
}

// encodedLabels returns the entries of the map, whose order in the message is not defined.
func encodedLabels(o *fsm.Object) (map[string]bool, error) {
	_, raw, err := Open(o.Data)
	if err == nil {
		raw, err = envelope.Field(raw, objectMetadata)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", o.Key, err)
	}
	entries := map[string]bool{}
	for len(raw) > 0 {
		number, _, length := protowire.ConsumeField(raw)
		if length < 0 {
			return nil, fmt.Errorf("%s: %w", o.Key, protowire.ParseError(length))
		}
		if number == metadataLabels {
			entries[string(raw[:length])] = true
		}
		raw = raw[length:]
	}
	return entries, nil
}

// AppendItem appends the protobuf message of a stored object, with its
// resourceVersion, as an item of a protobuf list holds it. It does not decode:
// a protobuf reader merges the two occurrences of metadata.
func AppendItem(dst []byte, o *fsm.Object) ([]byte, error) {
	_, raw, err := Open(o.Data)
	if err != nil {
		return dst, fmt.Errorf("%s: %w", o.Key, err)
	}
	return append(append(dst, raw...), revisionMessage(o.Modified)...), nil
}

// AppendEnvelope appends the whole envelope of a stored object, with its resourceVersion: the protobuf
// response to a get, or the object of a watch event. It does not decode.
func AppendEnvelope(dst []byte, o *fsm.Object) ([]byte, error) {
	gvk, raw, err := Open(o.Data)
	if err != nil {
		return dst, fmt.Errorf("%s: %w", o.Key, err)
	}
	return envelope.Append(dst, gvk, raw, revisionMessage(o.Modified)), nil
}

// revisionMessage is the message {metadata: {resourceVersion: revision}}.
func revisionMessage(revision uint64) []byte {
	text := FormatRevision(revision)
	if text == "" {
		return nil
	}
	message := protowire.AppendTag(make([]byte, 0, 32), objectMetadata, protowire.BytesType)
	message = protowire.AppendVarint(message, uint64(1+protowire.SizeBytes(len(text))))
	message = protowire.AppendTag(message, metadataResourceVersion, protowire.BytesType)
	return protowire.AppendString(message, text)
}

// NodeOfPod reads spec.nodeName of a stored pod without decoding it. A malformed pod has no node.
func NodeOfPod(o *fsm.Object) string {
	const podSpec, specNodeName = 2, 10
	value, err := envelope.ObjectField(o.Data, podSpec, specNodeName)
	if err != nil {
		return ""
	}
	return string(value)
}

// ItemParts is what AppendItem appends, in two parts. The first aliases the object's bytes.
func ItemParts(o *fsm.Object) (stored, revision []byte, err error) {
	_, stored, err = Open(o.Data)
	return stored, revisionMessage(o.Modified), err
}
