package resource

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// eventV1Kind serves the core events as events.k8s.io/v1, which has other names for the same fields
// and stricter validation.
var eventV1Kind = define(
	Kind{
		GVK: eventsv1.SchemeGroupVersion.WithKind("Event"), Resource: "events", Singular: "event",
		ShortNames: []string{"ev"}, Namespaced: true, UnconditionalUpdate: true, CreateOnUpdate: true,
		alternate: &alternateVersion{
			storage:     eventKind,
			fromStorage: func(stored runtime.Object) runtime.Object { return toEventV1(stored.(*corev1.Event)) },
			toStorage:   func(converted runtime.Object) runtime.Object { return toCoreEvent(converted.(*eventsv1.Event)) },
		},
	},
	func() *eventsv1.Event { return &eventsv1.Event{} },
	func() runtime.Object { return &eventsv1.EventList{} },
	strategy[*eventsv1.Event]{
		name:     apivalidation.NameIsDNSSubdomain,
		validate: validateEventV1,
		validateUpdate: func(new, old *eventsv1.Event) field.ErrorList {
			return withEventV1FieldNames(validateEventUpdate(toCoreEvent(new), toCoreEvent(old)))
		},
		fields: func(e *eventsv1.Event) fields.Set {
			return fields.Set{
				"regarding.kind":            e.Regarding.Kind,
				"regarding.namespace":       e.Regarding.Namespace,
				"regarding.name":            e.Regarding.Name,
				"regarding.uid":             string(e.Regarding.UID),
				"regarding.apiVersion":      e.Regarding.APIVersion,
				"regarding.resourceVersion": e.Regarding.ResourceVersion,
				"regarding.fieldPath":       e.Regarding.FieldPath,
				"reason":                    e.Reason,
				"reportingController":       e.ReportingController,
				"type":                      e.Type,
			}
		},
		columns: eventKind.Columns,
		row:     func(e *eventsv1.Event, now time.Time) []any { return eventRow(toCoreEvent(e), now) },
	},
)

// toEventV1 converts a core event to events.k8s.io/v1.
func toEventV1(e *corev1.Event) *eventsv1.Event {
	converted := &eventsv1.Event{
		ObjectMeta: e.ObjectMeta, EventTime: e.EventTime, ReportingController: e.ReportingController, ReportingInstance: e.ReportingInstance,
		Action: e.Action, Reason: e.Reason, Regarding: e.InvolvedObject, Related: e.Related, Note: e.Message, Type: e.Type,
		DeprecatedSource: e.Source, DeprecatedFirstTimestamp: e.FirstTimestamp, DeprecatedLastTimestamp: e.LastTimestamp, DeprecatedCount: e.Count,
	}
	if e.Series != nil {
		converted.Series = &eventsv1.EventSeries{Count: e.Series.Count, LastObservedTime: e.Series.LastObservedTime}
	}
	converted.SetGroupVersionKind(eventsv1.SchemeGroupVersion.WithKind("Event"))
	return converted
}

// toCoreEvent is the inverse of toEventV1.
func toCoreEvent(e *eventsv1.Event) *corev1.Event {
	stored := &corev1.Event{
		ObjectMeta: e.ObjectMeta, EventTime: e.EventTime, ReportingController: e.ReportingController, ReportingInstance: e.ReportingInstance,
		Action: e.Action, Reason: e.Reason, InvolvedObject: e.Regarding, Related: e.Related, Message: e.Note, Type: e.Type,
		Source: e.DeprecatedSource, FirstTimestamp: e.DeprecatedFirstTimestamp, LastTimestamp: e.DeprecatedLastTimestamp, Count: e.DeprecatedCount,
	}
	if e.Series != nil {
		stored.Series = &corev1.EventSeries{Count: e.Series.Count, LastObservedTime: e.Series.LastObservedTime}
	}
	stored.SetGroupVersionKind(eventKind.GVK)
	return stored
}

// validateEventV1 is stricter than the core group: it requires eventTime, which turns on all rules of
// validateEvent.
func validateEventV1(e *eventsv1.Event) field.ErrorList {
	errs := withEventV1FieldNames(validateEvent(toCoreEvent(e)))
	if e.EventTime.IsZero() {
		errs = append(errs, field.Required(field.NewPath("eventTime"), ""))
	}
	if e.Type != corev1.EventTypeNormal && e.Type != corev1.EventTypeWarning {
		errs = append(errs, field.NotSupported(field.NewPath("type"), e.Type, []string{corev1.EventTypeNormal, corev1.EventTypeWarning}))
	}
	if e.Series != nil && e.Series.Count < 2 {
		errs = append(errs, field.Invalid(field.NewPath("series", "count"), e.Series.Count, "a series has at least 2 events"))
	}
	return errs
}

// withEventV1FieldNames replaces the core field names in errors by those of events.k8s.io/v1.
func withEventV1FieldNames(errs field.ErrorList) field.ErrorList {
	names := strings.NewReplacer("involvedObject", "regarding", "message", "note", "event.namespace", "metadata.namespace")
	for _, e := range errs {
		e.Field, e.Detail = names.Replace(e.Field), names.Replace(e.Detail)
	}
	return errs
}
