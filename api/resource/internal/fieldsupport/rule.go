package fieldsupport

import "strings"

// effect is how the cluster treats a field that is set.
type effect int

const (
	// effectSupported: the cluster implements the field. The fields of a struct have their own effects.
	effectSupported effect = iota
	// effectNoOp: the field changes nothing, because its value holds anyway, another field has the
	// same meaning, or only clients read it.
	effectNoOp
	// effectRecent adds to effectSupported: the servers of wire.LastRelease would not honor the field.
	// Remove these rules after each release.
	effectRecent
	// effectIgnored: the object is accepted with a warning.
	effectIgnored
	// effectRejected: the object is invalid.
	effectRejected
)

// rule gives an effect to some fields of a type.
type rule struct {
	effect effect
	fields []string
	// reason is the message that follows the field's path.
	reason string
	// values restricts the rule to values, or keys of a map, that match one of these path.Match
	// patterns. Without any, it applies to all.
	values []string
	// exceptions are values to which the rule does not apply, such as a default.
	exceptions []string
}

func supported(fields string) rule {
	return rule{effect: effectSupported, fields: strings.Fields(fields)}
}

func recent(fields string) rule {
	return rule{effect: effectRecent, fields: strings.Fields(fields)}
}

func noOp(fields, reason string) rule {
	return rule{effect: effectNoOp, fields: strings.Fields(fields), reason: reason}
}

func ignored(fields, reason string) rule {
	return rule{effect: effectIgnored, fields: strings.Fields(fields), reason: reason}
}

func rejected(fields, reason string) rule {
	return rule{effect: effectRejected, fields: strings.Fields(fields), reason: reason}
}

// only limits a rule to some values of its fields.
func (r rule) only(values ...string) rule {
	r.values = values
	return r
}

// except exempts some values from a rule.
func (r rule) except(values ...string) rule {
	r.exceptions = values
	return r
}
