package api

import (
	"bytes"
	"encoding/json"
	"net/url"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource"
)

// encoding is all that decides the bytes of an object in a response, besides the object and its
// kind. It is comparable, so that requests can share those bytes.
type encoding struct {
	media  mediaType
	pretty bool
	// item: it is an item or row of a list. In plain JSON, an item is the same as a whole object.
	item bool

	// For tables.
	include   metav1.IncludeObjectPolicy
	noColumns bool
}

// encodingOf reads the query. The error is the client's.
func encodingOf(media mediaType, query url.Values) (e encoding, err error) {
	e = encoding{media: media, pretty: media.form == formJSON && isPretty(query)}
	if media.shape == shapeTable {
		e.include, err = includeObject(query)
	}
	return e, err
}

func (e encoding) formatted() bool { return e.pretty || e.media.form == formYAML }

func (e encoding) isPlainObject() bool {
	return e.media == mediaType{form: formJSON, shape: shapeObject} && !e.pretty
}

// layout is that of a list as text.
func (e encoding) layout() listLayout {
	switch {
	case e.media.form == formYAML:
		return yamlList
	case e.pretty:
		return prettyList
	}
	return plainList
}

// encodeAs encodes an object of the kind, which is only read. JSON has no final newline.
func encodeAs(e encoding, kind *resource.Kind, obj runtime.Object, now func() time.Time) (data []byte, err error) {
	if e.item {
		return encodeItem(e, kind, obj, now)
	}
	gvk := kind.GVK
	switch e.media.shape {
	case shapeTable:
		table, err := tableOf(kind, e.include, obj, now)
		if err != nil {
			return nil, err
		}
		if e.noColumns {
			table.ColumnDefinitions = nil
		}
		obj = table
	case shapeMeta:
		if obj, err = partialMetadata(obj); err != nil {
			return nil, err
		}
	}
	if e.media.shape != shapeObject {
		gvk = e.media.gvk()
		obj.GetObjectKind().SetGroupVersionKind(gvk)
	}
	if e.media.form != formJSON {
		return encodeObject(e.media.form, gvk, obj)
	}
	if data, err = encodeJSON(gvk, obj); err == nil && e.pretty {
		data = indent(data)
	}
	return data, err
}

// encodeItem is encodeAs for all items of lists but objects in protobuf, which need no decoding.
func encodeItem(e encoding, kind *resource.Kind, obj runtime.Object, now func() time.Time) (data []byte, err error) {
	switch e.media.shape {
	case shapeTable:
		var row metav1.TableRow
		if row, err = rowOf(kind, e.include, obj, now); err == nil {
			data, err = json.Marshal(row)
		}
	case shapeMetaList:
		var partial *metav1.PartialObjectMetadata
		if partial, err = partialMetadata(obj); err != nil {
			return nil, err
		}
		if e.media.form == formProtobuf {
			return partial.Marshal()
		}
		data, err = json.Marshal(partial)
	default:
		data, err = encodeJSON(kind.GVK, obj)
	}
	if err != nil || !e.formatted() {
		return data, err
	}
	return e.layout().item(e.itemFields(kind, data))
}

// itemFields is an item's JSON without the opening brace. As in Kubernetes, a built-in object also
// loses its kind, which the list names; its metadata always comes next.
func (e encoding) itemFields(kind *resource.Kind, data []byte) []byte {
	if e.media.shape == shapeObject && kind.Definition == nil {
		return data[bytes.Index(data, []byte(`"metadata":`)):]
	}
	return data[1:]
}
