package resource

import (
	"cmp"
	"slices"
)

// limitation describes fields of a type that are not honored.
type limitation struct {
	Type   string
	Fields []string
	// Values, if any, are the only ones affected. Except are not affected.
	Values, Except []string
	// Effect is "rejected", "ignored" (with a warning) or "no-op".
	Effect string
	Reason string
}

// limitations lists the fields that are not honored, by type. Its slices are read-only.
func limitations() []limitation {
	names := map[effect]string{refused: "rejected", ignored: "ignored", moot: "no-op"}
	var all []limitation
	for t, rules := range effects {
		for _, r := range rules {
			if r.effect != honoured {
				all = append(all, limitation{t.Name(), r.fields, r.values, r.usual, names[r.effect], r.why})
			}
		}
	}
	slices.SortFunc(all, func(a, b limitation) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), slices.Compare(a.Fields, b.Fields), cmp.Compare(a.Reason, b.Reason))
	})
	return all
}
