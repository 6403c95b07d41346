package resource

import "github.com/shepherd-project/shepherd/api/resource/internal/fieldsupport"

// FieldEffect describes fields of a type that are rejected, ignored with a warning, or no-ops.
type FieldEffect = fieldsupport.Limitation

// FieldEffects lists the fields that are not supported, by type. Its slices are read-only.
func FieldEffects() []FieldEffect { return fieldsupport.Limitations() }
