package storage

import (
	"reflect"
	"testing"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

func TestLibraryKeepsItsHandle(t *testing.T) {
	t.Parallel()
	if field, ok := reflect.TypeFor[raftboltdb.BoltStore]().FieldByName("conn"); !ok || field.Type != reflect.TypeFor[*bbolt.DB]() {
		t.Errorf("the field conn has the type %v", field.Type)
	}
}
