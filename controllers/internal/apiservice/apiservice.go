// Package apiservice keeps the Available condition of APIServices, and a local APIService for each
// group version that the cluster serves itself.
package apiservice

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/apis/apiregistration/v1/helper"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

const (
	// labelAutoManaged marks the APIServices that stand for the cluster's own group versions.
	labelAutoManaged = "kube-aggregator.kubernetes.io/automanaged"
	// messageInterval is how often a condition is rewritten if only its message has changed. A
	// message can contain a time or a port, and every write causes a probe.
	messageInterval = 10 * time.Second
)

// Prober probes the extension API servers.
type Prober interface {
	// Availability returns the latest results without blocking.
	Availability() probeResults
}

// probeResults has the Available condition of each APIService that was probed.
type probeResults = map[types.UID]apiregistrationv1.APIServiceCondition

// controller holds the state of one term.
type controller struct {
	prober   Prober    // may be nil
	reworded time.Time // when a message alone was last rewritten; see messageInterval
}

// Controller returns the APIService controller. Without a prober it does nothing.
func Controller(c *config.Config, prober Prober) plan.Controller {
	st := &controller{prober: prober}
	return plan.Controller{
		Name:          "api services",
		Period:        c.NamespacePeriod,
		Kinds:         []string{res.APIServices, res.CRDs},
		SkipAdmission: true,
		Poll:          st.poll,
		Gather:        st.gather,
		Plan:          st.plan,
	}
}

func (st *controller) gather(_ context.Context, w *plan.World) {
	if st.prober != nil {
		w.Gathered = st.prober.Availability()
	}
}

func (st *controller) poll() string {
	if st.prober == nil {
		return ""
	}
	return fmt.Sprint(st.prober.Availability())
}

// plan writes the Available conditions, and keeps a local APIService for each group
// version that the cluster serves itself.
func (st *controller) plan(w *plan.World) (*plan.Plan, error) {
	p, availability := &plan.Plan{}, plan.GatheredAs[probeResults](w)
	if availability == nil {
		return p, nil
	}
	services, err := plan.List[*apiregistrationv1.APIService](w, res.APIServices, "")
	if err != nil {
		return nil, err
	}
	local := localAPIServices(w)
	rewords := w.Now.Sub(st.reworded).Abs() >= messageInterval
	for _, s := range services {
		wanted, known := availability[s.UID]
		if s.Spec.Service == nil {
			gv := schema.GroupVersion{Group: s.Spec.Group, Version: s.Spec.Version}
			wanted, known = localCondition(local[s.Name] != nil || resource.IsMetricsAPI(gv)), true
		}
		switch old := helper.GetAPIServiceConditionByType(s, apiregistrationv1.Available); {
		case s.Spec.Service == nil && local[s.Name] == nil && s.Labels[labelAutoManaged] != "":
			p.Add((&plan.Change{}).Delete(s, w.Now))
		case !known:
		case old == nil || old.Status != wanted.Status || old.Reason != wanted.Reason:
			p.Add((&plan.Change{}).Update(s, withAvailability(w, s, wanted)))
		case old.Message != wanted.Message && rewords:
			st.reworded = w.Now
			p.Add((&plan.Change{}).Update(s, withAvailability(w, s, wanted)))
		}
		delete(local, s.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(local)) {
		w.PrepareForCreate(local[name])
		p.Add((&plan.Change{}).Create(withAvailability(w, local[name], localCondition(true))))
	}
	return p, nil
}

func withAvailability(w *plan.World, s *apiregistrationv1.APIService, c apiregistrationv1.APIServiceCondition) *apiregistrationv1.APIService {
	s, c.LastTransitionTime = s.DeepCopy(), w.Timestamp()
	helper.SetAPIServiceCondition(s, c)
	return s
}

func localCondition(served bool) apiregistrationv1.APIServiceCondition {
	c := apiregistrationv1.APIServiceCondition{Type: apiregistrationv1.Available, Status: apiregistrationv1.ConditionTrue, Reason: "Local", Message: "served by the cluster itself"}
	if !served {
		c.Message = "has no Service, so it is served only if a CRD defines it"
	}
	return c
}

// localAPIServices returns the wanted ones by name. Resource metrics get none: charts create it.
func localAPIServices(w *plan.World) map[string]*apiregistrationv1.APIService {
	all := map[string]*apiregistrationv1.APIService{}
	add := func(gv schema.GroupVersion, priority int32) {
		name := gv.Version + "." + gv.Group
		all[name] = &apiregistrationv1.APIService{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{labelAutoManaged: "true"}},
			Spec:       apiregistrationv1.APIServiceSpec{Group: gv.Group, Version: gv.Version, GroupPriorityMinimum: priority, VersionPriority: 100},
		}
	}
	const builtIn, custom = 18000, 1000
	add(authenticationv1.SchemeGroupVersion, builtIn)
	add(authorizationv1.SchemeGroupVersion, builtIn)
	for _, k := range w.Decoder.Kinds(w.View).Served() {
		if k.Definition != nil {
			add(k.GVK.GroupVersion(), custom)
		} else if k.GVK.Group != resource.NodeMetrics.GVK.Group {
			add(k.GVK.GroupVersion(), builtIn)
		}
	}
	return all
}
