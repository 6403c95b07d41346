package fieldsupport

import "strings"

// effect is what becomes of a field that somebody sets. Nothing is accepted and
// ignored: a requirement that cannot be met is refused, a wish that is not
// followed is answered with a warning.
type effect int

const (
	// honoured: something reads it. A struct's fields have effects of their own.
	honoured effect = iota
	// moot: the field changes nothing, because what it asks for is so anyway or is
	// said by another field.
	moot
	ignored
	refused
)

// rule gives an effect to some fields of a type.
type rule struct {
	effect effect
	fields []string
	// why is what the user reads after the field's path.
	why string
	// values are the values that the rule is for, as patterns of path.Match; of
	// a map, its keys. Without any, all are meant.
	values []string
	// usual are values that it is not for, such as a default.
	usual []string
}

func honours(fields string) rule { return rule{effect: honoured, fields: strings.Fields(fields)} }

func moots(fields, why string) rule {
	return rule{effect: moot, fields: strings.Fields(fields), why: why}
}

func ignores(fields, why string) rule {
	return rule{effect: ignored, fields: strings.Fields(fields), why: why}
}

func refuses(fields, why string) rule {
	return rule{effect: refused, fields: strings.Fields(fields), why: why}
}

// of limits a rule to some values of its fields.
func (r rule) of(values ...string) rule {
	r.values = values
	return r
}

// unless leaves some values out.
func (r rule) unless(values ...string) rule {
	r.usual = values
	return r
}
