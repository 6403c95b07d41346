package resource

import (
	"fmt"
	"math"
	"time"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/fsm"
)

// defaultShares is nominalConcurrencyShares if it is not set.
const defaultShares = 30

// A PriorityLevelConfiguration selects one of the API server's four flows: see FlowOf.
var priorityLevelKind = define(
	Kind{
		GVK:      flowcontrolv1.SchemeGroupVersion.WithKind("PriorityLevelConfiguration"),
		Resource: "prioritylevelconfigurations", Singular: "prioritylevelconfiguration", UnconditionalUpdate: true,
	},
	func() *flowcontrolv1.PriorityLevelConfiguration { return &flowcontrolv1.PriorityLevelConfiguration{} },
	func() runtime.Object { return &flowcontrolv1.PriorityLevelConfigurationList{} },
	strategy[*flowcontrolv1.PriorityLevelConfiguration]{
		defaults: defaultPriorityLevel,
		create: func(l *flowcontrolv1.PriorityLevelConfiguration) {
			l.Status = flowcontrolv1.PriorityLevelConfigurationStatus{}
		},
		setStatus: func(dst, src *flowcontrolv1.PriorityLevelConfiguration) { dst.Status = src.Status },
		spec:      func(l *flowcontrolv1.PriorityLevelConfiguration) any { return &l.Spec },
		validate:  validatePriorityLevel,
		warnings: func(l *flowcontrolv1.PriorityLevelConfiguration) []string {
			if l.Spec.Limited == nil {
				return []string{fmt.Sprintf("spec.type: requests of this level join the flow %q, which has the highest weight; per-client limits still apply", flowOfLevel(l))}
			}
			return []string{fmt.Sprintf("spec.limited.nominalConcurrencyShares: requests of this level join the flow %q; the level has no concurrency limit of its own", flowOfLevel(l))}
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Type", "string", "Exempt or Limited."),
			table.Column("NominalConcurrencyShares", "string", "Selects the flow."),
			table.Column("Flow", "string", "The flow in which requests of this level queue."),
			table.AgeColumn,
		},
		row: func(l *flowcontrolv1.PriorityLevelConfiguration, now time.Time) []any {
			shares := table.None
			if l.Spec.Limited != nil {
				shares = fmt.Sprint(ptr.Deref(l.Spec.Limited.NominalConcurrencyShares, defaultShares))
			}
			return []any{l.Name, string(l.Spec.Type), shares, flowOfLevel(l), table.Age(l.CreationTimestamp, now)}
		},
	},
)

// standardLevels are the flows of the priority levels that every Kubernetes cluster has. An object
// of the same name overrides one.
var standardLevels = map[string]string{
	"exempt": "nodes", "system": "nodes", "node-high": "nodes", "leader-election": "nodes",
	"workload-high": "controllers", "workload-low": "controllers", "global-default": "people", "catch-all": "bulk",
}

// FlowOf names the flow in which the requests of a FlowSchema queue. It returns "" if the schema's
// priority level does not exist.
func FlowOf(d *Decoder, v *fsm.View, s *flowcontrolv1.FlowSchema) (string, error) {
	name := s.Spec.PriorityLevelConfiguration.Name
	level, found, err := Get[*flowcontrolv1.PriorityLevelConfiguration](d, v, priorityLevelKind.GroupResource(), "", name)
	if !found {
		return standardLevels[name], err
	}
	return flowOfLevel(level), nil
}

func flowOfLevel(l *flowcontrolv1.PriorityLevelConfiguration) string {
	if l.Spec.Limited == nil {
		return "nodes"
	}
	switch shares := ptr.Deref(l.Spec.Limited.NominalConcurrencyShares, defaultShares); {
	case shares >= defaultShares:
		return "controllers"
	case shares >= 10:
		return "people"
	}
	return "bulk"
}

func defaultPriorityLevel(l *flowcontrolv1.PriorityLevelConfiguration) {
	if e := l.Spec.Exempt; e != nil {
		defaults.Pointer(&e.NominalConcurrencyShares, 0)
		defaults.Pointer(&e.LendablePercent, 0)
	}
	if limited := l.Spec.Limited; limited != nil {
		defaults.Pointer(&limited.NominalConcurrencyShares, defaultShares)
		defaults.Pointer(&limited.LendablePercent, 0)
		if q := limited.LimitResponse.Queuing; q != nil {
			defaults.Value(&q.Queues, 64)
			defaults.Value(&q.HandSize, 8)
			defaults.Value(&q.QueueLengthLimit, 50)
		}
	}
}

func validatePriorityLevel(l *flowcontrolv1.PriorityLevelConfiguration) field.ErrorList {
	s, at := &l.Spec, specPath.Child("limited")
	errs := validate.OneOf(string(s.Type), []string{"Exempt", "Limited"}, specPath.Child("type"))
	between := func(n *int32, minimum, maximum int32, at *field.Path) {
		errs = append(errs, validate.Between(ptr.Deref(n, minimum), minimum, maximum, at)...)
	}
	if (s.Type == flowcontrolv1.PriorityLevelEnablementExempt) != (l.Name == flowcontrolv1.PriorityLevelConfigurationNameExempt) {
		errs = append(errs, field.Invalid(specPath.Child("type"), s.Type, `Exempt is the type of the level named "exempt", and of no other`))
	}
	if e := s.Exempt; e != nil {
		errs = append(errs, validate.UnionMember(s.Type, "Exempt", true, specPath.Child("exempt"))...)
		between(e.NominalConcurrencyShares, 0, math.MaxInt32, specPath.Child("exempt", "nominalConcurrencyShares"))
		between(e.LendablePercent, 0, 100, specPath.Child("exempt", "lendablePercent"))
	}
	if errs = append(errs, validate.UnionMember(s.Type, "Limited", s.Limited != nil, at)...); s.Limited == nil {
		return errs
	}
	between(s.Limited.NominalConcurrencyShares, 0, math.MaxInt32, at.Child("nominalConcurrencyShares"))
	between(s.Limited.LendablePercent, 0, 100, at.Child("lendablePercent"))
	between(s.Limited.BorrowingLimitPercent, 0, math.MaxInt32, at.Child("borrowingLimitPercent"))
	response, at := s.Limited.LimitResponse, at.Child("limitResponse")
	errs = append(errs, validate.OneOf(string(response.Type), []string{"Queue", "Reject"}, at.Child("type"))...)
	errs = append(errs, validate.UnionMember(response.Type, "Queue", response.Queuing != nil, at.Child("queuing"))...)
	if q := response.Queuing; q != nil {
		between(&q.Queues, 1, 10_000_000, at.Child("queuing", "queues"))
		between(&q.HandSize, 1, q.Queues, at.Child("queuing", "handSize"))
		between(&q.QueueLengthLimit, 1, math.MaxInt32, at.Child("queuing", "queueLengthLimit"))
	}
	return errs
}
