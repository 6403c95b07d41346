package fieldsupport

import (
	"cmp"
	"slices"
)

// Limitation describes fields of a type that are not supported.
type Limitation struct {
	Type   string
	Fields []string
	// Values, if any, are the only ones affected. Except are not affected.
	Values, Except []string
	// Effect is "rejected", "ignored" (with a warning) or "no-op".
	Effect string
	Reason string
}

// Limitations lists the fields that are not supported, by type. Its slices are read-only.
func Limitations() []Limitation {
	names := map[effect]string{effectRejected: "rejected", effectIgnored: "ignored", effectNoOp: "no-op"}
	var all []Limitation
	for t, rules := range effects {
		for _, r := range rules {
			if name, limited := names[r.effect]; limited {
				all = append(all, Limitation{t.Name(), r.fields, r.values, r.exceptions, name, r.reason})
			}
		}
	}
	slices.SortFunc(all, func(a, b Limitation) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), slices.Compare(a.Fields, b.Fields), cmp.Compare(a.Reason, b.Reason))
	})
	return all
}
