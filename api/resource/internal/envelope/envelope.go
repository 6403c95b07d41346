// Package envelope reads and writes the protobuf envelope of Kubernetes, in which objects are
// stored: a magic number and a runtime.Unknown with the apiVersion, the kind and the object's
// message. It also reads single fields of a message without decoding it.
package envelope

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// ErrMalformed is returned for bytes that are not an envelope.
var ErrMalformed = errors.New("malformed storage envelope")

// Prefix is the magic number that starts every envelope. It is read-only.
var Prefix = []byte("k8s\x00")

// Field numbers of runtime.Unknown and its TypeMeta.
const (
	unknownTypeMeta        = 1
	unknownRaw             = 2
	unknownContentEncoding = 3
	unknownContentType     = 4
	typeMetaAPIVersion     = 1
	typeMetaKind           = 2
)

// Marshaler is implemented by every generated protobuf type of Kubernetes.
type Marshaler interface {
	Size() int
	MarshalToSizedBuffer([]byte) (int, error)
}

// Encode returns the envelope of a message, in one buffer of the right size.
func Encode(gvk schema.GroupVersionKind, m Marshaler) ([]byte, error) {
	apiVersion, kind := gvk.ToAPIVersionAndKind()
	typeMeta := protowire.AppendTag(make([]byte, 0, 128), typeMetaAPIVersion, protowire.BytesType)
	typeMeta = protowire.AppendString(typeMeta, apiVersion)
	typeMeta = protowire.AppendTag(typeMeta, typeMetaKind, protowire.BytesType)
	typeMeta = protowire.AppendString(typeMeta, kind)

	size := m.Size()
	data := make([]byte, 0, len(Prefix)+len(typeMeta)+size+16)
	data = append(data, Prefix...)
	data = protowire.AppendTag(data, unknownTypeMeta, protowire.BytesType)
	data = protowire.AppendBytes(data, typeMeta)
	data = protowire.AppendTag(data, unknownRaw, protowire.BytesType)
	data = protowire.AppendVarint(data, uint64(size))
	start := len(data)
	data = data[:start+size]
	n, err := m.MarshalToSizedBuffer(data[start:])
	if err != nil {
		return nil, err
	}
	if n != size {
		return nil, fmt.Errorf("wrote %d of %d bytes", n, size)
	}
	return data, nil
}

// maxFraming is enough bytes for the prefix, the tags and the lengths of an envelope.
const maxFraming = 20

// Append appends the envelope of the message that consists of raw and suffix.
func Append(dst []byte, gvk schema.GroupVersionKind, raw, suffix []byte) []byte {
	apiVersion, kind := gvk.ToAPIVersionAndKind()
	dst = slices.Grow(dst, maxFraming+len(apiVersion)+len(kind)+len(raw)+len(suffix))
	dst = append(dst, Prefix...)
	dst = protowire.AppendTag(dst, unknownTypeMeta, protowire.BytesType)
	dst = protowire.AppendVarint(dst, uint64(2+protowire.SizeBytes(len(apiVersion))+protowire.SizeBytes(len(kind))))
	dst = protowire.AppendTag(dst, typeMetaAPIVersion, protowire.BytesType)
	dst = protowire.AppendString(dst, apiVersion)
	dst = protowire.AppendTag(dst, typeMetaKind, protowire.BytesType)
	dst = protowire.AppendString(dst, kind)
	dst = protowire.AppendTag(dst, unknownRaw, protowire.BytesType)
	dst = protowire.AppendVarint(dst, uint64(len(raw)+len(suffix)))
	dst = append(dst, raw...)
	return append(dst, suffix...)
}

// Open returns the parts of an envelope. raw aliases data. It returns ErrMalformed for
// anything else.
func Open(data []byte) (gvk schema.GroupVersionKind, raw []byte, err error) {
	rest, ok := bytes.CutPrefix(data, Prefix)
	if !ok {
		return gvk, nil, fmt.Errorf("%w: no prefix", ErrMalformed)
	}
	var apiVersion, kind string
	err = EachField(rest, func(number protowire.Number, value []byte) error {
		switch number {
		case unknownTypeMeta:
			return EachField(value, func(number protowire.Number, value []byte) error {
				switch number {
				case typeMetaAPIVersion:
					apiVersion = string(value)
				case typeMetaKind:
					kind = string(value)
				}
				return nil
			})
		case unknownRaw:
			raw = value
		case unknownContentEncoding, unknownContentType:
			if len(value) > 0 {
				return fmt.Errorf("%w: content type %q", ErrMalformed, value)
			}
		}
		return nil
	})
	if err != nil {
		return gvk, nil, err
	}
	if apiVersion == "" || kind == "" {
		return gvk, nil, fmt.Errorf("%w: no apiVersion and kind", ErrMalformed)
	}
	gv, err := schema.ParseGroupVersion(apiVersion)
	if err != nil {
		return gvk, nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	return gv.WithKind(kind), raw, nil
}

// ObjectField returns the field at a path in the object of an envelope, or nil. It reads nothing
// else, so it does not check the envelope as Open does.
func ObjectField(data []byte, path ...protowire.Number) ([]byte, error) {
	value, err := Field(bytes.TrimPrefix(data, Prefix), unknownRaw)
	for i := 0; i < len(path) && err == nil; i++ {
		value, err = Field(value, path[i])
	}
	return value, err
}
