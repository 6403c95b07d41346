package crd

import (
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
}

// Validate implements validation.SchemaCreateValidator.
func (f *firstErrors) Validate(value any, _ ...validation.ValidationOption) *validate.Result {
	return f.at(f.schema, "").Validate(value)
}

func (f *firstErrors) at(s *spec.Schema, path string) validate.ValueValidator {
	return counting{validate.NewSchemaValidator(s, nil, path, strfmt.Default, func(o *validate.SchemaValidatorOptions) {
		o.NewValidatorForField = func(_ string, s *spec.Schema, _ any, path string, _ strfmt.Registry, _ ...validate.Option) validate.ValueValidator {
			return f.at(s, path)
		}
		o.NewValidatorForIndex = func(_ int, s *spec.Schema, _ any, path string, _ strfmt.Registry, _ ...validate.Option) validate.ValueValidator {
			return f.at(s, path)
		}
	}), &f.count}
}

type counting struct {
	validate.ValueValidator
	errors *int
}

// Validate implements validate.ValueValidator.
func (c counting) Validate(value any) *validate.Result {
	before := *c.errors
	if before > maxErrors {
		return &validate.Result{}
	}
	result := c.ValueValidator.Validate(value)
	*c.errors = before + len(result.Errors)
	return result
}
