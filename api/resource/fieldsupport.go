package resource

// FieldEffect describes fields of a type that are rejected, ignored with a warning, or no-ops.
type FieldEffect = limitation

// FieldEffects lists the fields that are not supported, by type. Its slices are read-only.
func FieldEffects() []FieldEffect { return limitations() }
