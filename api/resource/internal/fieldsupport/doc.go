// Package fieldsupport classifies every field of the built-in kinds, so that nothing is accepted and
// silently ignored. A field is supported, a no-op, ignored with a warning, or rejected. A
// requirement that the cluster cannot meet is rejected; a preference that it does not follow is
// ignored. A change that implements a field must change its line in table.go.
package fieldsupport
