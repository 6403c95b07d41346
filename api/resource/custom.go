package resource

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	kjson "sigs.k8s.io/json"

	"github.com/shepherd-project/shepherd/api/resource/internal/envelope"
	"github.com/shepherd-project/shepherd/fsm"
)

// Custom is an object of a kind that a CRD defines. Make one with Kind.New or Decode.
//
// It is stored in the same envelope as built-in objects, with protobuf metadata in the same field
// and the content as JSON. So code that needs only metadata, such as the garbage collector, needs
// neither the CRD nor its conversion webhook.
type Custom struct {
	metav1.TypeMeta
	metav1.ObjectMeta
	// Content is every top-level field but apiVersion, kind and metadata.
	Content map[string]any

	kind     *Kind  // nil if it was decoded without its CRD
	resource string // the plural, if kind is nil
}

// customContent is the stored field of Content. No built-in kind has a field of that number.
const customContent = 1000

// DeepCopyObject implements runtime.Object.
func (c *Custom) DeepCopyObject() runtime.Object {
	out := *c
	c.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	out.Content = runtime.DeepCopyJSON(c.Content)
	return &out
}

// MarshalJSON implements json.Marshaler. Like built-in objects, it begins with the kind.
func (c *Custom) MarshalJSON() ([]byte, error) {
	head, err := json.Marshal(&metav1.PartialObjectMetadata{TypeMeta: c.TypeMeta, ObjectMeta: c.ObjectMeta})
	if err != nil || len(c.Content) == 0 {
		return head, err
	}
	content, err := json.Marshal(c.Content)
	if err != nil {
		return nil, err
	}
	head[len(head)-1] = ','
	return append(head, content[1:]...), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (c *Custom) UnmarshalJSON(data []byte) error {
	_, err := c.unmarshal(data)
	return err
}

// UnmarshalStrict also prunes by the schema. It returns the duplicate and the unknown fields.
func (c *Custom) UnmarshalStrict(data []byte) (strict []error, err error) {
	if strict, err = c.unmarshal(data); err != nil || c.kind == nil || c.kind.Codec == nil {
		return strict, err
	}
	unknown, err := c.kind.Codec.Prune(c)
	for _, path := range unknown {
		strict = append(strict, fmt.Errorf("unknown field %q", path))
	}
	return strict, err
}

func (c *Custom) unmarshal(data []byte) (strict []error, err error) {
	var all map[string]any
	if strict, err = kjson.UnmarshalStrict(data, &all, kjson.DisallowDuplicateFields); err != nil {
		return nil, err
	}
	unknown, err := c.setFields(all)
	return append(strict, unknown...), err
}

// setFields replaces all fields of the object. It returns the unknown fields of the metadata.
func (c *Custom) setFields(all map[string]any) (unknown []error, err error) {
	data, err := json.Marshal(struct {
		APIVersion any `json:"apiVersion"`
		Kind       any `json:"kind"`
		Metadata   any `json:"metadata"`
	}{all["apiVersion"], all["kind"], all["metadata"]})
	if err != nil {
		return nil, err
	}
	head := metav1.PartialObjectMetadata{TypeMeta: c.TypeMeta}
	if err := WeighJSON(data, &head); err != nil {
		return nil, err
	}
	if unknown, err = kjson.UnmarshalStrict(data, &head, kjson.DisallowUnknownFields); err != nil {
		return nil, err
	}
	c.TypeMeta, c.ObjectMeta, c.Content = head.TypeMeta, head.ObjectMeta, make(map[string]any, len(all))
	for name, value := range all {
		if name != "apiVersion" && name != "kind" && name != "metadata" {
			c.Content[name] = value
		}
	}
	return unknown, nil
}

// SetFields replaces the object by an unstructured one. They share the content.
func (c *Custom) SetFields(all map[string]any) error {
	_, err := c.setFields(all)
	return err
}

// Fields returns the object in unstructured form. They share the content.
func (c *Custom) Fields() (map[string]any, error) {
	all, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&metav1.PartialObjectMetadata{TypeMeta: c.TypeMeta, ObjectMeta: c.ObjectMeta})
	if err != nil {
		return nil, err
	}
	maps.Copy(all, c.Content)
	return all, nil
}

// Envelope returns the storage bytes of the object in the version that it has.
func (c *Custom) Envelope() ([]byte, error) {
	m := c.ObjectMeta
	m.ResourceVersion, m.SelfLink = "", ""
	metadata, err := m.Marshal()
	if err != nil {
		return nil, err
	}
	content := []byte("{}")
	if len(c.Content) > 0 {
		if content, err = json.Marshal(c.Content); err != nil {
			return nil, err
		}
	}
	raw := make([]byte, 0, len(metadata)+len(content)+16)
	raw = protowire.AppendBytes(protowire.AppendTag(raw, objectMetadata, protowire.BytesType), metadata)
	raw = protowire.AppendBytes(protowire.AppendTag(raw, customContent, protowire.BytesType), content)
	encoded, err := (&runtime.Unknown{TypeMeta: runtime.TypeMeta{APIVersion: c.APIVersion, Kind: c.Kind}, Raw: raw}).Marshal()
	return slices.Concat(envelope.Prefix, encoded), err
}

// encode converts to the storage version. An object that was decoded without its CRD stays in
// the version that it was stored in.
func (c *Custom) encode() ([]byte, error) {
	if k := c.kind; k != nil && k.Codec != nil {
		return k.Definition.Storage.Codec.Store(c)
	}
	return c.Envelope()
}

// IsCustom reports whether a stored object is a custom one.
func IsCustom(o *fsm.Object) bool { return CustomContent(o) != nil }

// CustomContent returns the JSON of a stored custom object without its metadata, or nil for any
// other object. It aliases the object's bytes.
func CustomContent(o *fsm.Object) []byte {
	_, raw, err := Open(o.Data)
	if err == nil {
		raw, err = envelope.Field(raw, customContent)
	}
	if err != nil {
		return nil
	}
	return raw
}

func decodeCustom(o *fsm.Object, gvk schema.GroupVersionKind, raw []byte) (runtime.Object, error) {
	content, err := envelope.Field(raw, customContent)
	if err != nil || content == nil {
		return nil, fmt.Errorf("decode %s: %w: %s", o.Key, ErrUnknownKind, gvk)
	}
	c := &Custom{}
	c.resource, _, _ = strings.Cut(o.Key.Resource, ".")
	metadata, err := envelope.Field(raw, objectMetadata)
	if err == nil {
		err = c.ObjectMeta.Unmarshal(metadata)
	}
	if err == nil {
		err = kjson.UnmarshalCaseSensitivePreserveInts(content, &c.Content)
	}
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", o.Key, err)
	}
	c.SetGroupVersionKind(gvk)
	c.ResourceVersion = FormatRevision(o.Modified)
	return c, nil
}

// resolveKind returns the object's kind. Without the CRD, it derives a minimal kind from the object.
func (c *Custom) resolveKind() *Kind {
	if c.kind != nil || c.resource == "" {
		return c.kind
	}
	return customKind(Kind{GVK: c.GroupVersionKind(), Resource: c.resource, Namespaced: c.Namespace != ""}, nil)
}
