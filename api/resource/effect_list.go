package resource

import (
	"cmp"
	"slices"
)

// FieldEffect describes fields of a type that are not honored.
type FieldEffect struct {
	Type   string
	Fields []string
	// Values, if any, are the only ones affected. Except are not affected.
	Values, Except []string
	// Effect is "rejected", "ignored" (with a warning) or "no-op".
	Effect string
	Reason string
}

// FieldEffects lists the fields that are not honored, by type. Its slices are read-only.
func FieldEffects() []FieldEffect {
	names := map[effect]string{refused: "rejected", ignored: "ignored", moot: "no-op"}
	var all []FieldEffect
	for t, rules := range effects {
		for _, r := range rules {
			if r.effect != honoured {
				all = append(all, FieldEffect{t.Name(), r.fields, r.values, r.usual, names[r.effect], r.why})
			}
		}
	}
	slices.SortFunc(all, func(a, b FieldEffect) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), slices.Compare(a.Fields, b.Fields), cmp.Compare(a.Reason, b.Reason))
	})
	return all
}
