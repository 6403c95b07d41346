// Package importlist reads the imported images of both kinds from the store; see imported.All.
package importlist

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

// RecordKey is that of the ConfigMap with an administrator's imports.
var RecordKey = fsm.Key{Resource: "configmaps", Namespace: wire.ImportRecordNamespace, Name: wire.ImportRecordName}

// Read returns all imports, also those of deleted namespaces.
func Read(view *fsm.View) ([]imported.Import, error) {
	record, recordErr := readRecord(view)
	catalogs, err := Catalogs(view)
	return imported.All(record, catalogs), errors.Join(recordErr, err)
}

// OfAdministrators is Read without the namespaces' imports.
func OfAdministrators(view *fsm.View) ([]imported.Import, error) {
	record, err := readRecord(view)
	return imported.All(record, nil), err
}

func readRecord(view *fsm.View) (string, error) {
	o := view.Get(RecordKey)
	if o == nil {
		return "", nil
	}
	obj, err := resource.Decode(o)
	if err != nil {
		return "", err
	}
	return obj.(*corev1.ConfigMap).Data[wire.ImportRecordKey], nil
}

// Catalogs returns the stored catalogs by namespace.
func Catalogs(view *fsm.View) (map[string]imported.Catalog, error) {
	catalogs := map[string]imported.Catalog{}
	for o := range view.List(imported.Resource, "") {
		catalog, err := imported.DecodeCatalog(o.Data)
		if err != nil {
			return nil, fmt.Errorf("namespace %s: %w", o.Key.Name, err)
		}
		catalogs[o.Key.Name] = catalog
	}
	return catalogs, nil
}

// Version changes whenever the result of Read does. It is zero if the store has no record of imports.
type Version struct {
	newest  uint64
	objects int
}

// VersionOf decodes nothing.
func VersionOf(view *fsm.View) (v Version) {
	if o := view.Get(RecordKey); o != nil {
		v = Version{newest: o.Modified, objects: 1}
	}
	for o := range view.List(imported.Resource, "") {
		v.newest = max(v.newest, o.Modified)
		v.objects++
	}
	return v
}
