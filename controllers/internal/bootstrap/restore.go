package bootstrap

import (
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// planRestoreConfirmation removes fsm.RestoreKey once `sheepctl cluster confirm-restore` has annotated
// kube-system or a Node. Earlier releases of sheepctl annotate only Nodes. A rehearsal keeps the key.
func planRestoreConfirmation(w *plan.World, p *plan.Plan) {
	restore := w.View.Get(fsm.RestoreKey)
	if restore == nil || w.View.IsRehearsal() {
		return
	}
	epoch := strconv.FormatUint(w.View.Epoch(), 10)
	confirms := func(m metav1.Object) bool { return m.GetAnnotations()[wire.AnnotationRestoreEpoch] == epoch }
	system := plan.Lookup[*corev1.Namespace](w, res.Namespaces, "", metav1.NamespaceSystem)
	if system != nil && confirms(system) || slices.ContainsFunc(w.AllNodes(), func(n *corev1.Node) bool { return confirms(n) }) {
		c := &plan.Change{Pre: []fsm.Precondition{{Key: restore.Key, UID: restore.UID, Revision: restore.Modified}}}
		p.Add(c.AddOp(fsm.Op{Verb: fsm.Delete, Key: restore.Key, UID: restore.UID}))
	}
}
