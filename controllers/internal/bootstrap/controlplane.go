package bootstrap

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// markNewCluster adds to the command that creates kube-system the record that the cluster labels its servers' nodes.
func markNewCluster(w *plan.World, c *plan.Change) {
	if key := resource.ControlPlaneLabelKey; w.View.Get(key) == nil {
		c.AddOp(fsm.Op{Verb: fsm.Create, Key: key, UID: string(resource.NewUID(w.Rand)), Data: []byte("since the cluster began")})
	}
}

// serverNames are the names of the members.
type serverNames []string

// RoleController returns the controller of wire.LabelControlPlane. servers may be nil.
func RoleController(c *config.Config, servers func() []wire.Server) plan.Controller {
	names := func() (all serverNames) {
		if servers != nil {
			for _, s := range servers() {
				all = append(all, s.Name)
			}
		}
		return all
	}
	return plan.Controller{
		Name:   "node roles",
		Period: c.NamespacePeriod,
		Kinds:  []string{res.Nodes},
		Kicks:  func(e fsm.Event) bool { return e.Prev == nil }, // a new Node
		Poll:   func() string { return fmt.Sprint(names()) },
		Gather: func(_ context.Context, w *plan.World) { w.Gathered = names() },
		Plan:   planRoles,
	}
}

// planRoles labels each node that has a server's name, once, and removes that label when the server has left.
// A node can change its addresses at any time, but it needs a join token for another name.
func planRoles(w *plan.World) (*plan.Plan, error) {
	p, servers := &plan.Plan{}, plan.GatheredAs[serverNames](w)
	if len(servers) == 0 || w.View.Get(resource.ControlPlaneLabelKey) == nil {
		return p, nil
	}
	for node := range plan.Each[*corev1.Node](w, p, res.Nodes) {
		hasServer := slices.Contains(servers, node.Name)
		given := metav1.HasAnnotation(node.ObjectMeta, wire.AnnotationControlPlane)
		if hasServer == given {
			continue // what a user has done to the label stays
		}
		updated := node.DeepCopy()
		if hasServer {
			metav1.SetMetaDataAnnotation(&updated.ObjectMeta, wire.AnnotationControlPlane, "true")
			metav1.SetMetaDataLabel(&updated.ObjectMeta, wire.LabelControlPlane, node.Labels[wire.LabelControlPlane])
		} else {
			delete(updated.Annotations, wire.AnnotationControlPlane)
			delete(updated.Labels, wire.LabelControlPlane)
		}
		p.Add((&plan.Change{}).Update(node, updated))
	}
	return p, w.Err
}
