package admission

import (
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource"
)

// checkExpressionSizes refuses long CEL expressions before anything is compiled. An object may
// keep those that an earlier release accepted. old may be nil.
func checkExpressionSizes(obj, old runtime.Object) (errs field.ErrorList) {
	kept := map[string]bool{}
	walk := func(obj runtime.Object, do func(*field.Path, string)) {
		fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(obj)
		if err != nil {
			errs = append(errs, field.InternalError(nil, err))
		}
		delete(fields, "metadata")
		eachExpression(nil, fields, do)
	}
	if old != nil {
		walk(old, func(_ *field.Path, expression string) { kept[expression] = true })
	}
	walk(obj, func(at *field.Path, expression string) {
		if err := resource.CheckCELSize(expression); err != nil && !kept[expression] {
			errs = append(errs, field.Forbidden(at, err.Error()))
		}
	})
	return errs
}

func eachExpression(at *field.Path, value any, do func(*field.Path, string)) {
	switch value := value.(type) {
	case []any:
		for i, item := range value {
			eachExpression(at.Index(i), item, do)
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(value)) {
			if text, ok := value[name].(string); ok && (name == "expression" || name == "messageExpression" || name == "valueExpression") {
				do(at.Child(name), text)
			}
			eachExpression(at.Child(name), value[name], do)
		}
	}
}
