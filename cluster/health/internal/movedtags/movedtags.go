// Package movedtags finds the moves of imported tags in the changes of the store, for the findings and the history.
package movedtags

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/resource/importlist"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

// HasTags reports whether an object holds imported tags, and those of which namespace. That is "" for an administrator's.
func HasTags(key fsm.Key) (namespace string, has bool) {
	if key.Resource == imported.Resource {
		return key.Name, true
	}
	return "", key == importlist.RecordKey
}

// Between returns the moves between two versions of an object that HasTags. before may be nil.
func Between(before, after *fsm.Object) ([]imported.Move, error) {
	if before == nil {
		return nil, nil
	}
	if after.Key.Resource == imported.Resource {
		return imported.CatalogMoves(before.Data, after.Data)
	}
	earlier, err := recordIn(before)
	if err != nil {
		return nil, err
	}
	record, err := recordIn(after)
	return imported.RecordMoves(earlier, record), err
}

func recordIn(o *fsm.Object) (string, error) {
	obj, err := resource.Decode(o)
	if err != nil {
		return "", err
	}
	return obj.(*corev1.ConfigMap).Data[wire.ImportRecordKey], nil
}
