package crd

import (
	"slices"

	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/validation"
	"k8s.io/kube-openapi/pkg/validation/spec"
	"k8s.io/kube-openapi/pkg/validation/strfmt"
	"k8s.io/kube-openapi/pkg/validation/validate"

	"github.com/shepherd-project/shepherd/api/resource"
)

// Two costs of the libraries grow faster than an object: a default is copied into every item of a
// list, and each schema error is compared with all earlier ones.
const (
	maxErrors            = 1000
	maxBranchErrors      = 5000 // in the branches of one value; several values share its square
	fewBranchErrors      = 100  // these cost about as much as the validation itself
	valueBytes, mapBytes = 32, 256
)

// weight estimates the memory of an object once its defaults are set.
type weight struct{ values, bytes int }

func weigh(c *resource.Custom, s *schema.Structural) (w weight) {
	w.add(c.Content, s)
	return w
}

func (w weight) tooHeavy() bool { return w.bytes > resource.MaxWeight }

var noSchema schema.Structural

func (w *weight) add(value any, s *schema.Structural) {
	if w.values, w.bytes = w.values+1, w.bytes+valueBytes; w.tooHeavy() {
		return
	}
	if s == nil {
		s = &noSchema
	}
	if value == nil {
		value = s.Default.Object
	}
	switch value := value.(type) {
	case string:
		w.bytes += len(value)
	case []any:
		for _, item := range value {
			w.add(item, s.Items)
		}
	case map[string]any:
		w.bytes += mapBytes
		var property schema.Structural
		var name string
		for name, property = range s.Properties {
			if member, ok := value[name]; ok || property.Default.Object != nil {
				w.bytes += len(name)
				w.add(member, &property)
			}
		}
		var others *schema.Structural
		if s.AdditionalProperties != nil {
			others = s.AdditionalProperties.Structural
		}
		for name, member := range value {
			if _, declared := s.Properties[name]; !declared {
				w.bytes += len(name)
				w.add(member, others)
			}
		}
	}
}

// firstErrors is the library's schema validator, stopped after maxErrors. It is used once.
type firstErrors struct {
	schema *spec.Schema
	count  int
	// comparisons is what the errors inside allOf, anyOf, oneOf and not would cost. The library
	// cannot be stopped there. costlyAt is the path at which they passed the limit.
	comparisons int64
	costlyAt    string
}

func (f *firstErrors) tooCostly() bool { return f.comparisons > maxBranchErrors*maxBranchErrors }

// Validate implements validation.SchemaCreateValidator.
func (f *firstErrors) Validate(value any, _ ...validation.ValidationOption) *validate.Result {
	return f.at(f.schema, "", value)
}

func (f *firstErrors) at(s *spec.Schema, path string, value any) *validate.Result {
	before := f.count
	if before > maxErrors || f.tooCostly() {
		return &validate.Result{}
	}
	if n := int64(branchErrors(s, value)); n > fewBranchErrors {
		if f.comparisons += n * n; f.tooCostly() {
			f.costlyAt = path
			return &validate.Result{}
		}
	}
	result := validateLevel(s, path, value, f.at)
	f.count = before + len(result.Errors)
	return result
}

// branchErrors counts a value's errors in all branches of a schema, until the limit is passed.
// It collects none, so it takes linear time.
func branchErrors(s *spec.Schema, value any) (n int) {
	var count visitor
	branches := func(s *spec.Schema, value any) {
		for _, branch := range slices.Concat(s.AllOf, s.AnyOf, s.OneOf) {
			count(&branch, "", value)
		}
		if s.Not != nil {
			count(s.Not, "", value)
		}
	}
	count = func(s *spec.Schema, _ string, value any) *validate.Result {
		if n <= maxBranchErrors {
			branches(s, value)
			plain := *s
			plain.AllOf, plain.AnyOf, plain.OneOf, plain.Not = nil, nil, nil, nil
			own := validateLevel(&plain, "", value, count)
			n += len(own.Errors)
		}
		return nil
	}
	branches(s, value)
	return n
}

type visitor func(s *spec.Schema, path string, value any) *validate.Result

// validateLevel runs the library on a value, and leaves its fields and items to visit.
func validateLevel(s *spec.Schema, path string, value any, visit visitor) *validate.Result {
	return validate.NewSchemaValidator(s, nil, path, strfmt.Default, func(o *validate.SchemaValidatorOptions) {
		o.NewValidatorForField = func(_ string, s *spec.Schema, _ any, path string, _ strfmt.Registry, _ ...validate.Option) validate.ValueValidator {
			return visiting{&validate.SchemaValidator{Schema: s, Path: path}, visit}
		}
		o.NewValidatorForIndex = func(_ int, s *spec.Schema, _ any, path string, _ strfmt.Registry, _ ...validate.Option) validate.ValueValidator {
			return visiting{&validate.SchemaValidator{Schema: s, Path: path}, visit}
		}
	}).Validate(value)
}

type visiting struct {
	*validate.SchemaValidator
	visit visitor
}

// Validate implements validate.ValueValidator.
func (v visiting) Validate(value any) *validate.Result { return v.visit(v.Schema, v.Path, value) }
