package resource

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/fsm"
)

// DeleteEndpointsWith returns what the command that removes an object must also do: the Endpoints of a Service go
// with it, whoever has written them. No later command could tell them from Endpoints that never had a Service, or
// from those of the next Service with that name.
func DeleteEndpointsWith(d *Decoder, v *fsm.View, removed fsm.Key, now time.Time) (fsm.Command, error) {
	if removed.Resource != "services" {
		return fsm.Command{}, nil
	}
	key := fsm.Key{Resource: "endpoints", Namespace: removed.Namespace, Name: removed.Name}
	stored := v.Get(key)
	if stored == nil {
		return fsm.Command{Pre: []fsm.Precondition{{Key: key, Absent: true}}}, nil
	}
	endpoints, err := decodeAs[*corev1.Endpoints](d, stored)
	if err != nil || stored.Deleting {
		return fsm.Command{}, err
	}
	op := DeleteOp(stored)
	if len(endpoints.Finalizers) > 0 {
		endpoints = endpoints.DeepCopy()
		SetDeleted(endpoints, now, 0)
		op, err = UpdateOp(endpoints)
	}
	unchanged := fsm.Precondition{Key: key, UID: stored.UID, Revision: stored.Modified}
	return fsm.Command{Pre: []fsm.Precondition{unchanged}, Ops: []fsm.Op{op}}, err
}
