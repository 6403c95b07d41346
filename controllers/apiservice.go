package controllers

import (
	"context"
	"fmt"
	"maps"
	"net/url"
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
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	resAPIServices = "apiservices.apiregistration.k8s.io"
	// labelAutoManaged marks the APIServices that stand for the cluster's own group versions.
	labelAutoManaged = "kube-aggregator.kubernetes.io/automanaged"
	// messageInterval is how often a condition is rewritten if only its message has changed. A
	// message can contain a time or a port, and every write causes a probe.
	messageInterval = 10 * time.Second
)

// Aggregator reaches the extension API servers. api.Server has one.
type Aggregator interface {
	// Availability returns the result of the latest probes by APIService. It does not block.
	Availability() map[types.UID]apiregistrationv1.APIServiceCondition
	// EmptyNamespace starts to delete what extensions have in a namespace, and says what is still
	// awaited. It does not block.
	EmptyNamespace(name string, uid types.UID) (waiting []string)
	// Get decodes the JSON at a path below a group version.
	Get(ctx context.Context, gv schema.GroupVersion, path string, query url.Values, into any) error
}

// availabilityProber probes the extension API servers.
type availabilityProber interface {
	// Availability returns the latest results without blocking.
	Availability() probeResults
}

// probeResults has the Available condition of each APIService that was probed.
type probeResults = map[types.UID]apiregistrationv1.APIServiceCondition

// apiServiceState is the controller's state during one term.
type apiServiceState struct {
	prober   availabilityProber // may be nil
	reworded time.Time          // when a message alone was last rewritten; see messageInterval
}

func (st *apiServiceState) gather(_ context.Context, w *world) {
	if st.prober != nil {
		w.gathered = st.prober.Availability()
	}
}

func (st *apiServiceState) poll() string {
	if st.prober == nil {
		return ""
	}
	return fmt.Sprint(st.prober.Availability())
}

// apiServiceController returns the APIService controller. Without a prober it does nothing.
func apiServiceController(c *Config, prober availabilityProber) controller {
	st := &apiServiceState{prober: prober}
	return controller{
		name:   "api services",
		period: c.NamespacePeriod,
		kinds:  []string{resAPIServices, resDefinitions, fsm.ReservationResource},
		kicks:  kicksOnLevel,
		exempt: true,
		poll:   st.poll,
		gather: st.gather,
		plan:   st.plan,
	}
}

// plan writes the Available conditions, and keeps a local APIService for each group
// version that the cluster serves itself.
func (st *apiServiceState) plan(w *world) (*plan, error) {
	p, availability := &plan{}, gatheredAs[probeResults](w)
	if availability == nil || w.view.Level() < fsm.LevelExtensions {
		return p, nil
	}
	services, err := list[*apiregistrationv1.APIService](w, resAPIServices, "")
	if err != nil {
		return nil, err
	}
	local := w.localAPIServices()
	rewords := w.now.Sub(st.reworded).Abs() >= messageInterval
	for _, s := range services {
		wanted, known := availability[s.UID]
		if s.Spec.Service == nil {
			gv := schema.GroupVersion{Group: s.Spec.Group, Version: s.Spec.Version}
			wanted, known = localCondition(local[s.Name] != nil || gv == resource.NodeMetrics.GVK.GroupVersion()), true
		}
		switch old := helper.GetAPIServiceConditionByType(s, apiregistrationv1.Available); {
		case s.Spec.Service == nil && local[s.Name] == nil && s.Labels[labelAutoManaged] != "":
			p.add((&change{}).delete(s, w.now))
		case !known:
		case old == nil || old.Status != wanted.Status || old.Reason != wanted.Reason:
			p.add((&change{}).update(s, w.withAvailability(s, wanted)))
		case old.Message != wanted.Message && rewords:
			st.reworded = w.now
			p.add((&change{}).update(s, w.withAvailability(s, wanted)))
		}
		delete(local, s.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(local)) {
		w.born(local[name])
		p.add((&change{}).create(w.withAvailability(local[name], localCondition(true))))
	}
	return p, nil
}

func (w *world) withAvailability(s *apiregistrationv1.APIService, c apiregistrationv1.APIServiceCondition) *apiregistrationv1.APIService {
	s, c.LastTransitionTime = s.DeepCopy(), w.stamp()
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
func (w *world) localAPIServices() map[string]*apiregistrationv1.APIService {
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
	for _, k := range w.decoder.Kinds(w.view).Served() {
		if k.Definition != nil {
			add(k.GVK.GroupVersion(), custom)
		} else if k.GVK.Group != resource.NodeMetrics.GVK.Group {
			add(k.GVK.GroupVersion(), builtIn)
		}
	}
	return all
}

// kicksOnLevel lets every change kick but those of reservations other than the command level.
func kicksOnLevel(e fsm.Event) bool {
	return e.Object.Key.Resource != fsm.ReservationResource || e.Object.Key == fsm.LevelKey
}
