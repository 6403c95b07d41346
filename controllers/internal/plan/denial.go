package plan

import (
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// denial is an error of admission: the owner has to wait, and nothing is wrong with the controller.
type denial struct{ error }

// IsDenial reports whether an error came from World.Denied.
func IsDenial(err error) bool { return errors.As(err, &denial{}) }

// Deny records that admission has rejected the write of a key.
func (w *World) Deny(key fsm.Key, err error) {
	if w.Denials == nil {
		w.Denials = map[fsm.Key]error{}
	}
	w.Denials[key] = wire.WithCause(denial{err}, wire.CauseOf(err))
}

// Denied returns why admission has rejected a write of this object in an earlier plan, or nil.
func (w *World) Denied(obj Object) error {
	if len(w.Denials) == 0 {
		return nil
	}
	if pod, ok := obj.(*corev1.Pod); ok && w.Denials[SiblingsKey(pod)] != nil {
		return w.Denials[SiblingsKey(pod)]
	}
	return w.Denials[KeyOf(obj)]
}

// SiblingsKey is a key that stands for all new pods of the pod's controller.
func SiblingsKey(pod *corev1.Pod) fsm.Key {
	key := KeyOf(pod)
	if ref := ControllerOf(pod); ref != nil {
		key.Name = "owner/" + string(ref.UID)
	}
	return key
}
