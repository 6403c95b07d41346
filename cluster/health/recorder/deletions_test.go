package recorder

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestEarlyErasureIsInTheHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t, newServer(), "a")
		keep := func(name string, age time.Duration) *corev1.PersistentVolume {
			v := &corev1.PersistentVolume{ObjectMeta: metaOf("", name)}
			v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: name, UID: "gone"}
			v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
			since := metav1.NewTime(time.Now().Add(-age))
			v.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, Reason: deletedvolume.Reason, LastPhaseTransitionTime: &since}
			m.send(t, "", http.MethodPost, v)
			return v
		}
		for name, query := range map[string]string{"large": deletedvolume.ParamForSpace + "=true", "empty": ""} {
			v := keep(name, time.Hour)
			ctx := WithUser(t.Context(), &wire.Request{Method: http.MethodDelete, RawQuery: query, User: "system:node:w1", Node: "w1"})
			op := fsm.Op{Verb: fsm.Delete, Key: fsm.Key{Resource: "persistentvolumes", Name: name}, UID: string(v.UID)}
			cmd, unnoted := m.recorder.NoteChanges(ctx, fsm.Command{Ops: []fsm.Op{op}})
			if err := errors.Join(unnoted, m.recorder.propose(ctx, cmd)); err != nil {
				t.Fatal(err)
			}
		}
		m.send(t, "", http.MethodDelete, keep("expired", deletedvolume.Retention))
		m.send(t, "", http.MethodDelete, keep("surplus", time.Hour))
		m.wantEvents(t, tenant("shop"), history.Deletion,
			"pvc/shop/large: its kept volume large was erased early, because the disk of node w1 needed the space; by ",
			"pvc/shop/surplus: its kept volume surplus was given up before its time; by ")
		m.wantEvents(t, tenant("other"), history.Deletion)
	})
}
